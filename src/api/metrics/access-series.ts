// Keeps the time series of `trivet_store_accesses_total` for a whole node.
//
// The threads keep no totals. If one thread forgot a pair that another still had, their sum would fall, and
// Prometheus would take the remainder for new accesses.

import { type AccessCount, otherPairs } from '../../service/usage.ts'

/** The most pairs of token and store that have a time series. Further pairs share one. */
const maxSeries = 500
/** After this long without an access, a series gives its place to a new pair. */
const maxIdleMs = 3_600_000

export class AccessSeries {
  /** The least recently used series comes first. */
  readonly #series = new Map<string, { readonly total: AccessCount; readonly usedAt: number }>()
  #countOfOtherPairs = 0

  /** Adds the accesses of all threads since the last scrape, and returns the totals. */
  add(accesses: readonly AccessCount[], now = performance.now()): readonly AccessCount[] {
    // Known pairs come first, so that a new pair cannot replace a series that is in use again.
    const { known = [], unknown = [] } = Object.groupBy(accesses, (access) =>
      this.#series.has(keyOf(access)) ? 'known' : 'unknown',
    )
    // The busiest new pairs come next, because short-lived tokens could otherwise take every free place.
    for (const access of [...known, ...unknown.toSorted((a, b) => b.count - a.count)]) {
      const key = keyOf(access)
      const count = access.count + (this.#series.get(key)?.total.count ?? 0)
      this.#series.delete(key)
      if (access.store !== otherPairs.store && this.#makeRoom(now))
        this.#series.set(key, { total: { ...access, count }, usedAt: now })
      else this.#countOfOtherPairs += count
    }
    const totals = Array.from(this.#series.values(), ({ total }) => total)
    return [{ ...otherPairs, count: this.#countOfOtherPairs }, ...totals]
  }

  #makeRoom(now: number): boolean {
    if (this.#series.size < maxSeries) return true
    const [oldest] = this.#series
    return oldest !== undefined && now - oldest[1].usedAt >= maxIdleMs && this.#series.delete(oldest[0])
  }
}

function keyOf({ token, store }: AccessCount): string {
  return `${token}\n${store}`
}
