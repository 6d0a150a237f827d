// Writes applied changes from the overlay to LevelDB in the background, in atomic, synced and numbered
// batches.

import assert from 'node:assert/strict'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { StateCorruptError } from '../rows/record.ts'
import { batchNumberRowsRange, singleVersionMarkerKey } from '../rows/row-keys.ts'
import {
  type BatchMarker,
  decodeBatch,
  decodeBatchMarker,
  encodeBatch,
  encodeBatchMarker,
} from '../rows/rows.ts'
import { classifyLevelError, failureOf, type StateFailure } from './failure.ts'
import type { Rows, StateLevel } from './level.ts'
import type { Overlay, Row } from './overlay.ts'

/**
 * The number of rows that record recent batch numbers. Each batch writes its number into the row
 * `number % batchMarkerSlotCount`. LevelDB can lose a batch from the middle of its log and still open without
 * an error. A gap in the recorded numbers reveals such a loss among the last 32,768 batches.
 *
 * If batches are small, LevelDB's log can contain more of them, and the loss of an older batch leaves no gap.
 * That loss is found too, because after an unclean stop all rows are verified against the digest.
 */
const batchMarkerSlotCount = 32_768

/**
 * The rows of a batch that are not in the overlay: the metadata row, which has the last applied entry, and
 * this node's local rows.
 */
export type ExtraBatchRows = {
  readonly lastApplied: number
  readonly metaRow: Row
  readonly localRows: readonly Row[]
}

type WriterOptions = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'takeDirtyRows' | 'cacheFlushedRows'>
  readonly clock: Clock
  readonly flushEveryMs: number
  /** The number of the last batch in LevelDB. */
  readonly lastBatchNumber: number
  /** LevelDB contains all log entries up to this index. */
  readonly durableIndex: number
  /**
   * Returns the extra rows for a batch. Called when the batch is assembled, which is always between two log
   * entries.
   */
  readonly captureExtraRows: () => ExtraBatchRows
  /**
   * Whether the state in memory already has unwritten changes when the writer is created. These changes do
   * not schedule a batch. They are written with the first batch that a later entry or a `flush` causes.
   */
  readonly hasInitialUnflushedChanges?: boolean
  /** Called after each batch, once it is durable. */
  readonly onBatchDurable: () => void
  /** Called once, with the first error. */
  readonly onFailure: (failure: StateFailure) => void
}

/**
 * Under steady writes, the interval between batches is `flushEveryMs` multiplied by this factor. Fewer
 * batches save work, because each batch costs a sync and rewrites the rows of active sessions.
 */
const flushIntervalFactorUnderLoad = 4

/**
 * Writes one batch at a time, and at most one per `flushEveryMs` unless a caller of `flush` is waiting. Stops
 * writing after the first error.
 */
export class StateWriter {
  readonly #options: WriterOptions
  /** The given clock, wrapped so that it counts the yields of a batch. */
  readonly #clock: Clock
  #lastBatchNumber: number
  #durableIndex: number
  /** Whether there are applied changes that no batch has taken yet. */
  #hasChanges: boolean
  /**
   * The number of entries that are being applied. No batch begins meanwhile, because a crash could leave half
   * an entry in LevelDB.
   */
  #suspensionCount = 0
  #isWriting = false
  #lastBatchStartedAt = Number.NEGATIVE_INFINITY
  /**
   * How often batches have yielded to the event loop. A large batch keeps increasing this count, and a batch
   * that hangs does not. So the disk monitor can tell them apart.
   */
  #yieldCount = 0
  /** Cancels the timer of the next batch, if there is one. */
  #cancelTimer: (() => void) | undefined
  #failure: StateFailure | undefined
  /**
   * The promises for the next batch and for the batch in progress. Each exists only if a caller of `flush`
   * waits for it.
   */
  #nextBatchDone: PromiseWithResolvers<void> | undefined
  #currentBatchDone: PromiseWithResolvers<void> | undefined

  constructor(options: WriterOptions) {
    this.#options = options
    const countAndYield = () => {
      this.#yieldCount += 1
      return options.clock.turn()
    }
    this.#clock = { ...options.clock, turn: countAndYield }
    this.#lastBatchNumber = options.lastBatchNumber
    this.#durableIndex = options.durableIndex
    this.#hasChanges = options.hasInitialUnflushedChanges ?? false
  }

  /** The last batch in LevelDB. */
  get lastBatch(): BatchMarker {
    return { number: this.#lastBatchNumber, lastApplied: this.#durableIndex }
  }

  /** LevelDB durably contains all log entries up to this index. */
  get durableIndex(): number {
    return this.#durableIndex
  }

  /**
   * A counter that changes whenever the batch in progress advances. Undefined if no batch is being written.
   */
  get batchProgress(): number | undefined {
    return this.#isWriting ? this.#lastBatchNumber + this.#yieldCount : undefined
  }

  /** The first error. Nothing is written after it. */
  get failure(): StateFailure | undefined {
    return this.#failure
  }

  /** Call this before applying an entry. No batch is assembled until the matching `resume`. */
  suspend(): void {
    this.#suspensionCount += 1
    this.#hasChanges = true
  }

  /** Call this after applying an entry. */
  resume(): void {
    assert(this.#suspensionCount > 0, 'Each resume must follow a suspend')
    this.#suspensionCount -= 1
    this.#scheduleBatch()
  }

  /**
   * Resolves when everything applied so far is durable in LevelDB. An entry that is being applied is included
   * completely.
   */
  flush(): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure.error)
    if (!this.#hasChanges && !this.#isWriting) return Promise.resolve()
    const batchDone =
      (this.#hasChanges ? this.#nextBatchDone : this.#currentBatchDone) ?? Promise.withResolvers<void>()
    if (this.#hasChanges) this.#nextBatchDone = batchDone
    else this.#currentBatchDone = batchDone
    this.#scheduleBatch()
    return batchDone.promise
  }

  /** Ends all writing permanently. Returns the first failure, which may be an earlier one. */
  fail(error: Error): StateFailure {
    if (this.#failure !== undefined) return this.#failure
    this.#failure = failureOf(error)
    this.#cancelTimer?.()
    this.#currentBatchDone?.reject(error)
    this.#nextBatchDone?.reject(error)
    this.#options.onFailure(this.#failure)
    return this.#failure
  }

  get #canWrite(): boolean {
    return this.#hasChanges && this.#suspensionCount === 0 && !this.#isWriting && this.#failure === undefined
  }

  #scheduleBatch(): void {
    if (!this.#canWrite) return
    if (this.#nextBatchDone !== undefined) {
      this.#cancelTimer?.()
      this.#cancelTimer = undefined
      void this.#writeNextBatch()
    } else if (this.#cancelTimer === undefined) {
      const { flushEveryMs } = this.#options
      const delayUnderLoadMs = Math.round(
        this.#lastBatchStartedAt + flushIntervalFactorUnderLoad * flushEveryMs - this.#clock.monotonic(),
      )
      this.#cancelTimer = this.#clock.after(Math.max(flushEveryMs, delayUnderLoadMs), () => {
        this.#cancelTimer = undefined
        if (this.#canWrite) void this.#writeNextBatch()
      })
    }
  }

  /** Writes one batch. Never rejects, because it passes errors to `fail`. */
  async #writeNextBatch(): Promise<void> {
    this.#hasChanges = false
    this.#isWriting = true
    this.#lastBatchStartedAt = this.#clock.monotonic()
    this.#currentBatchDone = this.#nextBatchDone
    this.#nextBatchDone = undefined
    const { database, overlay, captureExtraRows, onBatchDurable } = this.#options
    try {
      const { lastApplied, metaRow, localRows: capturedRows } = captureExtraRows()
      const batchNumber = this.#lastBatchNumber + 1
      const batchNumberRow = batchNumberRowOf({ number: batchNumber, lastApplied })
      const localRows = [...capturedRows, singleVersionMarkerRow({ number: batchNumber, lastApplied })]
      const rows = await new TimeSlice(this.#clock).runSteps(overlay.takeDirtyRows())
      await writeBatch(database, rows.concat(localRows, metaRow, batchNumberRow), this.#clock)
      await new TimeSlice(this.#clock).runSteps(overlay.cacheFlushedRows())
      this.#lastBatchNumber = batchNumber
      this.#durableIndex = lastApplied
      onBatchDurable()
    } catch (error) {
      this.fail(error instanceof Error ? error : new Error(String(error)))
    }
    this.#isWriting = false
    this.#currentBatchDone?.resolve()
    this.#scheduleBatch()
  }
}

/** Returns the row that records a batch's number in its slot (see `batchMarkerSlotCount`). */
export function batchNumberRowOf(batch: BatchMarker): Row {
  return encodeBatch(batch.number % batchMarkerSlotCount, batch)
}

/**
 * Returns the row that records that every batch up to this batch was written while no LevelDB snapshot was
 * open. LevelDB then cannot have kept two versions of a key (`singleVersionMarkerKey`).
 */
export function singleVersionMarkerRow(batch: BatchMarker): Row {
  return encodeBatchMarker(singleVersionMarkerKey, batch)
}

/** Whether the single-version marker in LevelDB has the number of this batch. */
export async function hasSingleVersionMarker(database: StateLevel, batch: BatchMarker): Promise<boolean> {
  const row = await database.get(singleVersionMarkerKey)
  return row !== undefined && decodeBatchMarker(singleVersionMarkerKey, row).number === batch.number
}

/**
 * Writes the rows in one atomic, synced batch, while no LevelDB snapshot is open. After a `StateDiskError` or
 * `StateCorruptError`, nothing more may be written through this handle.
 */
export async function writeBatch(database: StateLevel, rows: readonly Row[], clock: Clock): Promise<void> {
  try {
    await database.write(rows, clock)
  } catch (error) {
    throw classifyLevelError(error, 'written')
  }
}

/**
 * Returns the last batch in LevelDB, or undefined if no batch was ever written. Throws `StateCorruptError` if
 * an earlier batch is missing.
 */
export async function readLastBatch(database: Rows): Promise<BatchMarker | undefined> {
  const batchNumberBySlot: number[] = new Array(batchMarkerSlotCount).fill(0)
  let newestBatch: BatchMarker = { number: 0, lastApplied: 0 }
  for await (const [key, value] of database.iterator(batchNumberRowsRange)) {
    const batch = decodeBatch(key, value)
    batchNumberBySlot[batch.slot] = batch.number
    if (batch.number > newestBatch.number) newestBatch = batch
  }
  if (newestBatch.number === 0) return undefined
  for (
    let expectedNumber = Math.max(1, newestBatch.number - batchMarkerSlotCount + 1);
    expectedNumber < newestBatch.number;
    expectedNumber++
  ) {
    if (batchNumberBySlot[expectedNumber % batchMarkerSlotCount] === expectedNumber) continue
    throw new StateCorruptError(
      `The state on this disk is corrupt: batch ${expectedNumber} is missing below batch ${newestBatch.number}.`,
    )
  }
  return newestBatch
}
