// The replica's tick timer. It fires at every tick while work is in progress. An idle replica sleeps until
// the next tick at which something is due.
//
// Each wake-up costs 100 to 150 µs of CPU time, even if there is nothing to do. Two hundred wake-ups a second
// took half of an idle node's CPU time.

import type { Clock } from '../../runtime/clock.ts'

type TickerOptions = {
  readonly tickMs: number
  readonly clock: Clock
  /** Called when `tickCount` ticks have passed. */
  readonly onTicks: (tickCount: number) => void
  /** Returns how many ticks may pass before the next wake-up, which is 1 while work is in progress. */
  readonly allowedSleepTicks: () => number
}

/**
 * Counts the replica's ticks, and leaves out the time for which the process was paused (`safety.md`, rule
 * 13). A paused process receives no heartbeats, and must not conclude that its peers are dead. So a timer for
 * a single tick counts as one tick, however late it fires. A sleep of several ticks counts as planned, minus
 * the time by which it ends late.
 */
export class Ticker {
  readonly #options: TickerOptions
  #cancelTimer: (() => void) | undefined
  /** The planned length of the current sleep in ticks, and the time at which it began. */
  #plannedTicks = 0
  #sleepingSince = 0
  /** How many ticks of the current sleep were already counted by `takeElapsedTicks`. */
  #countedTicks = 0

  constructor(options: TickerOptions) {
    this.#options = options
  }

  start(): void {
    this.#sleep(1)
  }

  stop(): void {
    this.#cancelTimer?.()
    this.#cancelTimer = undefined
  }

  /**
   * Returns how many ticks of the current sleep have elapsed since the last call. The replica passes these
   * ticks to the Raft core before a new message, so that the core's time is current. The sleep's last tick is
   * never included, because the timer reports it.
   */
  takeElapsedTicks(): number {
    if (this.#plannedTicks <= 1) return 0
    const uncountedTicks = Math.min(this.#plannedTicks - 1, this.#elapsedTicks()) - this.#countedTicks
    if (uncountedTicks <= 0) return 0
    this.#countedTicks += uncountedTicks
    return uncountedTicks
  }

  /** Shortens the current sleep if new work has arrived. Call this after every input. */
  shortenSleep(): void {
    if (this.#plannedTicks <= 1 || this.#cancelTimer === undefined) return
    const sleepTicks = this.#options.allowedSleepTicks()
    const remainingTicks = this.#plannedTicks - this.#elapsedTicks()
    if (sleepTicks < remainingTicks) this.#sleep(sleepTicks)
  }

  #sleep(ticks: number): void {
    const { clock, tickMs } = this.#options
    this.#sleepingSince = clock.monotonic()
    this.#countedTicks = 0
    // Reuse the interval timer while consecutive sleeps have the same length.
    if (this.#cancelTimer !== undefined && ticks === this.#plannedTicks) return
    this.#cancelTimer?.()
    this.#plannedTicks = ticks
    this.#cancelTimer = clock.every(ticks * tickMs, () => this.#onTimer())
  }

  #onTimer(): void {
    const tickCount = Math.max(1, this.#elapsedTicks() - this.#countedTicks)
    this.#options.onTicks(tickCount)
    if (this.#cancelTimer !== undefined) this.#sleep(this.#options.allowedSleepTicks())
  }

  /** How many ticks of the current sleep have elapsed, minus the time by which the timer is late. */
  #elapsedTicks(): number {
    const { clock, tickMs } = this.#options
    const elapsedTicks = (clock.monotonic() - this.#sleepingSince) / tickMs
    const lateTicks = Math.max(0, elapsedTicks - this.#plannedTicks)
    // Allow 0.2 ticks of slack, because a timer may fire a fraction of a millisecond early.
    return Math.max(0, Math.floor(Math.min(elapsedTicks + 0.2, this.#plannedTicks) - Math.floor(lateTicks)))
  }
}
