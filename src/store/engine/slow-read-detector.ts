// Decides whether rows are read on the event loop or in the thread pool. The event loop is much faster as
// long as the rows are in memory.

import type { Clock } from '../../runtime/clock.ts'

// A read counts as slow if it takes longer than `slowReadMs` milliseconds: it went to the disk, or the
// process waited for a CPU. If more than one in eight recent reads was slow, reads move to the thread pool
// for `threadPoolPeriodMs`, so that the event loop does not wait for the disk.
const slowReadMs = 0.3
const maxSlowFraction = 1 / 8
const movingAverageWindowReads = 64
const threadPoolPeriodMs = 200

/** The longest that a run of reads blocks the event loop, unless its last read is slow. */
const maxRunMs = 3

export class SlowReadDetector {
  readonly #clock: Clock
  /** The thread pool reads rows until this time on the monotonic clock. */
  #useThreadPoolUntil = Number.NEGATIVE_INFINITY
  /** The moving average of the fraction of slow reads, from 0 to 1. */
  #slowFraction = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether recent reads were slow, so that the thread pool should read the next rows. */
  get prefersThreadPool(): boolean {
    return this.#clock.monotonic() < this.#useThreadPoolUntil
  }

  /** Runs the read of one row on the event loop, and records whether it was slow. */
  timeRead<T>(run: () => T): T {
    const startedAt = this.#clock.monotonic()
    const row = run()
    this.#record(startedAt, this.#clock.monotonic())
    return row
  }

  /**
   * Calls `read` with the numbers from 0 to below `count`, to read one row each on the event loop. Stops when
   * `read` returns false, when reads have become slow, or after `maxRunMs`.
   */
  readWhileFast(count: number, read: (at: number) => boolean): void {
    let now = this.#clock.monotonic()
    const deadline = now + maxRunMs
    for (let at = 0; at < count && now >= this.#useThreadPoolUntil && now <= deadline; at++) {
      const startedAt = now
      const mayContinue = read(at)
      now = this.#clock.monotonic()
      this.#record(startedAt, now)
      if (!mayContinue) return
    }
  }

  #record(startedAt: number, endedAt: number): void {
    this.#slowFraction +=
      ((endedAt - startedAt > slowReadMs ? 1 : 0) - this.#slowFraction) / movingAverageWindowReads
    if (this.#slowFraction > maxSlowFraction) {
      this.#useThreadPoolUntil = endedAt + threadPoolPeriodMs
      this.#slowFraction = 0
    }
  }
}
