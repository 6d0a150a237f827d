// Plans a purge, which removes a key's old values from the history. The plan reads the history rows that the
// command will change, before it is applied. No other command may be applied meanwhile.
//
// The changes themselves stay, without their values, so that a reader cannot mistake a purged key for a key
// that did not exist. Each purged change is rewritten as a separate row in `historyChanges`, and its original
// bytes in `historyTimeline` are overwritten with zeros.

import { TimeSlice } from '../../runtime/yielding.ts'
import type { Row } from '../engine/overlay.ts'
import { rowsWithin } from '../engine/pages.ts'
import { changeKey, successorOf, timelineEnd, timelineKey } from '../rows/history-keys.ts'
import {
  checkHistoryRow,
  decodeChange,
  encodeChange,
  type StoredChange,
  sealHistoryRow,
} from '../rows/history-rows.ts'
import { checkRecord, revisionOf, rowName } from '../rows/record.ts'
import { countWhile } from '../rows/record-range.ts'
import { keyOfRecord, recordKey, type SealedRow } from '../rows/rows.ts'
import type { ObsoleteRow } from './histories.ts'
import { missingRowError } from './history-view.ts'
import { followChangeChain } from './key-changes.ts'
import { decodeChangeAt, decodeReference, eraseChange, unindexedChangeOffsets } from './timeline.ts'
import {
  type HistoryEditSource,
  obsoleteRowOf,
  type PlannedEdit,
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
type MutableChunkCopy = SealedRow & { readonly original: ObsoleteRow }

/**
 * A change together with where it is stored: its `indexRow` in the per-key index `historyChanges`, its
 * `positionInChunk` in the table `historyTimeline`, or both.
 */
type ChangeWithLocation = StoredChange & {
  readonly row?: ObsoleteRow
  readonly place?: { readonly chunk: MutableChunkCopy; readonly offset: number }
}

/**
 * Plans one purge command, which covers the changes after the revision `after`. `key` is the key as it is
 * stored.
 */
export async function planPurge(
  { store, key, after }: { readonly store: number; readonly key: Uint8Array; readonly after: number },
  source: HistoryEditSource,
): Promise<PlannedEdit> {
  // Earlier commands of this log entry may have changed the key, and those changes are not in a row yet.
  // Closing the open chunks writes them, so that the purge finds them. Every member does this at the same
  // command.
  source.histories.closeChunks()
  const rowKey = recordKey(store, key)
  const reader = new PurgeReader(store, rowKey, source)
  const removedRows: ObsoleteRow[] = []
  const purgedChangeRows: SealedRow[] = []
  const modifiedChunks = new Set<MutableChunkCopy>()
  const slice = new TimeSlice(source.clock)
  const { historyStepChanges, historyStepBytes } = source.readContext.limits
  let purgedValueCount = 0
  let keyBytes = 0
  let nextRevision = 0
  for await (const { row, place, ...change } of reader.changes(after)) {
    const { before } = change
    if (before !== undefined && before.storage !== 'purged') {
      if (place !== undefined) {
        eraseChange(place.chunk.value, place.offset)
        modifiedChunks.add(place.chunk)
      }
      removedRows.push(...(row === undefined ? [] : [row]), ...rowsOfReplacedValue(rowKey, change))
      purgedChangeRows.push(
        encodeChange(rowKey, { ...change, before: { storage: 'purged', metadata: before.metadata } }),
      )
    }
    purgedValueCount += 1
    keyBytes += rowKey.length
    if (purgedValueCount >= historyStepChanges || keyBytes + reader.bytes >= historyStepBytes) {
      nextRevision = change.revision
      break
    }
    if (slice.isOverAfter(0)) await slice.yield()
  }
  for (const { original } of modifiedChunks) removedRows.push(original)
  const addedRows = [
    ...purgedChangeRows,
    ...[...modifiedChunks].map(({ key, value }) => sealHistoryRow(key, value)),
  ]
  return {
    store,
    removed: removedRows,
    added: addedRows,
    purge: { key, count: purgedChangeRows.length, next: nextRevision },
  }
}

/** Reads the changes of one key from LevelDB and the overlay together. */
class PurgeReader {
  /**
   * The bytes read so far, as they count against the limit of one purge command. The number decides where the
   * command stops, so it is the same on all members.
   */
  bytes = 0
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
    this.#unflushedChunks = source.overlay.within(rowName(timelineStart), rowName(timelineEnd(store)))
  }

  /** Yields the key's changes after a revision, oldest first. */
  async *changes(after: number): AsyncGenerator<ChangeWithLocation, void> {
    const { level, overlay, histories } = this.#source
    const rowKey = this.#rowKey
    const header = histories.header(this.#store)
    // The search goes back no further than the start of the history. Clients cannot read earlier changes,
    // which will be trimmed soon.
    let lowestRevision =
      header?.clusterId === undefined ? Number.POSITIVE_INFINITY : Math.max(after, header.since)
    const findUnindexedChange = (revision: number) => this.#unindexedChange(revision)
    const range = { gte: successorOf(changeKey(rowKey, after)), lt: changeKey(successorOf(rowKey), 0) }
    for await (const page of rowsWithin({ level, overlay }, range)) {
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
    const row = obsoleteRowOf(key, value)
    const reference = decodeReference(key, value)
    if (reference === undefined) return { ...decodeChange(key, value), row }
    const { chunkKey, offset } = reference
    const chunk =
      this.#chunks.get(rowName(chunkKey)) ??
      this.#copyChunk(chunkKey, (await readRows([chunkKey], this.#source))[0])
    return { ...decodeChangeAt(chunk.value, offset), row, place: { chunk, offset } }
  }

  async #unindexedChange(revision: number): Promise<ChangeWithLocation> {
    if (!this.#unindexedChanges.has(revision)) {
      const { level } = this.#source
      const range = {
        gte: timelineKey(this.#store, { revision, n: 0 }),
        lt: timelineEnd(this.#store),
        limit: 1,
      }
      const [stored] = await level.lock.read(() => level.iterator(range).all())
      const unflushedChunk =
        this.#unflushedChunks[countWhile(this.#unflushedChunks, ({ key }) => range.gte.compare(key) > 0)]
      const isUnflushed =
        unflushedChunk !== undefined &&
        (stored === undefined || Buffer.compare(unflushedChunk.key, stored[0]) <= 0)
      const [key, value] = isUnflushed ? [unflushedChunk.key, unflushedChunk.value] : (stored ?? [])
      if (key !== undefined && !this.#chunks.has(rowName(Buffer.from(key))))
        this.#copyChunk(Buffer.from(key), value)
    }
    const change = this.#unindexedChanges.get(revision)
    if (change === undefined) throw missingRowError()
    return change
  }

  #copyChunk(key: Buffer, row: Uint8Array | undefined): MutableChunkCopy {
    if (row === undefined) throw missingRowError()
    const chunk = { key, value: Buffer.from(checkHistoryRow(key, row)), original: obsoleteRowOf(key, row) }
    this.#chunks.set(rowName(key), chunk)
    this.bytes += Math.max(minChargedChunkBytes, row.length)
    for (const offset of unindexedChangeOffsets(chunk.value, keyOfRecord(this.#rowKey))) {
      const change = decodeChangeAt(chunk.value, offset)
      this.#unindexedChanges.set(change.revision, { ...change, place: { chunk, offset } })
    }
    return chunk
  }
}
