// Decides whether rows are read on the event loop, which is much faster as long as they are in memory, or by threads.

import type { Clock } from '../../runtime/clock.ts'

// In milliseconds. If reading a row takes longer than this, the row came from the disk, or the process waited for a processor. If this
// happens to one in eight of the latest rows, rows are read by threads for a while, so that the event loop does not wait for the disk.
const slowMs = 0.3
const slowShare = 1 / 8
const meanOver = 64
const coldForMs = 200

export class SlowReadDetector {
  readonly #clock: Clock
  /** Until this time, by the clock of `time`, rows may have to come from the disk. */
  #coldUntil = Number.NEGATIVE_INFINITY
  /** The share of slow rows among the latest ones, from 0 to 1. */
  #slow = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether threads should read the next rows. */
  get isCold(): boolean {
    return this.#clock.monotonic() < this.#coldUntil
  }

  /** Reads one row on the event loop. */
  read<T>(run: () => T): T {
    const start = this.#clock.monotonic()
    const row = run()
    const end = this.#clock.monotonic()
    this.#slow += ((end - start > slowMs ? 1 : 0) - this.#slow) / meanOver
    if (this.#slow > slowShare) {
      this.#coldUntil = end + coldForMs
      this.#slow = 0
    }
    return row
  }
}
