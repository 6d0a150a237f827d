// Plans a trim, which removes the oldest changes from a store's history. The plan reads the rows that the
// command will remove, before it is applied. No other command may be applied meanwhile.

import { asBuffer } from '../../runtime/bytes.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay } from '../engine/overlay.ts'
import { rowsWithin } from '../engine/pages.ts'
import type { TrimCommand } from '../model/history.ts'
import type { Limits } from '../model/limits.ts'
import { changeIndexKey, historyValueKey, timelineEnd, timelineKey } from '../rows/history-keys.ts'
import { type ChunkHeader, decodeChange, type StoredChange } from '../rows/history-rows.ts'
import { recordSize, rowName } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { recordKey } from '../rows/row-keys.ts'
import type { Histories, HistoryEdit, ObsoleteRow } from './histories.ts'
import {
  decodeChangeAt,
  decodeChunkHeader,
  decodeChunkReference,
  eventsWithSeparateRows,
  forEachIndexRow,
  type TimelineEvent,
} from './timeline.ts'

export type HistoryEditSource = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'unflushedRowsWithin'>
  readonly histories: Histories
  readonly readContext: { readonly limits: Limits }
  readonly clock: Clock
}

export type PlannedHistoryEdit = HistoryEdit & {
  /**
   * For a purge: the stored key, the number of purged values, and the revision after which the next purge
   * command continues, or 0 if the purge is finished.
   */
  readonly purge?: {
    readonly key: Uint8Array
    readonly purgedValueCount: number
    readonly resumeAfterRevision: number
  }
}

export async function planTrim(
  { store, maxBytes }: TrimCommand,
  source: HistoryEditSource,
): Promise<PlannedHistoryEdit | undefined> {
  const header = source.histories.headerOf(store)
  if (header?.oldest === undefined) return undefined
  const target = source.histories.trimTarget(header, maxBytes)
  const { historyStepChanges, historyStepBytes } = source.readContext.limits
  const removedRows: ObsoleteRow[] = []
  const removedIndexRows: ObsoleteRow[] = []
  let removedChangeCount = 0
  let readBytes = 0
  let remainingBytes = header.bytes
  let lastRemovedChunk: ChunkHeader | undefined
  const markForRemoval = (rows: readonly ObsoleteRow[], targetList = removedRows): void => {
    targetList.push(...rows)
    for (const { bytes } of rows) remainingBytes -= bytes
  }
  const hasReachedLimit = () => removedChangeCount >= historyStepChanges || readBytes >= historyStepBytes
  const buildEdit = (firstRemainingChunk: ChunkHeader | undefined): HistoryEdit | undefined =>
    lastRemovedChunk && {
      store,
      removedRows,
      removedIndexRows,
      addedRows: [],
      trimResult: { lastRemovedChunk, firstRemainingChunk, hasReachedWorkLimit: hasReachedLimit() },
    }
  const timeSlice = new TimeSlice(source.clock)
  for await (const page of rowsWithin(source, {
    gte: timelineKey(store, header.oldest),
    lt: timelineEnd(store),
  })) {
    for (const { key, value } of page) {
      const chunkHeader = decodeChunkHeader(key, value)
      const shouldTrimChunk =
        chunkHeader.revision <= target.revision ||
        chunkHeader.time < target.time ||
        remainingBytes > target.bytes
      if (!shouldTrimChunk || hasReachedLimit()) return buildEdit(chunkHeader)
      const chunk = asBuffer(value)
      const { totalEventCount: eventCount, events } = eventsWithSeparateRows(chunk)
      forEachIndexRow({ key, value: chunk }, (indexKey, reference) =>
        markForRemoval([obsoleteRowOf(indexKey, reference)], removedIndexRows),
      )
      for (const { key, offsetInChunk } of events)
        if (offsetInChunk !== undefined)
          markForRemoval(rowsOfReplacedValue(recordKey(store, key), decodeChangeAt(chunk, offsetInChunk)))
      if (events.length > 0)
        markForRemoval(
          await separateChangeRows(
            store,
            events.filter(({ offsetInChunk }) => offsetInChunk === undefined),
            source,
          ),
        )
      markForRemoval([obsoleteRowOf(key, chunk)])
      removedChangeCount += eventCount
      readBytes += chunk.length
      lastRemovedChunk = chunkHeader
      if (timeSlice.isOverAfter(chunk.length)) await timeSlice.yield()
    }
  }
  return buildEdit(undefined)
}

/**
 * Returns the rows to delete for changes that have their own row in `historyChanges`, instead of being stored
 * in a chunk of changes. The rows of their large replaced values are included.
 */
async function separateChangeRows(
  store: number,
  events: readonly TimelineEvent[],
  source: HistoryEditSource,
): Promise<ObsoleteRow[]> {
  const eventsWithKeys = events.map((event) => ({
    event,
    key: changeIndexKey(recordKey(store, event.key), event.revision),
  }))
  const rows = await readRows(
    eventsWithKeys.map(({ key }) => key),
    source,
  )
  return eventsWithKeys.flatMap(({ event, key }, at) => {
    const value = rows[at]
    // Two cases have no separate row to delete here. The row may be missing, or may only refer into a chunk.
    // So it does not matter that `readRows` misses such a reference while it is in the overlay.
    // Also, a write over an expired key has two events, an `expire` and the write, but only one row. That row
    // belongs to the write, so the type check below skips the `expire`.
    if (value === undefined || decodeChunkReference(key, value) !== undefined) return []
    const change = decodeChange(key, value)
    if (change.type !== event.type) return []
    return [obsoleteRowOf(key, value), ...rowsOfReplacedValue(recordKey(store, event.key), change)]
  })
}

export async function readRows(
  keys: readonly Buffer[],
  { database, overlay }: HistoryEditSource,
): Promise<(Uint8Array | undefined)[]> {
  const overlayRows = keys.map((key) => overlay.get(rowName(key)))
  const keysToRead = keys.filter((_, at) => overlayRows[at] === undefined)
  const storedRows =
    keysToRead.length === 0 ? [] : await database.lock.read(() => database.getMany(keysToRead))
  let nextStoredIndex = 0
  return overlayRows.map((row) => (row === undefined ? storedRows[nextStoredIndex++] : row.value))
}

export function obsoleteRowOf(key: Buffer, value: Uint8Array): ObsoleteRow {
  return { name: rowName(key), hash: hashRow(key, value), bytes: key.length + value.length }
}

export function rowsOfReplacedValue(rowKey: Buffer, { before }: StoredChange): ObsoleteRow[] {
  if (before?.storage !== 'moved') return []
  const { revision, contentType, size } = before.metadata
  const key = historyValueKey(rowKey, revision)
  return [{ name: rowName(key), hash: before.hash, bytes: key.length + recordSize(contentType, size) }]
}
