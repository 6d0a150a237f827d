// A seeded random number generator, so that one seed reproduces a whole run.

import { assert } from '../../raft/assert.ts'

export class Random {
  /** Returns a random number in the range [0, 1). */
  readonly next: () => number

  constructor(seed: number) {
    this.next = mulberry32(seed)
  }

  pick<T>(choices: readonly T[]): T {
    const choice = choices[this.below(choices.length)]
    assert(choice !== undefined, 'there is a choice')
    return choice
  }

  /** Returns a random integer in the range [0, `bound`). */
  below(bound: number): number {
    return Math.floor(this.next() * bound)
  }

  /** The same items in a random order. */
  shuffled<T>(items: readonly T[]): T[] {
    const remainingItems = [...items]
    return items.flatMap(() => remainingItems.splice(this.below(remainingItems.length), 1))
  }

  happens(probability: number): boolean {
    return this.next() < probability
  }
}

/**
 * The mulberry32 generator, which returns numbers in the range [0, 1). It is small and fast, and gives the
 * same numbers on every platform.
 */
function mulberry32(seed: number): () => number {
  let state = seed >>> 0
  return () => {
    state = (state + 0x6d2b79f5) >>> 0
    let mixedBits = Math.imul(state ^ (state >>> 15), state | 1)
    mixedBits ^= mixedBits + Math.imul(mixedBits ^ (mixedBits >>> 7), mixedBits | 61)
    return ((mixedBits ^ (mixedBits >>> 14)) >>> 0) / 4294967296
  }
}
