// The Keys page. One side has the key tree or the search results, and the other side has the selected key or
// prefix.

import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { Failure } from '../failure.tsx'
import { useQuery } from '../query.ts'
import {
  identityOfRoots,
  type KeyTreeRoot,
  noAccessText,
  rootOf,
  useDefaultRoot,
  useRoots,
} from '../roots.ts'
import { hrefOf, navigateTo } from '../route.ts'
import { useSession } from '../session.ts'
import { FolderPanel } from './folder-panel.tsx'
import { KeyPanel } from './key-panel.tsx'
import { type KeySelection, KeyTree } from './key-tree.ts'
import { folderDelimiters } from './level.ts'
import { NewKey } from './new-key.tsx'
import { SearchResults } from './search-results.tsx'
import { StaleReadOffer, StaleReads } from './stale-reads.tsx'
import { TreeView } from './tree-view.tsx'

/**
 * `urlParts` are the segments of the page's URL: `STORE`, `STORE/KEY`, `STORE/PREFIX/`, or `STORE/PREFIX/new`
 * for the form that creates a key.
 */
export function KeysPage({ urlParts }: { readonly urlParts: readonly string[] }) {
  const [isStale, setStale] = useState(false)
  if (!isStale) return <StoreLoader urlParts={urlParts} onReadStale={() => setStale(true)} />
  return (
    <StaleReads onExit={() => setStale(false)}>
      <StoreLoader urlParts={urlParts} />
    </StaleReads>
  )
}

function StoreLoader({
  urlParts,
  onReadStale,
}: {
  readonly urlParts: readonly string[]
  readonly onReadStale?: () => void
}) {
  const { value: roots, failure } = useRoots()
  const staleReadOffer = failure !== undefined && onReadStale !== undefined && (
    <StaleReadOffer onAccept={onReadStale} />
  )
  const defaultRoot = useDefaultRoot(roots ?? [])
  if (roots === undefined) {
    if (failure === undefined) return <p class="quiet">Loading stores…</p>
    return (
      <>
        {staleReadOffer}
        <Failure reason={failure} />
      </>
    )
  }
  if (defaultRoot === undefined) {
    return (
      <p class="card empty">
        This token has access to no store. An admin grants one with{' '}
        <code>trivet token create NAME --store STORE</code>.
      </p>
    )
  }
  return (
    <>
      {staleReadOffer}
      <KeyBrowser roots={roots} defaultRoot={defaultRoot} urlParts={urlParts} />
    </>
  )
}

/** The key or folder that the URL selects. Undefined if the token has no access to it. */
function selectionOf(
  roots: readonly KeyTreeRoot[],
  [store, name, view]: readonly string[],
): KeySelection | undefined {
  const root = rootOf(roots, store, name)
  if (root === undefined) return undefined
  if (name === undefined) return { root, prefix: root.prefix }
  return view === undefined ? { root, prefix: root.prefix, key: name } : { root, prefix: name }
}

/** The selected folder, or the folder of the selected key. */
function folderOf({ prefix, key = prefix }: KeySelection): string {
  return key.slice(0, Math.max(prefix.length, ...folderDelimiters.map((mark) => key.lastIndexOf(mark) + 1)))
}

function navigateToSelection({ root, prefix, key }: KeySelection): void {
  if (key === undefined) navigateTo('keys', root.store, prefix, '')
  else navigateTo('keys', root.store, key)
}

function KeyBrowser({
  roots,
  defaultRoot,
  urlParts,
}: {
  readonly roots: readonly KeyTreeRoot[]
  readonly defaultRoot: KeyTreeRoot
  readonly urlParts: readonly string[]
}) {
  const { client } = useSession()
  const [, setRenderCount] = useState(0)
  const [searchText, setSearchText] = useState('')
  // A pasted name often has a space at its end.
  const soughtText = searchText.trim() || searchText
  const hasSelectionInUrl = urlParts.length > 0
  const selected = hasSelectionInUrl
    ? selectionOf(roots, urlParts)
    : { root: defaultRoot, prefix: defaultRoot.prefix }
  const tree = useMemo(
    () => new KeyTree(client, roots, () => setRenderCount((renderCount) => renderCount + 1)),
    [client],
  )
  useEffect(() => tree.setRoots(roots), [tree, roots])
  const name = selected?.key ?? selected?.prefix
  useEffect(
    () => selected && tree.reveal(selected.root, name ?? ''),
    [tree, selected?.root.store, selected?.root.prefix, name],
  )
  const pauses = { pauseMs: 1000, countKeysRead: (keys: number) => keys }
  const inputs = [tree, identityOfRoots(roots)]
  const listingQuery = useQuery((signal) => tree.refresh(signal), inputs, { trigger: 'changes', ...pauses })
  const countQuery = useQuery((signal) => tree.recount(signal), inputs, { trigger: 'writes', ...pauses })
  const writableRoots = roots.filter(({ mayWrite }) => mayWrite)
  const newKeyLocation = selected?.root.mayWrite
    ? { root: selected.root, prefix: folderOf(selected) }
    : writableRoots.map((root) => ({ root, prefix: root.prefix }))[0]
  const isCreating = urlParts[2] === 'new' && selected?.root.mayWrite === true
  const detailPanel = useRef<HTMLDivElement>(null)
  // If the form for a new key has the focus when it closes, the panel that replaces the form gets the focus.
  useEffect(() => {
    if (!isCreating) return undefined
    return () => {
      if (document.activeElement === document.body) detailPanel.current?.focus({ preventScroll: true })
    }
  }, [isCreating])
  const renderDetailPanel = () => {
    if (selected === undefined) return <p class="empty">{noAccessText}</p>
    if (isCreating)
      return (
        <NewKey
          roots={writableRoots}
          initialLocation={selected}
          close={() => navigateToSelection(selected)}
          onCreated={navigateToSelection}
        />
      )
    if (selected.key === undefined) return <FolderPanel {...selected} />
    return (
      <KeyPanel
        root={selected.root}
        keyName={selected.key}
        onRead={(listedKey) => tree.setRevealedKey(listedKey)}
      />
    )
  }
  return (
    <div class={`browser ${hasSelectionInUrl ? 'detailed' : ''}`}>
      <div class="list card">
        <div class="bar">
          <input
            type="search"
            placeholder="Search, or cart/*"
            aria-label="Search keys"
            value={searchText}
            onInput={({ currentTarget }) => setSearchText(currentTarget.value)}
          />
          {newKeyLocation !== undefined && (
            <button
              type="button"
              onClick={() => navigateTo('keys', newKeyLocation.root.store, newKeyLocation.prefix, 'new')}
            >
              New key
            </button>
          )}
        </div>
        <Failure reason={listingQuery.failure ?? countQuery.failure} />
        {searchText === '' ? (
          <TreeView tree={tree} selected={selected} onSelect={navigateToSelection} />
        ) : (
          <SearchResults
            key={soughtText}
            roots={roots}
            text={soughtText}
            selected={selected}
            onSelect={navigateToSelection}
          />
        )}
      </div>
      <div class="detail card" key={JSON.stringify(urlParts)} ref={detailPanel} tabIndex={-1}>
        <a class="button back" href={hrefOf('keys')}>
          All keys
        </a>
        {renderDetailPanel()}
      </div>
    </div>
  )
}
