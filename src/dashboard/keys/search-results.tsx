// Shows the keys that a search has found so far, with their full names.

import { useEffect, useState } from 'preact/hooks'
import { errorMessage, formatCount } from '../format.ts'
import { identityOfRoots, type KeyTreeRoot } from '../roots.ts'
import { useSession } from '../session.ts'
import { VirtualList } from '../virtual-list.tsx'
import type { KeySelection } from './key-tree.ts'
import { OneLineKey } from './one-line-key.tsx'
import { type SearchResult, search } from './search.ts'

/**
 * The search starts after the user has stopped typing for this many milliseconds, because results for half a
 * word are useless.
 */
const debounceMs = 200

function progressText({ hits, scannedCount, isDone, isTruncated }: SearchResult): string {
  const hitCountText = formatCount(hits.length, 'key')
  if (isTruncated) return `The first ${hitCountText}. Type more to narrow the search.`
  return isDone ? hitCountText : `${hitCountText} so far, in ${formatCount(scannedCount, 'name')}`
}

/** The caller must remount the component when `text` changes, so that no earlier result stays. */
export function SearchResults({
  roots,
  text,
  selected,
  onSelect,
}: {
  readonly roots: readonly KeyTreeRoot[]
  readonly text: string
  readonly selected: KeySelection | undefined
  readonly onSelect: (selected: KeySelection) => void
}) {
  const { client, clusterPoller } = useSession()
  const [searchResult, setSearchResult] = useState<SearchResult>()
  const [failure, setFailure] = useState<string>()
  const [focusedIndex, setFocusedIndex] = useState(-1)
  useEffect(() => {
    const aborter = new AbortController()
    const run = async (): Promise<void> => {
      try {
        for await (const latestResult of search(client, roots, text, aborter.signal)) {
          if (aborter.signal.aborted) return
          setSearchResult(latestResult)
        }
      } catch (error) {
        if (!aborter.signal.aborted) setFailure(errorMessage(error))
      }
    }
    setFailure(undefined)
    setFocusedIndex(-1)
    const timer = setTimeout(() => void run(), debounceMs)
    return () => {
      clearTimeout(timer)
      aborter.abort()
    }
  }, [client, identityOfRoots(roots), text, clusterPoller.refreshCount])
  const hits = searchResult?.hits ?? []
  const selectHit = (hitIndex: number): void => {
    const hit = hits[hitIndex]
    if (hit !== undefined) onSelect({ root: hit.root, prefix: hit.root.prefix, key: hit.key })
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === 'ArrowDown') setFocusedIndex(Math.min(hits.length - 1, focusedIndex + 1))
    else if (event.key === 'ArrowUp') setFocusedIndex(Math.max(0, focusedIndex - 1))
    else if (event.key === 'Enter') selectHit(focusedIndex)
    else return
    event.preventDefault()
  }
  return (
    <>
      <p class="quiet found" role="status">
        {failure ?? (searchResult === undefined ? 'Searching…' : progressText(searchResult))}
      </p>
      <VirtualList
        role="listbox"
        label="Keys found"
        rowCount={hits.length}
        focusedIndex={focusedIndex}
        focusedId={String(focusedIndex)}
        activeElementId={focusedIndex === -1 ? undefined : `hit-${focusedIndex}`}
        onKeyDown={onKeyDown}
        renderRow={(hitIndex) => {
          const hit = hits[hitIndex]
          if (hit === undefined) return null
          const { root, key } = hit
          return (
            // biome-ignore lint/a11y/useKeyWithClickEvents: the enclosing list handles the keyboard
            <div
              key={`${root.store}/${key}`}
              id={`hit-${hitIndex}`}
              role="option"
              tabIndex={-1}
              aria-selected={selected?.key === key && selected.root.store === root.store}
              class={`line key ${hitIndex === focusedIndex ? 'focused' : ''}`}
              onClick={() => selectHit(hitIndex)}
            >
              {roots.length > 1 && <small class="store">{root.store}</small>}
              <OneLineKey name={key} />
            </div>
          )
        }}
      />
    </>
  )
}
