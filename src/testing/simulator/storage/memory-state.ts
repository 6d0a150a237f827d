// An in-memory LevelDB for the state machine. It can lose data and fail in the same ways as the real LevelDB.

import { setImmediate as turn } from 'node:timers/promises'
import { MemoryLevel } from 'memory-level'
import type { Clock } from '../../../runtime/clock.ts'
import {
  type Checkpoint,
  iteratorWithoutSnapshot,
  type PinnedIterator,
  type RowRange,
  type StateLevel,
  writeRows,
} from '../../../store/engine/level.ts'
import type { Row } from '../../../store/engine/overlay.ts'
import { ReadWriteLock } from '../../../store/engine/read-write-lock.ts'

type Operation =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: Uint8Array }

type Batch = {
  readonly operations: readonly Operation[]
  isDurable: boolean
  /**
   * What happened to the batch. A `taken` batch was written. A `failed` batch threw an error, and may or may
   * not be on the disk. A `swallowed` batch came after a failed batch: it was reported as written, but never
   * reaches the disk.
   */
  readonly writeOutcome: 'taken' | 'failed' | 'swallowed'
}

/** The error messages of LevelDB. */
const faultMessages = {
  ENOSPC: { code: 'LEVEL_IO_ERROR', text: 'IO error: 000005.log: No space left on device' },
  EIO: { code: 'LEVEL_IO_ERROR', text: 'IO error: 000005.log: Input/output error' },
  corruption: { code: 'LEVEL_CORRUPTION', text: 'Corruption: corrupted compressed block contents' },
} as const

type WriteFault = keyof typeof faultMessages

type MemoryStateOptions = {
  /** With `false`, syncs succeed, but the batch can still be lost. */
  readonly syncs?: boolean
  /**
   * Simulates the latency of each of the two phases of a write: until the batch is readable, and until it is
   * synced. Default: one turn of the event loop.
   */
  readonly pause?: () => Promise<unknown>
  /**
   * How many recent write batches are kept apart, so that a test can drop any one of them. Older durable
   * batches are merged into one set of rows. By default all batches are kept apart.
   */
  readonly trackedBatchCount?: number
}

/**
 * The private methods of `MemoryLevel` that this file overrides or calls. The library's type declarations
 * omit them.
 */
type LevelInternals = {
  _batch(operations: readonly Operation[], options: object): Promise<void>
  _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined>
  _getSync(key: Uint8Array, options: object): Uint8Array | undefined
  _getMany(keys: readonly Uint8Array[], options: object): Promise<readonly (Uint8Array | undefined)[]>
  _iterator(options: object): ClosableResource
  _keys(options: object): ClosableResource
  _snapshot(options: object): ClosableResource
}

type ClosableResource = { _close(): Promise<void> }

const memoryLevelMethods = MemoryLevel.prototype as unknown as LevelInternals

/** A read-only view of the rows of a `MemoryLevel` at one point in time. */
class MemoryCheckpoint extends MemoryLevel<Uint8Array, Uint8Array> {
  readonly #snapshot: object

  constructor(snapshot: object) {
    super({ keyEncoding: 'view', valueEncoding: 'view' })
    this.#snapshot = snapshot
  }

  _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined> {
    return memoryLevelMethods._get.call(this, key, { ...options, snapshot: this.#snapshot })
  }

  _getSync(key: Uint8Array, options: object): Uint8Array | undefined {
    return memoryLevelMethods._getSync.call(this, key, { ...options, snapshot: this.#snapshot })
  }

  _getMany(keys: readonly Uint8Array[], options: object): Promise<readonly (Uint8Array | undefined)[]> {
    return memoryLevelMethods._getMany.call(this, keys, { ...options, snapshot: this.#snapshot })
  }

  _iterator(options: object): ClosableResource {
    return memoryLevelMethods._iterator.call(this, { ...options, snapshot: this.#snapshot })
  }

  _keys(options: object): ClosableResource {
    return memoryLevelMethods._keys.call(this, { ...options, snapshot: this.#snapshot })
  }
}

/**
 * A simulated LevelDB. A batch first becomes readable, and is synced later. A power loss keeps the synced
 * batches and any subset of the others, even of those before a synced batch. The real LevelDB can lose such a
 * batch too, if it has switched to a new log file in between.
 *
 * This class ends the process if a batch is written while a snapshot is open. Trivet must never do that,
 * because it triggers a bug after which the real LevelDB may return an older value, even days later.
 */
export class MemoryState extends MemoryLevel<Uint8Array, Uint8Array> implements StateLevel {
  readonly lock = new ReadWriteLock()
  /** The number of open snapshots, including the implicit snapshots of iterators and reads. */
  #openSnapshots = 0
  #isWriting = false
  readonly #options: MemoryStateOptions
  /** The rows that result from all old batches, which are no longer kept in `#batches`. */
  readonly #rowsOfOldBatches: Map<string, Operation>
  #batches: Batch[] = []
  #batchesUntilFailure = Number.POSITIVE_INFINITY
  #failureCode: WriteFault = 'EIO'
  #hasFailedWrite = false
  #hangReleased: Promise<void> | undefined
  /** How many batches were written, including failed ones. */
  writtenBatchCount = 0

  constructor(options: MemoryStateOptions = {}, rows: ReadonlyMap<string, Operation> = new Map()) {
    super({ keyEncoding: 'view', valueEncoding: 'view' })
    this.#options = options
    this.#rowsOfOldBatches = new Map(rows)
  }

  /**
   * Makes the n-th batch from now fail. After that, this handle reports later batches as written, but none of
   * them reaches the disk.
   */
  failWrite(n: number, code: WriteFault): void {
    this.#batchesUntilFailure = n
    this.#failureCode = code
  }

  /** Cancels a scheduled write failure. */
  heal(): void {
    this.#batchesUntilFailure = Number.POSITIVE_INFINITY
  }

  /** Simulates a disk that hangs: no batch becomes readable until the returned function is called. */
  hang(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#hangReleased = promise
    return () => {
      this.#hangReleased = undefined
      resolve()
    }
  }

  /** The number of unsynced batches, which a power loss could destroy. */
  get unsyncedBatchCount(): number {
    return this.#batches.filter(({ isDurable, writeOutcome }) => !isDurable && writeOutcome === 'taken')
      .length
  }

  /** Returns the database as it would be after a power loss now. This handle must not be used afterwards. */
  async afterPowerLoss(seed: number): Promise<MemoryState> {
    const random = xorshift(seed)
    return this.#survivingState(
      ({ isDurable, writeOutcome }) => isDurable || (writeOutcome !== 'swallowed' && random() < 0.5),
    )
  }

  /**
   * Returns the database as it would be after the process is killed and restarted. The operating system still
   * has every written batch.
   */
  async restart(): Promise<MemoryState> {
    return this.#survivingState(({ writeOutcome }) => writeOutcome === 'taken')
  }

  /** Like `restart`, but a batch whose write failed may have reached the disk after all. */
  async restartAfterFailedWrite(seed: number): Promise<MemoryState> {
    const random = xorshift(seed)
    return this.#survivingState(
      ({ writeOutcome }) => writeOutcome === 'taken' || (writeOutcome === 'failed' && random() < 0.5),
    )
  }

  /**
   * Like `restart`, but loses the batches for which `shouldKeep` returns false. The batches are numbered from
   * 0.
   */
  async restartWithBatches(shouldKeep: (index: number) => boolean): Promise<MemoryState> {
    return this.#survivingState(({ writeOutcome }, index) => writeOutcome === 'taken' && shouldKeep(index))
  }

  /**
   * Like `restart`, but replaces or removes the value of one key. It simulates a row that is corrupt, has
   * vanished or has reappeared.
   */
  async restartWithRow(key: Uint8Array, value: Uint8Array | undefined): Promise<MemoryState> {
    const survivingState = await this.restart()
    await memoryLevelMethods._batch.call(
      survivingState,
      [value === undefined ? { type: 'del', key } : { type: 'put', key, value }],
      {},
    )
    return survivingState
  }

  /**
   * Returns the rows that a restart would find now, for the checks of a test. It opens no snapshot on this
   * handle.
   */
  async rows(): Promise<readonly (readonly [key: Uint8Array, value: Uint8Array])[]> {
    const restartedState = await this.restart()
    const rows = await restartedState.iterator().all()
    await restartedState.close()
    return rows
  }

  /**
   * Returns the values that the tracked batches have written to a key, oldest first. A delete appears as
   * undefined.
   */
  valuesWrittenTo(key: Uint8Array): readonly (Uint8Array | undefined)[] {
    return this.#batches
      .flatMap(({ operations }) => operations)
      .filter((operation) => Buffer.compare(operation.key, key) === 0)
      .map((operation) => (operation.type === 'put' ? operation.value : undefined))
  }

  /** The number of recent batches that are kept apart, and that `restartWithBatches` can therefore drop. */
  get trackedBatchCount(): number {
    return this.#batches.length
  }

  /**
   * Simulates corruption: applies these operations durably, without the node's knowledge. A test uses it to
   * remove a row, flip a bit, or bring back an older value.
   */
  async corrupt(operations: readonly Operation[]): Promise<void> {
    await memoryLevelMethods._batch.call(this, operations, {})
    this.#batches.push({ operations, isDurable: true, writeOutcome: 'taken' })
  }

  async #survivingState(shouldKeep: (batch: Batch, index: number) => boolean): Promise<MemoryState> {
    const survivingState = new MemoryState(this.#options, this.#rowsOfOldBatches)
    await survivingState.open()
    await memoryLevelMethods._batch.call(survivingState, [...this.#rowsOfOldBatches.values()], {})
    for (const { operations } of this.#batches.filter(shouldKeep)) {
      await memoryLevelMethods._batch.call(survivingState, operations, {})
      survivingState.#batches.push({ operations, isDurable: true, writeOutcome: 'taken' })
    }
    survivingState.#mergeOldBatches()
    return survivingState
  }

  /**
   * Merges old durable batches into `#rowsOfOldBatches`, so that only about `trackedBatchCount` batches are
   * kept apart.
   */
  #mergeOldBatches(): void {
    const { trackedBatchCount = Number.POSITIVE_INFINITY } = this.#options
    if (this.#batches.length <= 2 * trackedBatchCount) return
    const firstUnsyncedIndex = this.#batches.findIndex(({ isDurable }) => !isDurable)
    const mergeCount = Math.min(
      this.#batches.length - trackedBatchCount,
      firstUnsyncedIndex === -1 ? this.#batches.length : firstUnsyncedIndex,
    )
    for (const { operations } of this.#batches.slice(0, mergeCount)) {
      for (const operation of operations) {
        const rowKey = Buffer.from(operation.key).toString('latin1')
        if (operation.type === 'put') this.#rowsOfOldBatches.set(rowKey, operation)
        else this.#rowsOfOldBatches.delete(rowKey)
      }
    }
    this.#batches = this.#batches.slice(mergeCount)
  }

  async createCheckpoint(): Promise<Checkpoint> {
    const rows = new MemoryCheckpoint(memoryLevelMethods._snapshot.call(this, { owner: this }))
    return { open: () => rows.open().then(() => rows), close: () => rows.close() }
  }

  async compact(): Promise<void> {}

  write(rows: readonly Row[], clock: Clock): Promise<void> {
    return writeRows(this, rows, clock)
  }

  async _get(key: Uint8Array, options: object): Promise<Uint8Array | undefined> {
    return this.#readWithSnapshot(() => memoryLevelMethods._get.call(this, key, options))
  }

  async _getMany(keys: readonly Uint8Array[], options: object): Promise<readonly (Uint8Array | undefined)[]> {
    return this.#readWithSnapshot(() => memoryLevelMethods._getMany.call(this, keys, options))
  }

  pinIterator(range: RowRange): PinnedIterator {
    return iteratorWithoutSnapshot(this, range)
  }

  _snapshot(options: object): ClosableResource {
    return this.#countAsSnapshot(memoryLevelMethods._snapshot.call(this, options))
  }

  _iterator(options: { readonly snapshot?: object }): ClosableResource {
    const iterator = memoryLevelMethods._iterator.call(this, options)
    return options.snapshot === undefined ? this.#countAsSnapshot(iterator) : iterator
  }

  _keys(options: object): ClosableResource {
    return this.#countAsSnapshot(memoryLevelMethods._keys.call(this, options))
  }

  /**
   * Runs a read, and counts it as an open snapshot meanwhile. The real LevelDB takes an implicit snapshot for
   * each asynchronous read.
   */
  async #readWithSnapshot<T>(read: () => Promise<T>): Promise<T> {
    this.#openSnapshot()
    try {
      return await read()
    } finally {
      this.#openSnapshots -= 1
    }
  }

  #countAsSnapshot(resource: ClosableResource): ClosableResource {
    this.#openSnapshot()
    const close = resource._close
    resource._close = () => {
      this.#openSnapshots -= 1
      return close.call(resource)
    }
    return resource
  }

  #openSnapshot(): void {
    if (this.#isWriting) endProcess('A snapshot is taken while a batch is written')
    this.#openSnapshots += 1
  }

  /** The method that abstract-level calls for all batches, plain and chained. */
  async _batch(operations: readonly Operation[], options: { readonly sync?: boolean }): Promise<void> {
    if (this.#openSnapshots > 0) endProcess('A batch is written while a snapshot is open')
    this.#isWriting = true
    try {
      await this.#write(operations, options)
    } finally {
      this.#isWriting = false
    }
  }

  async #write(operations: readonly Operation[], options: { readonly sync?: boolean }): Promise<void> {
    this.writtenBatchCount += 1
    this.#batchesUntilFailure -= 1
    const shouldFail = this.#batchesUntilFailure === 0
    const writeOutcome = shouldFail ? 'failed' : this.#hasFailedWrite ? 'swallowed' : 'taken'
    const batch: Batch = { operations: [...operations], isDurable: false, writeOutcome }
    this.#batches.push(batch)
    const { syncs = true, pause = turn } = this.#options
    await pause()
    await this.#hangReleased
    if (shouldFail) {
      this.#hasFailedWrite = true
      const { text, code } = faultMessages[this.#failureCode]
      throw Object.assign(new Error(text), { code })
    }
    await memoryLevelMethods._batch.call(this, operations, options)
    await pause()
    if (options.sync === true && syncs && !this.#hasFailedWrite) batch.isDurable = true
    this.#mergeOldBatches()
  }
}

/** Ends the process with an unhandled rejection, which no caller can catch. */
function endProcess(why: string): void {
  void Promise.reject(new Error(`${why}: see src/store/engine/read-write-lock.ts`))
}

/** Returns a seeded generator of numbers from 0 to 1 (xorshift). */
export function xorshift(seed: number): () => number {
  let state = (seed ^ 0x9e3779b9) >>> 0 || 1
  const next = () => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    state >>>= 0
    return state / 2 ** 32
  }
  // Skips the first numbers, because they are similar for similar seeds.
  for (let n = 0; n < 16; n++) next()
  return next
}
