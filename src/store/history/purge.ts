// Plans a purge, which removes a key's old values from the history. The plan reads the history rows that the
// command will change, before it is applied. No other command may be applied meanwhile.
//
// The changes themselves stay, without their values, so that a reader cannot mistake a purged key for a key
// that did not exist. Each purged change is rewritten as a separate row in `historyChanges`, and its original
// bytes in `historyTimeline` are overwritten with zeros.

import { countWhile } from '../../runtime/binary-search.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { Row } from '../engine/overlay.ts'
import { rowsWithin } from '../engine/pages.ts'
import { changeIndexKey, successorOf, timelineEnd, timelineKey } from '../rows/history-keys.ts'
import {
  checkHistoryRow,
  decodeChange,
  encodeChange,
  type StoredChange,
  sealHistoryRow,
} from '../rows/history-rows.ts'
import { checkRecord, revisionOf, rowName } from '../rows/record.ts'
import { keyOfRecord, recordKey } from '../rows/row-keys.ts'
import type { SealedRow } from '../rows/rows.ts'
import type { ObsoleteRow } from './histories.ts'
import { missingRowError } from './history-view.ts'
import { followChangeChain } from './key-changes.ts'
import { decodeChangeAt, decodeChunkReference, eraseChange, unindexedChangeOffsets } from './timeline.ts'
import {
  type HistoryEditSource,
  obsoleteRowOf,
  type PlannedHistoryEdit,
  readRows,
  rowsOfReplacedValue,
} from './trim.ts'

/**
 * One purge command may read a limited number of bytes. Each history row (chunk) that it reads counts as at
 * least this many bytes, because even a small row costs a seek. This value decides outcomes, so it must never
 * change.
 */
const minChargedChunkBytes = 4096

/** A mutable copy of one chunk of a store's changes, and the row that it was copied from. */
type MutableChunkCopy = SealedRow & { readonly originalRow: ObsoleteRow }

/**
 * A change together with where it is stored: its `indexRow` in the per-key index `historyChanges`, its
 * `positionInChunk` in the table `historyTimeline`, or both.
 */
type ChangeWithLocation = StoredChange & {
  readonly indexRow?: ObsoleteRow
  readonly positionInChunk?: { readonly chunk: MutableChunkCopy; readonly offset: number }
}

/**
 * Plans one purge command, which covers the changes after the revision `after`. `key` is the key as it is
 * stored.
 */
export async function planPurge(
  {
    store,
    key,
    after: afterRevision,
  }: { readonly store: number; readonly key: Uint8Array; readonly after: number },
  source: HistoryEditSource,
): Promise<PlannedHistoryEdit> {
  // Earlier commands of this log entry may have changed the key, and those changes are not in a row yet.
  // Closing the open chunks writes them, so that the purge finds them. Every member does this at the same
  // command.
  source.histories.closeChunks()
  const rowKey = recordKey(store, key)
  const reader = new PurgeReader(store, rowKey, source)
  const removedRows: ObsoleteRow[] = []
  const purgedChangeRows: SealedRow[] = []
  const modifiedChunks = new Set<MutableChunkCopy>()
  const timeSlice = new TimeSlice(source.clock)
  const { historyStepChanges, historyStepBytes } = source.readContext.limits
  let examinedChangeCount = 0
  let keyBytes = 0
  let resumeAfterRevision = 0
  for await (const { indexRow, positionInChunk, ...change } of reader.changesAfter(afterRevision)) {
    const { before } = change
    if (before !== undefined && before.storage !== 'purged') {
      if (positionInChunk !== undefined) {
        eraseChange(positionInChunk.chunk.value, positionInChunk.offset)
        modifiedChunks.add(positionInChunk.chunk)
      }
      removedRows.push(...(indexRow === undefined ? [] : [indexRow]), ...rowsOfReplacedValue(rowKey, change))
      purgedChangeRows.push(
        encodeChange(rowKey, { ...change, before: { storage: 'purged', metadata: before.metadata } }),
      )
    }
    examinedChangeCount += 1
    keyBytes += rowKey.length
    if (
      examinedChangeCount >= historyStepChanges ||
      keyBytes + reader.bytesCountedAgainstLimit >= historyStepBytes
    ) {
      resumeAfterRevision = change.revision
      break
    }
    if (timeSlice.isOverAfter(0)) await timeSlice.yield()
  }
  for (const { originalRow } of modifiedChunks) removedRows.push(originalRow)
  const addedRows = [
    ...purgedChangeRows,
    ...[...modifiedChunks].map(({ key, value }) => sealHistoryRow(key, value)),
  ]
  return {
    store,
    removedRows,
    addedRows,
    purge: { key, purgedValueCount: purgedChangeRows.length, resumeAfterRevision },
  }
}

/** Reads the changes of one key from LevelDB and the overlay together. */
class PurgeReader {
  /**
   * The bytes read so far, as they count against the limit of one purge command. The number decides where the
   * command stops, so it is the same on all members.
   */
  bytesCountedAgainstLimit = 0
  readonly #store: number
  readonly #rowKey: Buffer
  readonly #source: HistoryEditSource
  /** The store's chunks of changes that are still in the write buffer, in revision order. */
  readonly #unflushedChunks: readonly Row[]
  readonly #chunks = new Map<string, MutableChunkCopy>()
  /** The key's unindexed changes in the chunks read so far, by revision. */
  readonly #unindexedChanges = new Map<number, ChangeWithLocation>()

  constructor(store: number, rowKey: Buffer, source: HistoryEditSource) {
    this.#store = store
    this.#rowKey = rowKey
    this.#source = source
    const timelineStart = timelineKey(store, { revision: 0, n: 0 })
    this.#unflushedChunks = source.overlay.unflushedRowsWithin(
      rowName(timelineStart),
      rowName(timelineEnd(store)),
    )
  }

  /** Yields the key's changes after a revision, oldest first. */
  async *changesAfter(afterRevision: number): AsyncGenerator<ChangeWithLocation, void> {
    const { database, overlay, histories } = this.#source
    const rowKey = this.#rowKey
    const header = histories.headerOf(this.#store)
    // The search goes back no further than the start of the history. Clients cannot read earlier changes,
    // which will be trimmed soon.
    let lowestRevision =
      header?.clusterId === undefined ? Number.POSITIVE_INFINITY : Math.max(afterRevision, header.since)
    const findUnindexedChange = (revision: number) => this.#unindexedChange(revision)
    const range = {
      gte: successorOf(changeIndexKey(rowKey, afterRevision)),
      lt: changeIndexKey(successorOf(rowKey), 0),
    }
    for await (const page of rowsWithin({ database, overlay }, range)) {
      for (const { key, value } of page) {
        const indexedChange = await this.#indexedChange(key, value)
        yield* await followChangeChain(indexedChange, lowestRevision, findUnindexedChange)
        lowestRevision = Math.max(lowestRevision, indexedChange.revision)
      }
    }
    const [record] = await readRows([rowKey], this.#source)
    const revision = record === undefined ? 0 : revisionOf(checkRecord(rowKey, record))
    if (revision > lowestRevision)
      yield* await followChangeChain(await findUnindexedChange(revision), lowestRevision, findUnindexedChange)
  }

  async #indexedChange(key: Buffer, value: Uint8Array): Promise<ChangeWithLocation> {
    const indexRow = obsoleteRowOf(key, value)
    const reference = decodeChunkReference(key, value)
    if (reference === undefined) return { ...decodeChange(key, value), indexRow }
    const { chunkKey, offset } = reference
    const chunk =
      this.#chunks.get(rowName(chunkKey)) ??
      this.#copyChunk(chunkKey, (await readRows([chunkKey], this.#source))[0])
    return { ...decodeChangeAt(chunk.value, offset), indexRow, positionInChunk: { chunk, offset } }
  }

  async #unindexedChange(revision: number): Promise<ChangeWithLocation> {
    if (!this.#unindexedChanges.has(revision)) {
      const { database } = this.#source
      const range = {
        gte: timelineKey(this.#store, { revision, n: 0 }),
        lt: timelineEnd(this.#store),
        limit: 1,
      }
      const [storedChunk] = await database.lock.read(() => database.iterator(range).all())
      const unflushedChunk =
        this.#unflushedChunks[countWhile(this.#unflushedChunks, ({ key }) => range.gte.compare(key) > 0)]
      const isUnflushed =
        unflushedChunk !== undefined &&
        (storedChunk === undefined || Buffer.compare(unflushedChunk.key, storedChunk[0]) <= 0)
      const [key, value] = isUnflushed ? [unflushedChunk.key, unflushedChunk.value] : (storedChunk ?? [])
      if (key !== undefined && !this.#chunks.has(rowName(Buffer.from(key))))
        this.#copyChunk(Buffer.from(key), value)
    }
    const change = this.#unindexedChanges.get(revision)
    if (change === undefined) throw missingRowError()
    return change
  }

  #copyChunk(key: Buffer, row: Uint8Array | undefined): MutableChunkCopy {
    if (row === undefined) throw missingRowError()
    const chunk = { key, value: Buffer.from(checkHistoryRow(key, row)), originalRow: obsoleteRowOf(key, row) }
    this.#chunks.set(rowName(key), chunk)
    this.bytesCountedAgainstLimit += Math.max(minChargedChunkBytes, row.length)
    for (const offset of unindexedChangeOffsets(chunk.value, keyOfRecord(this.#rowKey))) {
      const change = decodeChangeAt(chunk.value, offset)
      this.#unindexedChanges.set(change.revision, { ...change, positionInChunk: { chunk, offset } })
    }
    return chunk
  }
}
