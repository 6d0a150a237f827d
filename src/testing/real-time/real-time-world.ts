// A `World`, the simulator's event queue and clock, that runs its events in real time. Its clock is the real
// clock plus the jumps that the test has requested. Use it only on the thread of `worker.ts`, because it
// replaces that thread's global clocks.

import { AsyncLocalStorage } from 'node:async_hooks'
import { World } from '../simulator/world.ts'

const originalPerformanceNow = performance.now.bind(performance)
const realNow = () => originalPerformanceNow() + headStartMs
const realDateNow = Date.now
const currentWorld = new AsyncLocalStorage<RealTimeWorld>()

/**
 * A new world's clock starts this many milliseconds in the past. Until the clock reaches the present, the
 * world skips the waits between events. That speeds up the cluster's bootstrap, which is mostly waiting.
 */
const headStartMs = 1000

export class RealTimeWorld extends World {
  #skippedMs = -headStartMs
  #cachedNow: number | undefined
  #nextWakeUp: { readonly at: number; readonly timer: Disposable } | undefined
  #isStopped = false

  /**
   * Replaces `performance.now` and `Date.now` on this thread, because the REST and Redis servers read these
   * clocks directly. The replacements add the clock jumps of the test cluster whose code calls them.
   */
  static replaceClocks(): void {
    const skippedMs = () => {
      const world = currentWorld.getStore()
      return world === undefined ? 0 : world.#skippedMs
    }
    performance.now = () => realNow() + skippedMs()
    Date.now = () => realDateNow() + skippedMs()
  }

  /**
   * The current time. It stays constant during synchronous code, so that messages that are due at the same
   * time keep their order.
   */
  override get now(): number {
    if (this.#cachedNow === undefined) {
      this.#cachedNow = realNow()
      queueMicrotask(() => {
        this.#cachedNow = undefined
      })
    }
    return this.#cachedNow + this.#skippedMs
  }

  override get wallClock(): number {
    return realDateNow() + this.#skippedMs
  }

  override after(milliseconds: number, run: () => void): void {
    super.after(milliseconds, run)
    this.#scheduleWakeUp()
  }

  override skip(milliseconds: number): void {
    this.#skippedMs += milliseconds
    this.#cancelWakeUp()
    this.#scheduleWakeUp()
  }

  /** Calls `run` with the clocks of this world. Asynchronous work that `run` starts sees the same clocks. */
  runWithOwnClocks<T>(run: () => T): T {
    return currentWorld.run(this, run)
  }

  async reachPresent(): Promise<void> {
    while (this.#skippedMs < 0) await this.sleep(-this.#skippedMs)
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelWakeUp()
  }

  #cancelWakeUp(): void {
    this.#nextWakeUp?.timer[Symbol.dispose]()
    this.#nextWakeUp = undefined
  }

  #scheduleWakeUp(): void {
    const nextEventTime = this.queue.nextTime
    if (
      this.#isStopped ||
      nextEventTime === undefined ||
      (this.#nextWakeUp !== undefined && this.#nextWakeUp.at <= nextEventTime)
    )
      return
    this.#cancelWakeUp()
    const waitMs = Math.min(nextEventTime - this.now, 60_000)
    this.#nextWakeUp = {
      at: nextEventTime,
      timer:
        waitMs <= 0 || this.#skippedMs < 0
          ? setImmediate(this.#runNextEvent)
          : setTimeout(this.#runNextEvent, Math.ceil(waitMs)),
    }
  }

  /**
   * Runs one event per callback of the event loop, so that promises continue between events, as they do in
   * virtual time.
   */
  readonly #runNextEvent = (): void => {
    this.#nextWakeUp = undefined
    if (this.#skippedMs < 0) {
      const waitMs = Math.ceil((this.queue.nextTime ?? 0) - this.now)
      this.#skippedMs = Math.min(0, this.#skippedMs + Math.max(0, waitMs))
    }
    const event = this.queue.pop(this.now)
    this.#scheduleWakeUp()
    if (event !== undefined) this.runWithOwnClocks(event.run)
  }
}
