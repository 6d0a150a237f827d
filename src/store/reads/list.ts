// Reads one page of a listing of a store's keys, from a consistent view of the rows.

import { asBuffer } from '../../runtime/bytes.ts'
import type { PageIterator, RowRange } from '../engine/level.ts'
import { commonPrefix } from '../model/delimiters.ts'
import { isExpired } from '../model/expiry.ts'
import {
  type Item,
  type ItemMetadata,
  type ItemOrMetadata,
  type ValueLimit,
  valueSize,
} from '../model/items.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import type { ListQuery } from '../model/reads.ts'
import { successorOf } from '../rows/history-keys.ts'
import { checkRecord, RecordView, rowName } from '../rows/record.ts'
import { narrowRange, type RecordRange } from '../rows/record-range.ts'
import { keyOfRecord, keySizeOfRecord, recordKey, recordRangeWithPrefix } from '../rows/row-keys.ts'
import { findHidingTombstone, overlappingTombstones, type Tombstone } from '../rows/tombstone.ts'
import { isPointer, metadataInPointer } from '../values/value-pointer.ts'

/** One read of the iterator takes at most this much memory in bytes, plus the last item. */
const readAheadBytes = 256 * 1024
/** LevelDB returns at most this many rows at once. */
const readAheadRows = 1000
/**
 * A page ends once it has read this many bytes of values that it does not return. Such reads do not fill the
 * page, so without the limit one page could take very long.
 */
const maxDiscardedValueBytes = 4 * 1024 * 1024
/**
 * A listing with delimiters returns one item for each group of keys, and skips the rest of the group. To
 * avoid reading many rows in vain, the next read fetches only this many rows for each item that the previous
 * read produced.
 */
const rowsToReadPerListedItem = 8
/** A step of a page ends after it has skipped this many expired or hidden rows. */
const skippedRowsPerStep = 1000

/** The rows of one state. Each iterator of a listing begins where the previous one was left, or later. */
export type ListedRows = { iterator(range: RowRange & RecordRange): PageIterator }

type PageQuery = ListQuery &
  Partial<ValueLimit> & {
    readonly expiryCutoff: number
    /** The range tombstones of the same state as the rows. */
    readonly tombstones: readonly Tombstone[]
  }

type HiddenRowPredicate = (
  rowKey: Uint8Array,
  metadata: Pick<ItemMetadata, 'revision' | 'expires'>,
) => boolean

export type Page = { readonly items: ItemOrMetadata[]; readonly more: boolean }

/** Runs all steps of `readPageInSteps`. */
export async function readPage(...parameters: Parameters<typeof readPageInSteps>): Promise<Page> {
  const steps = readPageInSteps(...parameters)
  for (;;) {
    const { value: page } = await steps.next()
    if (page !== undefined) return page
  }
}

/**
 * Reads one page, without expired records and records that a tombstone hides. Yields whenever it has skipped
 * many of them. Throws `StateCorruptError` if a record is corrupt. If `signal` is aborted, throws its reason
 * between two reads.
 */
export async function* readPageInSteps(
  rows: ListedRows,
  keyPrefix: KeyPrefix,
  query: PageQuery,
  signal: AbortSignal | undefined,
): AsyncGenerator<undefined, Page> {
  const { delimiters } = query
  const range = rowRange(keyPrefix, query)
  const tombstones = overlappingTombstones(query.tombstones, range)
  const isHidden: HiddenRowPredicate = (rowKey, metadata) =>
    tombstones.length > 0 &&
    findHidingTombstone(tombstones, rowName(asBuffer(rowKey)), metadata) !== undefined
  const options = {
    highWaterMarkBytes: Math.min(readAheadBytes, query.maxBytes),
    reverse: query.reverse === true,
    follows: pointerFilter(keyPrefix, query, isHidden),
  }
  const openIterator = (within: RecordRange) => rows.iterator({ ...within, ...options })
  let iterator = openIterator(range)
  const items: ItemOrMetadata[] = []
  let discardedValueBytes = 0
  let valueBytesLeft = query.valueBytes ?? Number.POSITIVE_INFINITY
  let bytes = 0
  let skippedRowCount = 0
  let stepCount = 1
  let readSize = delimiters === undefined ? readAheadRows : rowsToReadPerListedItem
  try {
    for (;;) {
      if (skippedRowCount >= stepCount * skippedRowsPerStep) {
        stepCount += 1
        yield
      }
      signal?.throwIfAborted()
      // Ask for one more item than wanted, because it shows whether there are more.
      const wantedRowCount =
        delimiters === undefined ? query.limit + 1 - items.length + skippedRowCount : readAheadRows
      const rowsRead = await iterator.nextv(Math.min(wantedRowCount, readSize))
      if (rowsRead.length === 0) return { items, more: false }
      const itemCountBefore = items.length
      /** The common prefix of the last row, if the page already lists that prefix. */
      let listedPrefix: Buffer | undefined
      for (const [rowKey, row] of rowsRead) {
        const foundItem: ItemOrMetadata =
          itemMetadataOf(keyPrefix, rowKey, row) ?? itemOf(keyPrefix, rowKey, row)
        const prefix = commonPrefix(foundItem.key, query)
        if (prefix !== undefined && listedPrefix?.equals(prefix)) continue
        listedPrefix = undefined
        if (isExpired(foundItem, query.expiryCutoff) || isHidden(rowKey, foundItem)) {
          skippedRowCount += 1
          continue
        }
        if (
          items.length >= query.limit ||
          bytes > query.maxBytes ||
          discardedValueBytes > maxDiscardedValueBytes
        )
          return { items, more: true }
        listedPrefix = prefix
        const item = prefix === undefined ? foundItem : itemForCommonPrefix(prefix, foundItem)
        valueBytesLeft -= valueSize(item)
        items.push(valueBytesLeft < 0 ? withoutValue(item) : item)
        // A value that is omitted to save memory still counts towards the page size. So the page ends at the
        // same key, whatever the memory limit `valueBytes` is. The exception is a limit of 0, which asks for
        // keys only.
        bytes += item.key.length + (query.valueBytes === 0 ? 0 : valueSize(item))
        if (valueBytesLeft < 0) discardedValueBytes += item.value?.length ?? 0
      }
      readSize =
        listedPrefix === undefined ? 2 * readSize : rowsToReadPerListedItem * (items.length - itemCountBefore)
      readSize = Math.min(readSize, readAheadRows)
      if (listedPrefix === undefined) continue
      // The remaining keys with this prefix are skipped by opening a new iterator.
      await iterator.close()
      iterator = openIterator(rowRange(keyPrefix, { ...query, after: listedPrefix }))
    }
  } finally {
    await iterator.close()
  }
}

/**
 * Returns the single item that represents all keys with a common prefix. The item gets the expiry of the
 * first such key. The prefix is certain to exist until then, and may have no keys left afterwards.
 */
function itemForCommonPrefix(key: Uint8Array, { revision, createdRevision, expires }: ItemOrMetadata): Item {
  return { key, value: new Uint8Array(), contentType: '', revision, createdRevision, expires }
}

/**
 * Returns a filter that tells the iterator which large values to read from value files: only those that can
 * be part of the page.
 */
function pointerFilter(
  keyPrefix: KeyPrefix,
  query: PageQuery,
  isHidden: HiddenRowPredicate,
): (key: Uint8Array, pointer: Uint8Array) => boolean {
  const { valueBytes = Number.POSITIVE_INFINITY, maxBytes, expiryCutoff } = query
  let bytes = 0
  return (key, pointer) => {
    const metadata = metadataInPointer(key, pointer)
    if (metadata === undefined) return true
    if (bytes > maxBytes || isExpired(metadata, expiryCutoff) || isHidden(key, metadata)) return false
    if (commonPrefix(keyOfRecord(key).subarray(keyPrefix.prefix.length), query) !== undefined) return false
    bytes += metadata.size
    return bytes <= valueBytes
  }
}

/**
 * Returns an item's metadata from its pointer. Undefined if the row is no pointer, or is an older pointer
 * without metadata.
 */
export function itemMetadataOf(
  { prefix }: KeyPrefix,
  rowKey: Uint8Array,
  row: Uint8Array,
): ItemMetadata | undefined {
  const metadata = isPointer(row) ? metadataInPointer(rowKey, row) : undefined
  return metadata && { key: keyOfRecord(rowKey).subarray(prefix.length), ...metadata }
}

export function withoutValue(item: ItemOrMetadata): ItemMetadata {
  const { key, revision, createdRevision, expires, contentType, leased } = item
  const metadata = { key, revision, createdRevision, expires, contentType, size: valueSize(item) }
  return leased ? { ...metadata, leased } : metadata
}

/** Verifies and decodes a record's row into an item. The key and the value are views, not copies. */
export function itemOf({ prefix }: Pick<KeyPrefix, 'prefix'>, rowKey: Uint8Array, row: Uint8Array): Item {
  const { revision, createdRevision, expires, leased, contentType, value } = new RecordView(
    checkRecord(rowKey, row),
  )
  const key = rowKey.subarray(rowKey.length - keySizeOfRecord(rowKey) + prefix.length)
  const item = { revision, createdRevision, expires, contentType, value, key }
  return leased ? { ...item, leased } : item
}

/** Returns the range of row keys that satisfies all bounds of the query. */
export function rowRange({ store, prefix: namespacePrefix }: KeyPrefix, query: ListQuery): RecordRange {
  const { prefix, start, end, after, reverse } = query
  const rowKeyOf = (key: Uint8Array) => recordKey(store, Buffer.concat([namespacePrefix, key]))
  const rangeWithPrefix = (bytes: Uint8Array) =>
    recordRangeWithPrefix(store, Buffer.concat([namespacePrefix, bytes]))
  const range = narrowRange(
    rangeWithPrefix(prefix ?? new Uint8Array()),
    start && rowKeyOf(start),
    end && rowKeyOf(end),
  )
  if (after === undefined) return range
  if (reverse === true) return narrowRange(range, undefined, rowKeyOf(after))
  const listedPrefix = commonPrefix(after, query)
  return narrowRange(
    range,
    listedPrefix === undefined ? successorOf(rowKeyOf(after)) : rangeWithPrefix(listedPrefix).lt,
    undefined,
  )
}
