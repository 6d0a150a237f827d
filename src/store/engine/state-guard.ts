// Refuses reads once the state machine has failed or is closing, and fails the state machine when a read
// finds corruption or a disk error.

import { TrivetError } from '../../protocol/errors.ts'
import { isOutOfDescriptors } from '../disk/disk.ts'
import { StateCorruptError } from '../rows/record.ts'
import { classifyLevelError, outOfDescriptorsError, StateDiskError, type StateFailure } from './failure.ts'
import type { StateLevel } from './level.ts'
import type { StateWriter } from './writer.ts'

/**
 * Runs a read of the state. Corruption that the read finds fails the state machine. Rejects if the state
 * machine has failed or is closing.
 */
export type GuardedRead = <T>(read: () => Promise<T>) => Promise<T>

/**
 * Runs each step of a generator as a guarded read. Only the steps are guarded, so that an error in the
 * caller's loop body is not mistaken for a failure of the state.
 */
export async function* guardEachStep<T>(
  steps: AsyncGenerator<T, void>,
  runGuardedRead: GuardedRead,
): AsyncGenerator<T, void> {
  try {
    for (;;) {
      const step = await runGuardedRead(() => steps.next())
      if (step.done === true) return
      yield step.value
    }
  } finally {
    await steps.return()
  }
}

export class StateGuard {
  /** Set when the state machine begins to close. */
  isClosed = false
  readonly #database: StateLevel
  readonly #writer: StateWriter

  constructor(database: StateLevel, writer: StateWriter) {
    this.#database = database
    this.#writer = writer
  }

  get failure(): StateFailure | undefined {
    return this.#writer.failure
  }

  get isStopped(): boolean {
    return this.failure !== undefined || this.isClosed
  }

  checkUsable(): void {
    if (this.#writer.failure !== undefined) throw this.#writer.failure.error
    if (this.isClosed) throw new TrivetError('shutting-down', 'The state is being closed.')
  }

  /** Runs a read, unless the state machine has failed or been closed. */
  readonly readIfUsable: GuardedRead = (read) => this.runRead(read, true)

  /**
   * Runs a read of LevelDB. A LevelDB error or a corrupt row fails the state machine. With `mayRefuse`, the
   * read is rejected without harm if the state is closing, or if the process has no free file descriptor.
   */
  async runRead<T>(read: () => Promise<T>, mayRefuse = false): Promise<T> {
    if (mayRefuse) this.checkUsable()
    try {
      return await read()
    } catch (error) {
      if (mayRefuse && isOutOfDescriptors(error)) throw outOfDescriptorsError()
      throw this.handleReadError(error, mayRefuse)
    }
  }

  /**
   * Handles the error of a failed read, and returns the error to throw. Corruption or a disk error fails the
   * state machine. With `mayRefuse`, an error while the state is closing is reported as a shutdown. Apply
   * passes false, because it must finish its entry before the state closes.
   */
  handleReadError(error: unknown, mayRefuse = false): unknown {
    // Closing LevelDB makes reads in progress fail, which does not mean that the state is corrupt.
    if (this.#database.status !== 'open' || (mayRefuse && this.isClosed)) this.checkUsable()
    const failure = classifyLevelError(error, 'read')
    const isFatal = failure instanceof StateCorruptError || failure instanceof StateDiskError
    return isFatal ? this.fail(failure) : error
  }

  /**
   * Fails the state machine, and returns the error to throw. If the state machine has already failed, the
   * result is its first error.
   */
  fail(error: unknown): Error {
    return this.#writer.fail(classifyLevelError(error, 'read')).error
  }
}
