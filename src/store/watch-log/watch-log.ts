// The watch log keeps the recent changes of keys, for watchers that resume after a disconnect. Each node
// keeps its own (`safety.md`, rule 24).
//
// It has three local tables in LevelDB, which are written in the same batch as the changes themselves:
//
// - the events, packed into a few rows per batch;
// - the records that were replaced while their event is still kept;
// - the blocks: runs of revisions that are removed together, oldest first.
//
// An event stores a small value inline if that value replaced another value, because it will probably be
// replaced too. Any other value is read from the key's record, and the write that replaces the record moves
// it into the watch log. So a value that is never replaced is written only once.
//
// A store with a history has every replaced value in that history. The watch log then keeps a second copy
// only of small values, and only while the store is watched on this node. A lagging watcher must read faster
// than the store is written, and a value in the history costs a seek.
//
// Every batch writes a header with the revision after which all events are kept. Readers ignore older rows,
// so those rows can be removed at any later time.

import type { Clock } from '../../runtime/clock.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { Rows, StateLevel } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import type { KeySpan } from '../leveldb/compaction-steps.ts'
import { rowName } from '../rows/record.ts'
import type { RecordChange } from '../rows/record-change.ts'
import { keySizeOfRecord, watchLogTables } from '../rows/row-keys.ts'
import {
  blockRows,
  type EventBlock,
  EventChunk,
  encodeHeader,
  rangeOf,
  readHeader,
  replacedRecordKey,
} from './watch-log-rows.ts'

export type WatchLogLimits = {
  /** How long an event is kept, in milliseconds of log time. */
  readonly ageMs: number
  /** The maximum size of the kept keys and values, in bytes. */
  readonly bytes: number
}

export const watchLogLimits: WatchLogLimits = { ageMs: 600_000, bytes: 256 * 1024 * 1024 }

/**
 * The size limit of the watch log while disk space is low, in bytes. It is not 0, because a new watch first
 * reads a snapshot of the keys, and then needs the changes that were made meanwhile.
 */
const maxBytesWhenSpaceIsLow = 4 * 1024 * 1024

/**
 * The watch log omits a revision whose changed keys total more than this many bytes, if the stores' histories
 * record that revision anyway (see `restartIfLarge`).
 */
const maxKeyBytesPerRevision = 16 * 1024 * 1024

/**
 * Events are removed from the watch log in blocks. A block takes no more events once it covers this fraction
 * of the watch log's size limit or age limit.
 */
const blockSizeFraction = 1 / 128

/** One call of `removeOldRows` removes at most this many rows. */
const maxRowsPerClear = 2000

/**
 * The approximate memory overhead of a row that waits to be written to LevelDB, in bytes: two buffers and an
 * object.
 */
const rowOverheadBytes = 250

/** The largest value that an event stores inline, in bytes. */
export const maxInlineValueBytes = 1024

/**
 * Whether a change's event in the watch log contains a copy of the new value. The question is asked when a
 * record is written, and again when it is replaced. Both answers must agree, so this uses only facts that are
 * known at both times.
 */
function hasInlineValue(mayOmitValue: boolean, size: number): boolean {
  return !mayOmitValue && size <= maxInlineValueBytes
}

/**
 * The facts about a record that decide whether its event has the value inline. `size` is the size of the
 * value in bytes.
 */
type RecordSummary = {
  readonly revision: number
  readonly createdRevision: number
  readonly size: number
}

/** The watch log that was found when LevelDB was opened. */
export type LoadedWatchLog = {
  readonly since: number
  readonly blocks: readonly EventBlock[]
  readonly openBlockStartTime: number | undefined
  readonly openBlockBytes: number
}

/** Returns an empty watch log that begins after the revision `since`. */
export function emptyWatchLog(since: number): LoadedWatchLog {
  return { since, blocks: [], openBlockStartTime: undefined, openBlockBytes: 0 }
}

/**
 * Loads the watch log from LevelDB if it has every change up to `revision`. Otherwise returns an empty watch
 * log that begins there. That happens after a snapshot, after a version of Trivet without a watch log has
 * run, or if revisions were skipped. Throws `StateCorruptError`.
 */
export async function loadWatchLog(level: Rows, revision: number): Promise<LoadedWatchLog> {
  const header = await readHeader(level)
  if (header?.through !== revision) return emptyWatchLog(revision)
  const { since, openBlockStartTime, openBlockBytes } = header
  const blocks: EventBlock[] = []
  for await (const [key, value] of level.iterator(rangeOf(watchLogTables.blocks, since + 1, revision))) {
    blocks.push(blockRows.decode(key, value))
  }
  return { since, blocks, openBlockStartTime, openBlockBytes }
}

/** The range of the watch log: it has every event after the revision `since`, up to `through`. */
export type WatchLogRevisionRange = { readonly since: number; readonly through: number }

/**
 * The writing side of the watch log: records applied changes, and drops the oldest blocks by age and size.
 */
export class WatchLog {
  readonly #limits: WatchLogLimits
  /** Every event after this revision is kept. */
  #keptAfterRevision: number
  #durableRange: WatchLogRevisionRange
  /**
   * The rows up to this revision have been removed from LevelDB. It starts at -1, because an earlier process
   * may have left old rows.
   */
  #removedUpToRevision = -1
  /** Whether rows were removed since the last `takeEmptiedRanges`. */
  #hasRemovedRows = false
  /** The current time, and whether disk space is low, as of the last call of `updateAge`. */
  #currentTime = 0
  #isSpaceLow = false
  readonly #blocks: EventBlock[]
  /** The total size of the closed blocks. */
  #closedBlockBytes: number
  /**
   * The block of events that is being filled: the log time of its first event, or undefined if it is empty,
   * and its size in bytes.
   */
  #openBlockStartTime: number | undefined
  #openBlockBytes: number
  /** The revision and log time of the last event. */
  #lastEvent: { revision: number; time: number }
  /** The finished rows for the next batch, and the chunk of events that is being filled. */
  #unflushedRows: Row[] = []
  #chunk: EventChunk | undefined
  /** The replaced records for the next batch, each with the revision that wrote it. */
  #replacedRecords: { readonly revision: number; readonly row: Row }[] = []
  #unflushedBytes = 0
  /** The total size of the keys that the last revision changed. */
  #keyBytesOfLastRevision = 0
  /** The revision whose events are not recorded (see `skipIfLarge`). */
  #skippedRevision = 0
  /** The range of the watch log according to the batch that is being written. */
  #flushingRange: WatchLogRevisionRange

  constructor(
    loaded: LoadedWatchLog,
    { revision, time, limits }: { revision: number; time: number; limits: WatchLogLimits },
  ) {
    this.#limits = limits
    this.#keptAfterRevision = loaded.since
    this.#flushingRange = { since: loaded.since, through: revision }
    this.#durableRange = this.#flushingRange
    this.#blocks = [...loaded.blocks]
    this.#closedBlockBytes = loaded.blocks.reduce((sum, { bytes }) => sum + bytes, 0)
    this.#openBlockStartTime = loaded.openBlockStartTime
    this.#openBlockBytes = loaded.openBlockBytes
    this.#lastEvent = { revision, time }
  }

  /** The range of the watch log that is durable in LevelDB. Rows up to `since` may be removed. */
  get durableRange(): WatchLogRevisionRange {
    return this.#durableRange
  }

  /** The approximate memory of the rows that wait for the next batch, in bytes. */
  get unflushedBytes(): number {
    return this.#unflushedBytes
  }

  /**
   * The size that counts against the limit, in bytes. It is never less than the size of the watch log's keys
   * and values in LevelDB.
   */
  get bytes(): number {
    return this.#closedBlockBytes + this.#openBlockBytes
  }

  /**
   * Adds a change to the watch log. The current block of events is closed only between two revisions, because
   * a block is identified by its last revision.
   */
  record(change: RecordChange): void {
    const { ageMs, bytes } = this.#limits
    const { revision, n, time } = change
    if (revision === this.#skippedRevision) return
    if (
      this.#openBlockStartTime !== undefined &&
      time - this.#openBlockStartTime >= ageMs * blockSizeFraction
    )
      this.#closeBlock()
    this.#openBlockStartTime ??= time
    this.#addEvent(change, hasInlineValue(change.mayOmitValue, change.after?.size ?? 0))
    this.#keyBytesOfLastRevision =
      (n === 1 ? 0 : this.#keyBytesOfLastRevision) + keySizeOfRecord(change.rowKey)
    this.#lastEvent.revision = revision
    this.#lastEvent.time = time
    if (change.last && this.#openBlockBytes >= bytes * blockSizeFraction) this.#closeBlock()
  }

  /**
   * Whether the watch log needs a copy of this record when the record is replaced or removed. It does if it
   * still has the event that wrote the record, and that event lacks the value. The caller must then call
   * `addReplacedRecord`.
   */
  needsCopyOf({ revision, createdRevision, size }: RecordSummary): boolean {
    return revision > this.#keptAfterRevision && !hasInlineValue(createdRevision === revision, size)
  }

  /**
   * Keeps a replaced or removed record for which `needsCopyOf` is true. `row` is the record's row under
   * `rowKey`.
   */
  addReplacedRecord(revision: number, rowKey: Uint8Array, row: Uint8Array | DeferredRow): void {
    const key = replacedRecordKey(revision, rowKey)
    const isDeferred = row instanceof DeferredRow
    this.#replacedRecords.push({
      revision,
      row: isDeferred
        ? row.withRowName(rowName(key))
        : { key, value: row, movedFrom: rowKey, replacedBytes: 0 },
    })
    this.#openBlockBytes += key.length + row.length
    this.#unflushedBytes += rowOverheadBytes + key.length + (isDeferred ? rowOverheadBytes : row.length)
  }

  /**
   * Discards all events, and restarts the watch log after this revision. Call this when watchers can no
   * longer resume from an earlier revision, as after a restore.
   */
  restart(revision: number, time: number): void {
    this.#keptAfterRevision = revision
    this.#blocks.length = 0
    this.#closedBlockBytes = 0
    this.#openBlockStartTime = undefined
    this.#openBlockBytes = 0
    this.#lastEvent = { revision, time }
    this.#unflushedRows = []
    this.#replacedRecords = []
    this.#chunk = undefined
    this.#unflushedBytes = 0
  }

  /**
   * Empties the watch log if the keys that this revision has changed are very large in total. That saves
   * writing all these keys to LevelDB once more. Call it only if the stores' histories record the revision,
   * because watchers must then read its events from there.
   */
  restartIfLarge(revision: number, time: number): void {
    const isLarge =
      this.#lastEvent.revision === revision && this.#keyBytesOfLastRevision > maxKeyBytesPerRevision
    if (isLarge || revision === this.#skippedRevision) this.restart(revision, time)
  }

  /**
   * Stops recording the events of this revision if `keyBytes` is too large, because `restartIfLarge` would
   * discard them anyway. Call it before the revision's changes.
   */
  skipIfLarge(revision: number, keyBytes: number): void {
    if (keyBytes > maxKeyBytesPerRevision) this.#skippedRevision = revision
  }

  /**
   * Tells the watch log the current time, and whether disk space is low. Returns whether that makes old
   * events due for removal, so that the next LevelDB batch would drop them.
   */
  updateAge({ time, isSpaceLow }: { readonly time: number; readonly isSpaceLow: boolean }): boolean {
    this.#currentTime = time
    this.#isSpaceLow = isSpaceLow
    const oldestBlock =
      this.#blocks[0] ?? (this.#openBlockStartTime === undefined ? undefined : this.#lastEvent)
    return (
      oldestBlock !== undefined &&
      (this.bytes > this.#maxBytes || oldestBlock.time < time - this.#limits.ageMs)
    )
  }

  get #maxBytes(): number {
    return this.#isSpaceLow ? Math.min(maxBytesWhenSpaceIsLow, this.#limits.bytes) : this.#limits.bytes
  }

  /** Returns the rows for the next batch. `revision` and `time` describe the state after that batch. */
  takeDirtyRows(revision: number, time: number): readonly Row[] {
    this.#closeChunk()
    this.#dropOldBlocks(Math.max(time, this.#currentTime))
    this.#flushingRange = { since: this.#keptAfterRevision, through: revision }
    const header = encodeHeader({
      ...this.#flushingRange,
      openBlockStartTime: this.#openBlockStartTime,
      openBlockBytes: this.#openBlockBytes,
    })
    // A replaced record whose event was just dropped is not written, because no reader can ask for it.
    const replacedRows = this.#replacedRecords
      .filter((record) => record.revision > this.#keptAfterRevision)
      .map(({ row }) => row)
    const rows = [...this.#unflushedRows, ...replacedRows, header]
    this.#replacedRecords = []
    this.#unflushedRows = []
    this.#unflushedBytes = 0
    return rows
  }

  /** Call this when the batch with the rows from `takeDirtyRows` is durable. */
  markDurable(): void {
    this.#durableRange = this.#flushingRange
  }

  /** Whether `removeOldRows` has anything to remove. */
  get hasRowsToRemove(): boolean {
    return this.#removedUpToRevision < this.#durableRange.since
  }

  /**
   * Removes some of the rows that are no longer kept. Call it again while `hasRowsToRemove` is true. Rejects
   * with LevelDB's error.
   */
  async removeOldRows(level: StateLevel, clock: Clock): Promise<void> {
    const lastDroppedRevision = this.#durableRange.since
    for (const table of [watchLogTables.events, watchLogTables.replaced, watchLogTables.blocks]) {
      const range = rangeOf(table, Math.max(0, this.#removedUpToRevision), lastDroppedRevision)
      // Read the keys first, and then delete them. LevelDB's own `clear` would delete while its iterator
      // keeps a snapshot open, and LevelDB can then resurrect old rows (google/leveldb issue 320).
      const keys = await level.lock.read(() => level.keys({ ...range, limit: maxRowsPerClear }).all())
      if (keys.length === 0) continue
      const deletes = keys.map((key) => ({ key, value: undefined }))
      await level.write(deletes, clock)
      this.#hasRemovedRows = true
      return
    }
    this.#removedUpToRevision = lastDroppedRevision
  }

  /**
   * Returns the key ranges that `removeOldRows` has emptied, so that the caller can compact them. Returns
   * none if no row was removed since the last call, or if more rows await removal.
   */
  takeEmptiedRanges(): readonly KeySpan[] {
    if (!this.#hasRemovedRows || this.hasRowsToRemove) return []
    this.#hasRemovedRows = false
    return [watchLogTables.events, watchLogTables.replaced].map((table) => {
      const { gte, lt } = rangeOf(table, 0, this.#removedUpToRevision)
      return { first: gte, last: lt }
    })
  }

  #addEvent(change: RecordChange, withValue: boolean): void {
    let size = 0
    if (this.#chunk === undefined) {
      this.#chunk = new EventChunk()
      size = EventChunk.overheadBytes
    }
    size += this.#chunk.add(change, withValue)
    this.#openBlockBytes += size
    this.#unflushedBytes += size
    if (this.#chunk.isFull) this.#closeChunk()
  }

  #closeChunk(): void {
    if (this.#chunk === undefined) return
    this.#unflushedRows.push(this.#chunk.seal())
    this.#chunk = undefined
    this.#unflushedBytes += rowOverheadBytes
  }

  #closeBlock(): void {
    // Finish the current row of events (the chunk) first. A row is removed together with its block, so all
    // its events must belong to that block.
    this.#closeChunk()
    const block = {
      lastRevision: this.#lastEvent.revision,
      time: this.#lastEvent.time,
      bytes: this.#openBlockBytes,
    }
    this.#blocks.push(block)
    this.#closedBlockBytes += block.bytes
    this.#openBlockStartTime = undefined
    this.#openBlockBytes = 0
    this.#unflushedRows.push(blockRows.encode(block))
  }

  #dropOldBlocks(time: number): void {
    const maxBytes = this.#maxBytes
    const cutoffTime = time - this.#limits.ageMs
    if (
      this.#openBlockStartTime !== undefined &&
      (this.#openBlockBytes > maxBytes || this.#lastEvent.time < cutoffTime)
    )
      this.#closeBlock()
    for (let oldestBlock = this.#blocks[0]; oldestBlock !== undefined; oldestBlock = this.#blocks[0]) {
      if (this.bytes <= maxBytes && oldestBlock.time >= cutoffTime) return
      this.#keptAfterRevision = oldestBlock.lastRevision
      this.#closedBlockBytes -= oldestBlock.bytes
      this.#blocks.shift()
    }
    // If the block that is being filled has no event, reset its size. The size may still include replaced
    // records from a range delete whose events were just dropped, and those records are not kept.
    if (this.#openBlockStartTime === undefined) this.#openBlockBytes = 0
  }
}
