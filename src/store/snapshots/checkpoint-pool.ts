// Manages checkpoints: read-only copies of the state. Backups, snapshots for other members and the
// verification of all rows read them.

import { TrivetError } from '../../protocol/errors.ts'
import { Mutex } from '../../runtime/mutex.ts'
import { hasCode, isDiskFull, isOutOfDescriptors } from '../disk/disk.ts'
import { causeMessage, classifyLevelError, isCorruption, outOfDescriptorsError } from '../engine/failure.ts'
import type { Checkpoint, Rows, StateLevel } from '../engine/level.ts'
import { corruptStateError, StateCorruptError } from '../rows/record.ts'

/** The rows of a checkpoint. The checkpoint is pinned: it stays on disk until `close` is called. */
export type PinnedRows = { readonly rows: Rows; readonly close: () => Promise<void> }

type TrackedCheckpoint = { readonly checkpoint: Promise<Checkpoint>; closePromise?: Promise<void> }

/** A shared checkpoint, and the number of callers that have pinned it. */
type SharedCheckpoint = TrackedCheckpoint & { pinCount: number; readonly rows: Promise<Rows> }

/**
 * Shares checkpoints between readers. Checkpoints are created one at a time, and all readers that are waiting
 * when a creation begins get the same checkpoint.
 */
export class CheckpointPool {
  readonly #database: StateLevel
  /**
   * The checkpoint that has been requested, but whose creation has not begun yet. All new readers share it.
   * Its creation begins when the previous checkpoint has been opened.
   */
  #nextCheckpoint: SharedCheckpoint | undefined
  /** Serializes creating and opening the shared checkpoints. */
  readonly #mutex = new Mutex()
  readonly #openCheckpoints = new Set<TrackedCheckpoint>()
  #isClosed = false

  constructor(database: StateLevel) {
    this.#database = database
  }

  /** The number of open checkpoints. */
  get openCount(): number {
    return this.#openCheckpoints.size
  }

  /**
   * Pins a checkpoint that has everything that was in LevelDB at the time of the call, and perhaps later
   * changes. Rejects with `StateCorruptError`, or with a `TrivetError` if the disk is full or the state is
   * closed.
   */
  async pin(): Promise<PinnedRows> {
    this.#checkOpen()
    this.#nextCheckpoint ??= this.#createSharedCheckpoint()
    const sharedCheckpoint = this.#nextCheckpoint
    sharedCheckpoint.pinCount += 1
    let isPinned = true
    const close = async () => {
      if (!isPinned) return
      isPinned = false
      sharedCheckpoint.pinCount -= 1
      if (sharedCheckpoint.pinCount === 0) await this.#closeCheckpoint(sharedCheckpoint)
    }
    try {
      return { rows: await sharedCheckpoint.rows, close }
    } catch (error) {
      await close()
      throw checkpointError(error)
    }
  }

  /** Creates a checkpoint for the caller alone, and does not open it. Rejects like `pin`. */
  async createExclusive(): Promise<Checkpoint> {
    this.#checkOpen()
    const trackedCheckpoint = {
      checkpoint: this.#mutex.idle.then(() =>
        this.#database.lock.read(() => this.#database.createCheckpoint()),
      ),
    }
    this.#openCheckpoints.add(trackedCheckpoint)
    try {
      return {
        ...(await trackedCheckpoint.checkpoint),
        close: () => this.#closeCheckpoint(trackedCheckpoint),
      }
    } catch (error) {
      this.#openCheckpoints.delete(trackedCheckpoint)
      throw checkpointError(error)
    }
  }

  /** Closes all checkpoints, even those that are still being read. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#mutex.idle
    await Promise.all(
      [...this.#openCheckpoints].map((trackedCheckpoint) => this.#closeCheckpoint(trackedCheckpoint)),
    )
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new TrivetError('shutting-down', 'The state is being closed.')
  }

  #createSharedCheckpoint(): SharedCheckpoint {
    const checkpoint = this.#mutex.run(() =>
      this.#database.lock.read(() => {
        // The checkpoint's content is fixed from here on. A later reader must see later writes too, so it
        // must not share this checkpoint.
        this.#nextCheckpoint = undefined
        return this.#database.createCheckpoint()
      }),
    )
    const rows = this.#mutex.run(() => checkpoint.then(({ open }) => open()))
    const sharedCheckpoint = { pinCount: 0, checkpoint, rows }
    this.#openCheckpoints.add(sharedCheckpoint)
    return sharedCheckpoint
  }

  #closeCheckpoint(trackedCheckpoint: TrackedCheckpoint): Promise<void> {
    if (trackedCheckpoint.closePromise !== undefined)
      return trackedCheckpoint.closePromise.catch(() => void 'the first caller gets the error')
    trackedCheckpoint.closePromise = trackedCheckpoint.checkpoint
      .catch(() => undefined)
      .then((checkpoint) => checkpoint?.close())
    return trackedCheckpoint.closePromise.finally(() => this.#openCheckpoints.delete(trackedCheckpoint))
  }
}

/**
 * Converts an error from creating a checkpoint to the error that the caller gets. Only two causes count as a
 * corrupt state: LevelDB reports corruption, or a file is missing. Other causes, such as a full disk, fail
 * only this request.
 */
function checkpointError(error: unknown): Error {
  if (isCorruption(error)) return classifyLevelError(error, 'read')
  if (error instanceof TrivetError || error instanceof StateCorruptError) return error
  if (isOutOfDescriptors(error)) return outOfDescriptorsError()
  const reason = causeMessage(error)
  if (hasCode(error, 'ENOENT')) return corruptStateError(reason, error)
  if (isDiskFull(error) || /No space left on device|quota exceeded|ENOSPC|EDQUOT/i.test(reason)) {
    return new TrivetError(
      'storage-full',
      'This node has no disk space for a consistent copy of its state: free some space, or use another node',
    )
  }
  return new TrivetError(
    'internal',
    `This node cannot make a consistent copy of its state (${reason}): use another node`,
  )
}
