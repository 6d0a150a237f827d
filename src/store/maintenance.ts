// Reclaims disk space even without writes (`safety.md`, rule 27), and compacts the deleted rows that slow
// listings down. It also has LevelDB reopened when its MANIFEST or LOG has grown.
//
// Normally each LevelDB batch drops old events from the watch log, starts the garbage collection of value
// files, and lets LevelDB compact. But a node with a full disk refuses writes, so no batch would ever free
// its space. This file starts the same work on a timer. Nothing here changes a replicated row, so it needs
// neither a log entry nor a quorum.

import type { Clock } from '../runtime/clock.ts'
import { CleanupDelay } from './cleanup-delay.ts'
import type { DeadRowTracker } from './engine/dead-rows.ts'
import type { LevelTables, StateLevel } from './engine/level.ts'
import type { StateWriter } from './engine/writer.ts'
import type { KeySpan } from './leveldb/compaction-steps.ts'
import type { Purge } from './model/change.ts'
import { changeIndexKey, historyTables, successorOf } from './rows/history-keys.ts'
import { metaKey, recordKey, watchLogTables } from './rows/row-keys.ts'
import type { WatchLog } from './watch-log/watch-log.ts'

/**
 * The free space of the disk that has the state. `isLow` is true while the alarm for low disk space is
 * raised.
 */
export type DiskSpace = { readonly isLow: boolean; readonly freeBytes: number }

type MaintenanceOptions = {
  readonly database: StateLevel
  readonly watchLog: WatchLog
  readonly writer: Pick<StateWriter, 'suspend' | 'resume' | 'flush'>
  readonly appliedState: {
    readonly logTime: number
    readonly revision: number
    readonly changes: { readonly deadRows: DeadRowTracker; readonly writtenKeyCount: number }
    readonly histories: { readonly deadRows: DeadRowTracker }
  }
  readonly clock: Clock
  /** Whether the state has failed, or is being closed. */
  readonly isStopped: () => boolean
  /** Called with an error of LevelDB or of the value files. */
  readonly onError: (error: unknown) => void
  readonly onNotice: ((error: Error) => void) | undefined
}

/** Whether disk space is low, and whether a round also compacts rows that only take space. */
type Urgency = { readonly isLow: boolean; readonly reclaimsSpace: boolean }

const MiB = 1024 * 1024

/**
 * The node looks for dead rows every `minMs` milliseconds. After a compaction it pauses `factor` times as long
 * as that took, up to `maxMs`, so that writes keep most of the disk and the processor.
 */
const roundInterval = { minMs: 10_000, factor: 20, maxMs: 120_000 } as const

/**
 * From this many revisions a second on, LevelDB compacts and value files fill up so often that space returns
 * without help. A round then compacts only the rows that listings step over.
 */
const heavyLoadRevisionsPerSecond = 2000

/**
 * For this many milliseconds after a low-space alarm, the watch log keeps few events. The watch log stores
 * replaced and deleted values, so it would otherwise keep the data that the operator deletes to free space.
 */
const lowSpaceModeDurationMs = 600_000

/**
 * The free space that a compaction needs, in bytes. It rewrites tables and files before it removes the old
 * ones, so with less space it could fill the disk.
 */
const minFreeBytesToCompact = 128 * MiB

/**
 * `reclaimSpace` starts no further compaction step after this many milliseconds, because the node serves no
 * requests until `reclaimSpace` has finished.
 */
const reclaimSpaceTimeLimitMs = 10_000

/** The pause after a reopening of LevelDB that was given up, because each attempt holds up reads briefly. */
const reopenRetryMs = 60_000

/** Fewer deleted bytes than this are not worth a compaction. */
const minDeletedBytesToCompact = MiB

/**
 * A key range is compacted only if at least this fraction of it is deleted data, so that a compaction does
 * not rewrite much to free little. The fraction is far lower while disk space is low.
 */
const minDeletedFractionToCompact = { normally: 1 / 4, whenSpaceIsLow: 1 / 256 } as const

const wholeKeySpan: KeySpan = { first: Buffer.of(0), last: Buffer.of(255) }
const metaSpan: KeySpan = { first: metaKey, last: metaKey }
const watchLogSpan: KeySpan = {
  first: Buffer.from(watchLogTables.events),
  last: Buffer.from(watchLogTables.blocks),
}

export class StateMaintenance {
  readonly #options: MaintenanceOptions
  /**
   * The latest log time, and the monotonic time at which this node first saw it. The log time advances only
   * with entries, but the watch log must age in an idle cluster too. So the node adds the time that has
   * passed since.
   */
  #logTime: { readonly value: number; readonly monotonicMs: number }
  /** The revision and monotonic time at the start of the last round. */
  #lastRound: { readonly revision: number; readonly monotonicMs: number }
  #roundIntervalMs: number = roundInterval.minMs
  readonly #delay = new CleanupDelay()
  #lastLowSpaceAlarmAt = Number.NEGATIVE_INFINITY
  #nextReopenAt = Number.NEGATIVE_INFINITY
  #hasSpaceToCompact = true
  #hasCompactedWholeDatabase = false
  /** The key ranges whose LevelDB files may still contain purged values. */
  readonly #spansWithPurgedValues: KeySpan[] = []
  /** The running task that removes old rows of the watch log, if any. */
  #runningWatchLogCleanup: Promise<void> | undefined
  #runningCompaction: Promise<void> | undefined

  constructor(options: MaintenanceOptions) {
    const { appliedState, clock } = options
    this.#options = options
    this.#logTime = { value: appliedState.logTime, monotonicMs: clock.monotonic() }
    this.#lastRound = { revision: appliedState.revision, monotonicMs: clock.monotonic() }
  }

  /** Starts whichever maintenance work is due. Call it about every second. */
  tick({ isLow, freeBytes }: DiskSpace): void {
    const { watchLog, writer, appliedState, clock, onError } = this.#options
    const now = clock.monotonic()
    if (appliedState.logTime !== this.#logTime.value)
      this.#logTime = { value: appliedState.logTime, monotonicMs: now }
    if (isLow) this.#lastLowSpaceAlarmAt = now
    const isSpaceLow = now - this.#lastLowSpaceAlarmAt < lowSpaceModeDurationMs
    if (watchLog.updateAge({ time: appliedState.logTime + now - this.#logTime.monotonicMs, isSpaceLow })) {
      // The watch log has events to drop, and only a LevelDB batch drops them. Suspending and resuming the
      // writer schedules such a batch.
      writer.suspend()
      writer.resume()
    }
    this.#hasSpaceToCompact = freeBytes >= minFreeBytesToCompact
    const round = this.#beginRoundIfDue(now)
    const reclaimsSpace = isLow || round?.isLoadHeavy === false
    this.#options.database
      .sweepFiles?.({ includesLast: reclaimsSpace, isEager: isLow && this.#hasSpaceToCompact })
      .catch(onError)
    this.#startClearingWatchLog()
    const mustErasePurgedValues = this.#spansWithPurgedValues.length > 0
    const hasObsoleteFiles = this.#options.database.tables?.hasObsoleteFiles() === true
    const isDue = isLow || round !== undefined
    const isReopenDue = now >= this.#nextReopenAt && this.#options.database.tables?.isReopenDue() === true
    if (!this.#hasSpaceToCompact || !(isDue || mustErasePurgedValues || hasObsoleteFiles || isReopenDue))
      return
    const compact = async () => {
      if (isReopenDue) await this.#reopen()
      if (mustErasePurgedValues) await this.#compactPurgedRanges()
      else if (isDue) await this.#compactTables({ isLow, reclaimsSpace })
      else if (hasObsoleteFiles) await this.#options.database.tables?.flushMemtable()
    }
    this.#runningCompaction ??= compact()
      .catch(onError)
      .finally(() => {
        this.#runningCompaction = undefined
      })
  }

  /**
   * Frees disk space after a batch has failed on a full disk. It compacts LevelDB's tables, even with very
   * little free space, to reclaim the rows that were deleted earlier.
   *
   * A compaction is the only remedy here. A client's new delete would not help, because it can only be
   * applied after the entries of the failed batch. If the compaction frees nothing, the next batch fails too.
   */
  async reclaimSpace(signal: AbortSignal): Promise<void> {
    const { database, clock } = this.#options
    const endsAt = clock.monotonic() + reclaimSpaceTimeLimitMs
    await database.tables?.compact(wholeKeySpan, () => !signal.aborted && clock.monotonic() < endsAt)
  }

  /**
   * Schedules a rewrite of the files that contain the purged values of a key, so that the values leave the
   * disk.
   */
  schedulePurgeErasure({ store, key, rowNames }: Purge): void {
    const { database } = this.#options
    const rowsOfTable = (table: number) => rowNames.filter((name) => name.charCodeAt(0) === table).sort()
    for (const name of rowsOfTable(historyTables.historyValues)) database.erase?.(name)
    const rowKey = recordKey(store, key)
    this.#spansWithPurgedValues.push(
      { first: rowKey, last: rowKey },
      { first: changeIndexKey(rowKey, 0), last: changeIndexKey(successorOf(rowKey), 0) },
    )
    for (const names of [historyTables.historyValues, historyTables.historyTimeline].map(rowsOfTable)) {
      const firstName = names[0]
      const lastName = names.at(-1)
      if (firstName && lastName)
        this.#spansWithPurgedValues.push({
          first: Buffer.from(firstName, 'latin1'),
          last: Buffer.from(lastName, 'latin1'),
        })
    }
  }

  async #reopen(): Promise<void> {
    const { database, clock, onError, onNotice } = this.#options
    const isReopened = await database.tables?.reopen({ onError, onNotice })
    if (!isReopened) this.#nextReopenAt = clock.monotonic() + reopenRetryMs
  }

  async #compactPurgedRanges(): Promise<void> {
    const { database, writer, isStopped } = this.#options
    const compactSpan = (span: KeySpan) =>
      database.tables?.compact(span, () => this.#hasSpaceToCompact && !isStopped())
    const spans = this.#spansWithPurgedValues.splice(0)
    await writer.flush()
    await this.#runningWatchLogCleanup
    // Erasing old values from the disk takes two compactions. The first compaction writes LevelDB's memtable
    // into a table, including the old values. If that table lands in the deepest level, LevelDB rewrites it
    // only when newer data is merged into it. So one more batch is written, and a second compaction merges
    // it.
    await compactSpan(watchLogSpan)
    await this.#writeBatch()
    for (const span of [watchLogSpan, ...spans]) await compactSpan(span)
  }

  /** Resolves when no compaction runs, and no rows are being removed. */
  async waitUntilIdle(): Promise<void> {
    await this.#runningCompaction
    await this.#runningWatchLogCleanup
  }

  /** Called when a batch is durable. */
  onBatchWritten(): void {
    this.#options.watchLog.markDurable()
    this.#startClearingWatchLog()
  }

  #startClearingWatchLog(): void {
    if (this.#options.watchLog.hasRowsToRemove) this.#runningWatchLogCleanup ??= this.#clearWatchLog()
  }

  /** Never rejects: an error ends the state machine. */
  async #clearWatchLog(): Promise<void> {
    const { watchLog, database, clock, isStopped, onError } = this.#options
    try {
      while (watchLog.hasRowsToRemove && !isStopped()) await watchLog.removeOldRows(database, clock)
    } catch (error) {
      onError(error)
    } finally {
      this.#runningWatchLogCleanup = undefined
    }
  }

  #beginRoundIfDue(now: number): { readonly isLoadHeavy: boolean } | undefined {
    const { revision, monotonicMs } = this.#lastRound
    const { writtenKeyCount } = this.#options.appliedState.changes
    const isDue = now - monotonicMs >= this.#roundIntervalMs && this.#runningCompaction === undefined
    if (!this.#delay.mayRun({ isDue, writtenKeyCount, now })) return undefined
    this.#lastRound = { revision: this.#options.appliedState.revision, monotonicMs: now }
    const revisionsPerSecond = (1000 * (this.#lastRound.revision - revision)) / (now - monotonicMs)
    return { isLoadHeavy: revisionsPerSecond >= heavyLoadRevisionsPerSecond }
  }

  async #compactTables(urgency: Urgency): Promise<void> {
    const { database, writer, clock, isStopped } = this.#options
    const { tables } = database
    if (tables === undefined) return
    const spans = await this.#takeSpansToCompact(tables, urgency)
    const startedAt = clock.monotonic()
    if (isStopped()) return
    if (spans.length > 0) {
      // The deletes may still be in the overlay or the memtable. The memtable's table can land in the deepest
      // level, which LevelDB rewrites only to merge newer rows in. Every batch has the metadata row, so
      // compacting that row after one more batch rewrites the table.
      await writer.flush()
      await tables.flushMemtable()
      await this.#writeBatch()
      for (const span of [metaSpan, ...spans])
        await tables.compact(span, () => this.#hasSpaceToCompact && !isStopped())
    } else if (tables.hasObsoleteFiles()) await tables.flushMemtable()
    const { minMs, factor, maxMs } = roundInterval
    this.#roundIntervalMs = Math.max(minMs, Math.min(maxMs, factor * (clock.monotonic() - startedAt)))
  }

  async #takeSpansToCompact({ bytesIn }: LevelTables, { isLow, reclaimsSpace }: Urgency): Promise<KeySpan[]> {
    const { watchLog, appliedState } = this.#options
    const fraction = minDeletedFractionToCompact[isLow ? 'whenSpaceIsLow' : 'normally']
    const spans = await appliedState.changes.deadRows.takeDenseSpans(bytesIn, fraction)
    if (!reclaimsSpace) return spans
    spans.push(...(await appliedState.histories.deadRows.takeDenseSpans(bytesIn, fraction)))
    const otherSpans = [...watchLog.takeEmptiedRanges()]
    // The tracked dead rows include neither overwritten rows nor rows that were deleted before this process
    // started. To reclaim these too, the whole database is compacted once per process.
    if (isLow && !this.#hasCompactedWholeDatabase) otherSpans.push(wholeKeySpan)
    this.#hasCompactedWholeDatabase ||= isLow
    for (const span of otherSpans) if ((await bytesIn(span)) >= minDeletedBytesToCompact) spans.push(span)
    return spans
  }

  /** Writes a batch, even if nothing has changed. */
  #writeBatch(): Promise<void> {
    const { writer } = this.#options
    writer.suspend()
    writer.resume()
    return writer.flush()
  }
}
