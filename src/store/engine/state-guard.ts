// Decides whether the state may still be used, and what an error of a read means for it.

import { TrivetError } from '../../protocol/errors.ts'
import { isOutOfDescriptors } from '../disk/disk.ts'
import { StateDamagedError } from '../rows/record.ts'
import { levelFailure, outOfDescriptors, StateDiskError, type StateFailure } from './failure.ts'
import type { StateLevel } from './level.ts'
import type { StateWriter } from './writer.ts'

/** Runs a read of the state machine. If the read finds damage, the state machine ends. Rejects if nothing may be read any more. */
export type GuardedRead = <T>(read: () => Promise<T>) => Promise<T>

/** Runs each step of a long read by itself, so that an error of the caller does not count as one of the state. */
export async function* guarded<T>(
  steps: AsyncGenerator<T, void>,
  reading: GuardedRead,
): AsyncGenerator<T, void> {
  try {
    for (;;) {
      const step = await reading(() => steps.next())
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
  readonly #level: StateLevel
  readonly #writer: StateWriter

  constructor(level: StateLevel, writer: StateWriter) {
    this.#level = level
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
  readonly usable: GuardedRead = (read) => this.reading(read, true)

  /** Runs a read of LevelDB. An error of LevelDB ends the state machine, and so does a row that is not what was written. */
  async reading<T>(read: () => Promise<T>, mayRefuse = false): Promise<T> {
    if (mayRefuse) this.checkUsable()
    try {
      return await read()
    } catch (error) {
      if (mayRefuse && isOutOfDescriptors(error)) throw outOfDescriptors()
      throw this.readError(error, mayRefuse)
    }
  }

  /** Returns the error to throw after a read has failed. A read of apply may not be refused, because closing waits for the end of its entry. */
  readError(error: unknown, mayRefuse = false): unknown {
    // Closing takes the files away from reads that are under way.
    if (this.#level.status !== 'open' || (mayRefuse && this.isClosed)) this.checkUsable()
    const failure = levelFailure(error, 'read')
    const ends = failure instanceof StateDamagedError || failure instanceof StateDiskError
    return ends ? this.fail(failure) : error
  }

  /** Returns the error to throw, which is that of the first failure. */
  fail(error: unknown): Error {
    return this.#writer.fail(levelFailure(error, 'read')).error
  }
}
