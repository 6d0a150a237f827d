// Searches the names of all readable keys for a text or a pattern with `*`. Yields results while the search
// is still running.

import type { RemoteClient } from '../../sdk/client.ts'
import { createNameMatcher } from '../pattern.ts'
import type { KeyTreeRoot } from '../roots.ts'

type SearchHit = { readonly root: KeyTreeRoot; readonly key: string }

export type SearchResult = {
  readonly hits: readonly SearchHit[]
  /** The number of key names that the search has scanned. */
  readonly scannedCount: number
  readonly isDone: boolean
  /** Whether the search has stopped because it found too many keys. */
  readonly isTruncated: boolean
}

const maxHits = 2000
/** The search yields its results each time it has scanned this many names. */
const namesPerUpdate = 5000

/**
 * Searches all stores and prefixes that the token can read. Keys that start with the text come first, because
 * a prefix listing finds those at once, however large the store is.
 */
export async function* search(
  client: RemoteClient,
  roots: readonly KeyTreeRoot[],
  text: string,
  signal: AbortSignal,
): AsyncGenerator<SearchResult, void> {
  const hits: SearchHit[] = []
  const foundKeyIds = new Set<string>()
  const addHit = (hit: SearchHit): void => {
    // Overlapping grants list a key twice, and so do the two passes.
    const id = `${hit.root.store}/${hit.key}`
    if (!foundKeyIds.has(id)) hits.push(hit)
    foundKeyIds.add(id)
  }
  const isPattern = text.includes('*')
  const prefixHits = async (root: KeyTreeRoot): Promise<readonly SearchHit[]> => {
    if (isPattern) return []
    const prefix = text.startsWith(root.prefix) ? text : root.prefix + text
    for await (const { keys } of client.store(root.store).pages({ prefix, signal })) {
      return keys.map(({ key }) => ({ root, key }))
    }
    return []
  }
  for (const hit of (await Promise.all(roots.map(prefixHits))).flat()) addHit(hit)
  let scannedCount = hits.length
  yield { hits: hits.slice(0, maxHits), scannedCount, isDone: false, isTruncated: false }
  scannedCount = 0
  const matches = createNameMatcher(text)
  // Only the keys that start with the part of the pattern before its first `*` are read.
  const literalPrefix = isPattern ? text.slice(0, text.indexOf('*')) : ''
  for (const root of roots) {
    if (!literalPrefix.startsWith(root.prefix) && !root.prefix.startsWith(literalPrefix)) continue
    const prefix = literalPrefix.length > root.prefix.length ? literalPrefix : root.prefix
    for await (const key of client.store(root.store).getKeys({ prefix, signal })) {
      scannedCount += 1
      if (matches(key)) addHit({ root, key })
      if (hits.length >= maxHits) {
        yield { hits: hits.slice(0, maxHits), scannedCount, isDone: true, isTruncated: true }
        return
      }
      if (scannedCount % namesPerUpdate === 0)
        yield { hits: [...hits], scannedCount, isDone: false, isTruncated: false }
    }
  }
  yield { hits, scannedCount, isDone: true, isTruncated: false }
}
