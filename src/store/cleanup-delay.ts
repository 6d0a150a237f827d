// Lets background cleanup wait for a burst of writes. A large delete is often followed by a refill, which takes
// about twice as long if the deleted rows are removed meanwhile.

/** So many written keys between two checks count as a burst. */
const minBurstKeys = 1000

/** After this many milliseconds, cleanup runs to its end under any load. */
const maxDelayMs = 5000

type CleanupCheck = {
  readonly isDue: boolean
  /** The number of keys that the state has written so far. */
  readonly writtenKeyCount: number
  /** The monotonic time. */
  readonly now: number
}

export class CleanupDelay {
  #writtenKeyCount = 0
  #dueSince: number | undefined

  /** Whether cleanup is due, and need not wait. Call it at least every second, also while nothing is due. */
  mayRun({ isDue, writtenKeyCount, now }: CleanupCheck): boolean {
    const isBurst = writtenKeyCount - this.#writtenKeyCount >= minBurstKeys
    this.#writtenKeyCount = writtenKeyCount
    this.#dueSince = isDue ? (this.#dueSince ?? now) : undefined
    return this.#dueSince !== undefined && (!isBurst || now - this.#dueSince >= maxDelayMs)
  }
}
