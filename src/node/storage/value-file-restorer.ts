// Rewrites files with large values that were deleted while this process had them open, and records that as a
// repair. It runs one check at a time.

import { Mutex } from '../../runtime/mutex.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { Repairs } from './repairs.ts'

type ValueFileRestorerOptions = {
  /** Returns the state machine that is open when a check begins. */
  readonly machine: () => StateMachine | undefined
  readonly repairs: () => Repairs
  readonly onNotice: (error: Error) => void
}

export class ValueFileRestorer {
  readonly #options: ValueFileRestorerOptions
  readonly #mutex = new Mutex()

  constructor(options: ValueFileRestorerOptions) {
    this.#options = options
  }

  /** Resolves when all checks requested so far have ended. Never rejects. */
  get idle(): Promise<void> {
    return this.#mutex.idle
  }

  /**
   * Checks for deleted value files and rewrites them. Returns false if the files could not be checked or
   * written. Never rejects.
   */
  restore(): Promise<boolean> {
    return this.#mutex.run(() => this.#restore())
  }

  async #restore(): Promise<boolean> {
    const { machine, repairs, onNotice } = this.#options
    try {
      const restoredFileNames = (await machine()?.copies.recreateDeletedFiles()) ?? []
      if (restoredFileNames.length === 0) return true
      const why = `Value files were missing and have been written again: ${restoredFileNames.join(', ')}. Find out what deleted them.`
      onNotice(new Error(why))
      await repairs().add({ what: 'values', why })
      return true
    } catch (cause) {
      onNotice(new Error('The files of the state could not be checked or written again.', { cause }))
      return false
    }
  }
}
