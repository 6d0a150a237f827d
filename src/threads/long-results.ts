// Measures the results that the node's thread sends to a client thread, and splits long results into parts.
// The node's thread also runs Raft, and encoding a long result in one piece would block it.

import type { WatchEvent } from '../node/watch-api.ts'
import type { ItemOrMetadata } from '../store/model/items.ts'
import type { HistoryQuery, HistoryResults, LocalState } from '../store/model/reads.ts'
import type { Token } from '../store/model/tokens.ts'
import type { ResultsMessage } from './thread-messages.ts'

/**
 * The size at which a message to a client thread counts as full, in bytes. The item that reaches this size is
 * still included, so a message can be larger.
 */
export const maxMessageBytes = 1024 * 1024

/**
 * Each item counts as this many bytes in addition to its key and value. That limits a message to 2,000 items,
 * because encoding takes time even for tiny items.
 */
const itemOverheadBytes = maxMessageBytes / 2000
const missingItemBytes = 32

/**
 * Splits a list into parts that each fill one message. It removes the items from `items`, so that a part can
 * be garbage-collected once it is sent.
 */
export function* splitIntoParts<Item>(items: Item[]): Generator<Item[]> {
  // Reverse the list, and take the parts from its end. Removing items from the beginning would shift all
  // other items each time.
  for (items.reverse(); items.length > 0;) {
    let partStart = items.length
    for (let totalBytes = 0; partStart > 0 && totalBytes < maxMessageBytes;) {
      const item = items[--partStart]
      totalBytes += item === undefined ? missingItemBytes : itemOverheadBytes + bytesOfItem(item)
    }
    yield items.splice(partStart).reverse()
  }
}

/**
 * Yields all tokens in parts that each fill one message. The state decides where a part ends, because only it
 * knows the size of each token's grants.
 */
export function* tokenParts(state: LocalState): Generator<readonly Token[]> {
  const pageAfter = (after?: Token) => state.tokens({ after, maxBytes: maxMessageBytes })
  for (let page = pageAfter(); page.length > 0; page = pageAfter(page.at(-1))) yield page
}

/** Returns the size of the keys and values in a result, or in a part of a result, in bytes. */
export function valueBytesIn(result: unknown): number {
  if (result instanceof Uint8Array) return result.length
  if (Array.isArray(result)) return result.reduce((sum, item) => sum + bytesOfItem(item), 0)
  if (typeof result !== 'object' || result === null) return 0
  const totalBytes = 'items' in result ? valueBytesIn(result.items) : 0
  return 'outcomes' in result ? totalBytes + outcomeBytes(result as ResultsMessage) : totalBytes
}

/** Like `valueBytesIn`, for a page of a store's history. */
export function historyBytesIn(result: HistoryResults[HistoryQuery['type']]): number {
  if ('items' in result) return valueBytesIn(result.items)
  let totalBytes = 0
  for (const row of 'keys' in result ? result.keys : result.changes) {
    const versionBefore = 'before' in row ? row.before : undefined
    const versionAfter = 'after' in row ? row.after : undefined
    totalBytes += row.key.length + (versionBefore?.value?.length ?? 0) + (versionAfter?.value?.length ?? 0)
  }
  return totalBytes
}

function bytesOfItem(item: unknown): number {
  if (item instanceof Uint8Array) return item.length
  if (typeof item !== 'object' || item === null || !('key' in item)) return 0
  const keyedItem = item as ItemOrMetadata | Extract<WatchEvent, { readonly key: Uint8Array }>
  const value =
    'record' in keyedItem ? keyedItem.record.value : 'value' in keyedItem ? keyedItem.value : undefined
  return keyedItem.key.length + (value?.length ?? 0)
}

function outcomeBytes({ outcomes }: ResultsMessage): number {
  let totalBytes = 0
  for (const outcome of outcomes) {
    if (outcome.type === 'committed') totalBytes += outcome.reply?.length ?? 0
    if (outcome.type !== 'transaction') continue
    for (const result of outcome.results)
      if (result.type === 'get') totalBytes += result.item?.value.length ?? 0
  }
  return totalBytes
}
