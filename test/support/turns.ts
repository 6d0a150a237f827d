// Counts the answers that a server of this thread gives in each turn of the event loop. Other clients are
// served between two turns.

import { onTestFinished } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'

export class AnswersPerTurn {
  #inThisTurn = 0
  #most = 0

  readonly count = (): void => {
    if (this.#inThisTurn === 0)
      setImmediate(() => {
        this.#inThisTurn = 0
      })
    this.#inThisTurn += 1
    this.#most = Math.max(this.#most, this.#inThisTurn)
  }

  /** The most answers of one turn since the last call. */
  takeMost(): number {
    const most = this.#most
    this.#most = 0
    return most
  }
}

/** Replaces parts of the clock that time slices use, until the test ends. */
export function replaceInRealClock(parts: Partial<typeof realClock>): void {
  const original = { ...realClock }
  Object.assign(realClock, parts)
  onTestFinished(() => void Object.assign(realClock, original))
}
