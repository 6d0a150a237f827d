// The page about keys: the tree or the search results on one side, the selected key on the other.

import { useCallback, useEffect, useMemo, useState } from 'preact/hooks'
import { Failure } from '../failure.tsx'
import { useLoaded } from '../loaded.ts'
import { go } from '../route.ts'
import { isSameRoot, type Root, rootsOf, useSession } from '../session.ts'
import { FolderPanel } from './folder-panel.tsx'
import { KeyPanel } from './key-panel.tsx'
import { type KeySelection, KeyTree } from './key-tree.ts'
import { NewKey } from './new-key.tsx'
import { SearchResults } from './search-results.tsx'
import { TreeView } from './tree-view.tsx'

/** `parts`: store and key, from the page's URL. */
export function KeysPage({ parts }: { readonly parts: readonly string[] }) {
  const session = useSession()
  const read = useCallback(() => rootsOf(session), [session])
  const { value: roots, failure, reload } = useLoaded(read)
  // A failed reload keeps the page, because an editor with unsaved text may be open.
  if (roots === undefined && failure !== undefined) return <p class="failure">{failure}</p>
  if (roots === undefined) return <p class="quiet">Loading stores…</p>
  if (roots.length === 0) {
    return (
      <p class="quiet">
        This token has access to no store. An admin grants one with{' '}
        <code>trivet token create NAME --store STORE</code>.
      </p>
    )
  }
  return <Browser roots={roots} parts={parts} reload={reload} failure={failure} />
}

function rootOf(roots: readonly Root[], store: string, key: string): Root | undefined {
  return roots.find((root) => root.store === store && key.startsWith(root.prefix))
}

function Browser({
  roots,
  parts,
  reload,
  failure,
}: {
  readonly roots: readonly Root[]
  readonly parts: readonly string[]
  readonly reload: () => Promise<void>
  readonly failure: string | undefined
}) {
  const { client } = useSession()
  const [, setCount] = useState(0)
  const [text, setText] = useState('')
  const [folder, setFolder] = useState<KeySelection>()
  const [isCreating, setIsCreating] = useState(false)
  const tree = useMemo(() => {
    const created = new KeyTree(client, roots, () => setCount((count) => count + 1))
    const first = roots.find((one) => one.store === parts[0]) ?? roots[0]
    if (first !== undefined) created.toggle(first, first.prefix, true)
    return created
  }, [client])
  useEffect(() => tree.setRoots(roots), [tree, roots])
  const refresh = (): void => {
    tree.refresh()
    void reload()
  }
  const [store, key] = parts
  const root = store === undefined ? undefined : rootOf(roots, store, key ?? '')
  const named =
    root === undefined ? undefined : { root, prefix: root.prefix, ...(key === undefined ? {} : { key }) }
  const folderRoot = folder && roots.find((one) => isSameRoot(one, folder.root))
  const openFolder = folder && folderRoot && { ...folder, root: folderRoot }
  const selected = named?.key === undefined ? (openFolder ?? named) : named
  useEffect(() => {
    if (root !== undefined && key !== undefined) tree.reveal(root, key)
  }, [tree, store, key])
  const onSelect = (next: KeySelection): void => {
    setIsCreating(false)
    setFolder(next.key === undefined ? next : undefined)
    if (next.key === undefined) go('keys')
    else go('keys', next.root.store, next.key)
  }
  const mayWrite = roots.some((one) => one.mayWrite)
  const into =
    selected?.root.mayWrite === true
      ? selected
      : roots.filter((one) => one.mayWrite).map((one) => ({ root: one, prefix: one.prefix }))[0]
  const isDetailed = selected !== undefined || isCreating
  return (
    <div class={`browser ${isDetailed ? 'detailed' : ''}`}>
      <div class="list">
        <h1 class="unseen">Keys</h1>
        <Failure reason={failure} />
        <div class="bar">
          <input
            type="search"
            placeholder="Search keys"
            aria-label="Search keys"
            value={text}
            onInput={({ currentTarget }) => setText(currentTarget.value)}
          />
          <button type="button" onClick={refresh}>
            Refresh
          </button>
          {mayWrite && (
            <button type="button" onClick={() => setIsCreating(true)}>
              New key
            </button>
          )}
        </div>
        {text === '' ? (
          <TreeView tree={tree} selected={selected} onSelect={onSelect} />
        ) : (
          <SearchResults roots={roots} text={text} selected={selected} onSelect={onSelect} />
        )}
      </div>
      <div class="detail">
        {isDetailed && (
          <button
            type="button"
            class="back"
            onClick={() => {
              setIsCreating(false)
              setFolder(undefined)
              go('keys')
            }}
          >
            All keys
          </button>
        )}
        {isCreating && into !== undefined ? (
          <NewKey
            roots={roots.filter((one) => one.mayWrite)}
            into={into}
            close={() => setIsCreating(false)}
            created={(next) => {
              refresh()
              onSelect(next)
            }}
          />
        ) : selected === undefined ? (
          <p class="quiet hint">Choose a key to see its value, or a store to see its history.</p>
        ) : selected.key === undefined ? (
          <FolderPanel
            key={`${selected.root.store}/${selected.prefix}`}
            selected={selected}
            changed={refresh}
          />
        ) : (
          <KeyPanel
            key={`${selected.root.store}/${selected.key}`}
            root={selected.root}
            name={selected.key}
            changed={refresh}
          />
        )}
      </div>
    </div>
  )
}
