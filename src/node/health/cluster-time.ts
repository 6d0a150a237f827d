// The cluster time, which the leader writes into log entries (`safety.md`, rule 23). It follows the median of
// the voters' clocks, but never jumps.
//
// A median tolerates one wrong clock, but not a time source that is wrong for all machines. So every process
// counts the elapsed time itself, and the median changes the rate of that count by at most a tenth. A minute
// lasts 54 to 66 seconds, whatever the clocks say, and the time never stops.
//
// While all nodes are down, no process counts, perhaps for a week. So the first leader after that takes the
// median as it is. It also follows forward steps of the median for another minute, because machines may start
// before they have synchronized their clocks. If any process has kept running, the others adopt its time
// instead of the median.

import type { Clock } from '../../runtime/clock.ts'

/**
 * Returns the median. Of two middle clocks it returns the lower one, because it is safer to expire a key too
 * late than too early.
 */
export function medianOf(clocks: readonly number[]): number | undefined {
  return clocks.toSorted((a, b) => a - b)[(clocks.length - 1) >> 1]
}

/** The cluster time may run faster or slower than this process's clock by at most this fraction. */
const maxRateCorrection = 0.1

const defaultClockSettlingMs = 60_000

export type ClusterTimeOptions = {
  readonly clock: Clock
  /**
   * After all nodes were down, the cluster time jumps forward with the voters' clocks for this many
   * milliseconds, because those clocks may not be synchronized yet. Default: 60,000.
   */
  readonly clockSettlingMs?: number | undefined
}

export class ClusterTime {
  readonly #clock: Clock
  readonly #clockSettlingMs: number
  /**
   * The last known cluster time in milliseconds since the epoch, and the machine's uptime (`sinceBoot`) at
   * that moment.
   */
  #lastReading: { readonly time: number; readonly uptimeMs: number } | undefined
  #jumpsAllowedUntil = 0

  constructor({ clock, clockSettlingMs = defaultClockSettlingMs }: ClusterTimeOptions) {
    this.#clock = clock
    this.#clockSettlingMs = clockSettlingMs
  }

  /**
   * The current cluster time in milliseconds since the epoch. Undefined while it is unknown, and while it may
   * still jump after a restart of all nodes.
   */
  get now(): number | undefined {
    const uptimeMs = this.#clock.sinceBoot()
    return this.#lastReading === undefined || uptimeMs < this.#jumpsAllowedUntil
      ? undefined
      : Math.floor(this.#lastReading.time + uptimeMs - this.#lastReading.uptimeMs)
  }

  /**
   * Adopts the cluster time that a peer has sent. The leader's time always applies. Another peer's time
   * applies only if this process has no time yet.
   */
  adoptPeerTime(time: number, isFromLeader: boolean): void {
    if (!isFromLeader && this.now !== undefined) return
    const uptimeMs = this.#clock.sinceBoot()
    this.#lastReading = { time, uptimeMs }
    this.#jumpsAllowedUntil = uptimeMs
  }

  /**
   * Advances the cluster time on the leader, and returns the timestamp for the next log entry. `median` is
   * the median of the voters' clocks. The result is never below `min`. It is undefined while no time is known
   * at all.
   */
  advance(median: number | undefined, minTime: number): number | undefined {
    const uptimeMs = this.#clock.sinceBoot()
    const lastReading = this.#lastReading
    if (lastReading === undefined) {
      if (median === undefined) return undefined
      this.#jumpsAllowedUntil = uptimeMs + this.#clockSettlingMs
      return this.#setTime(Math.max(median, minTime), uptimeMs)
    }
    const elapsedMs = uptimeMs - lastReading.uptimeMs
    const time = lastReading.time + elapsedMs
    const offsetMs = (median ?? time) - time
    const maxCorrectionMs =
      uptimeMs < this.#jumpsAllowedUntil ? Number.POSITIVE_INFINITY : elapsedMs * maxRateCorrection
    return this.#setTime(
      Math.max(time + Math.max(-elapsedMs * maxRateCorrection, Math.min(maxCorrectionMs, offsetMs)), minTime),
      uptimeMs,
    )
  }

  #setTime(time: number, uptimeMs: number): number {
    this.#lastReading = { time, uptimeMs }
    return Math.floor(time)
  }
}
