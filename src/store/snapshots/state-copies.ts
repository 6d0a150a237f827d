// The operations that read the whole state from a checkpoint: verifying all rows, snapshots and backups.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { hasCode } from '../disk/disk.ts'
import type { Checkpoint, StateLevel } from '../engine/level.ts'
import type { StateGuard } from '../engine/state-guard.ts'
import { corruptStateError, StateCorruptError } from '../rows/record.ts'
import { backupOf } from './backup.ts'
import type { CheckpointPool, PinnedRows } from './checkpoint-pool.ts'
import { type StateFiles, stateFilesOf } from './files.ts'
import { StateSnapshot } from './snapshot.ts'
import {
  readMeta,
  type VerifiedState,
  type VerifyOptions,
  verifyCheckpoint,
  verifyThroughLevelDb,
} from './verify.ts'

type StateCopiesOptions = {
  readonly level: StateLevel
  readonly guard: StateGuard
  readonly clock: Clock
  readonly checkpoints: CheckpointPool
  readonly flush: () => Promise<void>
}

export class StateCopies {
  readonly #database: StateLevel
  readonly #guard: StateGuard
  readonly #clock: Clock
  readonly #checkpoints: CheckpointPool
  readonly #flushToDatabase: () => Promise<void>

  constructor(options: StateCopiesOptions) {
    this.#database = options.level
    this.#guard = options.guard
    this.#clock = options.clock
    this.#checkpoints = options.checkpoints
    this.#flushToDatabase = options.flush
  }

  /** The number of checkpoints that readers have open. */
  get openCheckpoints(): number {
    return this.#checkpoints.openCount
  }

  /**
   * Whether the state is stored in files on disk, which `snapshotInFiles` needs. It is false only in tests.
   */
  get hasFiles(): boolean {
    return this.#database.hasFiles === true
  }

  /** Tells whether the state's files are still in their directory. Undefined once the state is closed. */
  get trackedFiles(): StateLevel['trackedFiles'] {
    return this.#guard.isClosed ? undefined : this.#database.trackedFiles
  }

  /** Verifies all rows against the digest. See `StateMachine.verifyRows`. */
  async verifyRows(options: VerifyOptions): Promise<VerifiedState> {
    const clock = this.#clock
    let checkpoint: Checkpoint
    try {
      checkpoint = await this.#openIfUsable(() => this.#checkpoints.createExclusive())
    } catch (error) {
      if (!(error instanceof TrivetError) || error.code !== 'storage-full') throw error
      // A checkpoint needs disk space, and the disk is full. So verify the live database instead. That is
      // only a fallback, because it blocks all writes to LevelDB until the verification is done.
      return this.#guard.readIfUsable(() =>
        this.#database.lock.read(() => verifyThroughLevelDb({ rows: this.#database, clock }, options)),
      )
    }
    try {
      return await this.#guard.readIfUsable(() => verifyCheckpoint({ checkpoint, clock }, options))
    } finally {
      await checkpoint.close()
    }
  }

  /**
   * Returns a snapshot for another member, with everything applied so far. The state machine keeps running.
   * The caller closes the snapshot, and closing the state machine closes it too.
   */
  async snapshot(): Promise<StateSnapshot> {
    await this.#flushToDatabase()
    const { rows, close } = await this.#acquireCheckpoint()
    try {
      const meta = await this.#guard.readIfUsable(() => readMeta(rows))
      return new StateSnapshot({ rows, meta, clock: this.#clock, guardRead: this.#guard.readIfUsable, close })
    } catch (error) {
      await close()
      throw error
    }
  }

  /**
   * Recreates value files that somebody has deleted from the directory, and returns their names. That is
   * possible while this process still has such a file open. So call this method periodically, and before
   * closing the state.
   */
  async recreateDeletedFiles(): Promise<readonly string[]> {
    if (this.#guard.isClosed) return []
    try {
      return (await this.#database.restoreFiles?.()) ?? []
    } catch (cause) {
      if (this.#guard.isClosed) return []
      if (!hasCode(cause, 'ENOENT'))
        throw cause instanceof StateCorruptError ? this.#guard.fail(cause) : cause
      throw this.#guard.fail(corruptStateError('its directory is missing', cause))
    }
  }

  /** Returns a snapshot of the current state in the form of LevelDB's files. */
  async snapshotInFiles(): Promise<StateFiles> {
    await this.#flushToDatabase()
    this.#guard.checkUsable()
    const { meta, checkpoint } = await this.#database.lock.read(async () => ({
      meta: await this.#guard.runRead(() => readMeta(this.#database)),
      checkpoint: await this.#database.createCheckpoint(),
    }))
    return stateFilesOf(meta, checkpoint)
  }

  /**
   * Streams a backup with everything applied before the first read of the stream. The stream ends if the
   * state machine is closed.
   */
  async *backup(): AsyncGenerator<Uint8Array, void> {
    await this.#flushToDatabase()
    const { rows, close } = await this.#acquireCheckpoint()
    try {
      yield* backupOf({ rows, clock: this.#clock, guardRead: this.#guard.readIfUsable })
    } finally {
      await close()
    }
  }

  /**
   * Streams a backup of a state whose directory is gone, and to which nothing is applied any more. It needs no
   * checkpoint, and also reads a state that has failed. It rejects if a needed file is not open.
   */
  async *backupFromOpenFiles(): AsyncGenerator<Uint8Array, void> {
    await this.#flushToDatabase().catch(
      () => 'the state reports its failure, and its earlier batches are intact',
    )
    const isLocked = Promise.withResolvers<void>()
    const isRead = Promise.withResolvers<void>()
    void this.#database.lock.read(() => {
      isLocked.resolve()
      return isRead.promise
    })
    try {
      await isLocked.promise
      yield* backupOf({ rows: this.#database, clock: this.#clock, guardRead: (read) => read() })
    } finally {
      isRead.resolve()
    }
  }

  /** Pins a checkpoint of the rows in LevelDB. The caller must close it. */
  #acquireCheckpoint(): Promise<PinnedRows> {
    return this.#openIfUsable(() => this.#checkpoints.pin())
  }

  async #openIfUsable<Copy>(open: () => Promise<Copy>): Promise<Copy> {
    this.#guard.checkUsable()
    try {
      return await open()
    } catch (error) {
      throw error instanceof StateCorruptError ? this.#guard.fail(error) : error
    }
  }
}
