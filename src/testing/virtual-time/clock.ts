// Replaces the global clocks and timers of the process with virtual ones.
//
// The virtual timers use the simulator's own event queue. A fake-timer library would add a second queue, and
// would count only whole milliseconds.

import { AsyncResource } from 'node:async_hooks'
import timers from 'node:timers'
import timerPromises from 'node:timers/promises'
import type { World } from '../simulator/world.ts'
import type { Overrides } from './overrides.ts'

type Callback = (...args: unknown[]) => void
type TimerKind = 'Timeout' | 'Interval' | 'Immediate'
type WaitOptions = { readonly signal?: AbortSignal }

/**
 * The virtual delay of `setImmediate`, in milliseconds. It is above zero, so that time advances in a loop
 * around `setImmediate`.
 */
const immediateMs = 0.1
/**
 * Virtual time stands still while code runs, so a loop that waits for the clock would never end. After this
 * many clock reads at the same virtual time, the next read throws.
 */
const maxReadsPerInstant = 5_000_000

export class VirtualClock {
  readonly #world: World
  readonly #pendingTimers = new Map<number, VirtualTimer>()
  /** The ids of virtual timers start far above those of real timers, so that they never collide. */
  #lastId = 2 ** 40
  #clockReads = { at: 0, count: 0 }

  constructor(world: World) {
    this.#world = world
  }

  get hasPendingImmediates(): boolean {
    return [...this.#pendingTimers.values()].some(({ kind }) => kind === 'Immediate')
  }

  install(overrides: Overrides): void {
    this.#installClocks(overrides)
    for (const owner of [globalThis, timers]) {
      for (const kind of ['Timeout', 'Interval', 'Immediate'] as const) {
        overrides.replace(owner, `set${kind}`, (callback: Callback, ...args: unknown[]) =>
          this.start(kind, kind === 'Immediate' ? 0 : Number(args.shift()), callback, args),
        )
        const clearRealTimer = owner[`clear${kind}`] as Callback
        overrides.replace(owner, `clear${kind}`, (handle: unknown) => {
          const timer = typeof handle === 'object' ? handle : this.#pendingTimers.get(Number(handle))
          if (timer instanceof VirtualTimer) timer.close()
          else clearRealTimer(handle)
        })
      }
    }
    const sleep = this.#wait.bind(this, 'Timeout')
    const waitForImmediate = this.#wait.bind(this, 'Immediate', 0)
    overrides.replace(timerPromises, 'setTimeout', sleep)
    overrides.replace(timerPromises, 'setImmediate', waitForImmediate)
    overrides.replace(timerPromises, 'setInterval', this.#intervalTicks.bind(this))
    overrides.replace(timerPromises.scheduler, 'wait', (ms: number, options?: WaitOptions) =>
      sleep(ms, undefined, options),
    )
    overrides.replace(timerPromises.scheduler, 'yield', waitForImmediate)
    overrides.replace(AbortSignal, 'timeout', (ms: number) => {
      const controller = new AbortController()
      this.start('Timeout', ms, () =>
        controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError')),
      )
      return controller.signal
    })
  }

  start(kind: TimerKind, ms: number, callback: Callback, args: readonly unknown[] = []): VirtualTimer {
    if (typeof callback !== 'function')
      throw new TypeError('The "callback" argument must be of type function')
    // As in Node, a delay that is out of range is 1 ms.
    const delayMs = kind === 'Immediate' ? immediateMs : ms >= 1 && ms < 2 ** 31 ? ms : 1
    return new VirtualTimer({
      world: this.#world,
      pendingTimers: this.#pendingTimers,
      id: ++this.#lastId,
      kind,
      delayMs,
      callback,
      args,
    }).refresh()
  }

  #installClocks(overrides: Overrides): void {
    const nowNs = () => BigInt(Math.round(this.#readClock().now * 1e6))
    overrides.replace(performance, 'now', () => this.#readClock().now)
    overrides.set(performance, 'timeOrigin', this.#world.wallClock)
    overrides.replace(process, 'uptime', () => this.#readClock().now / 1000)
    overrides.replace(process.hrtime, 'bigint', nowNs)
    overrides.replace(process, 'hrtime', ([seconds, nanos]: [number, number] = [0, 0]) => {
      const elapsedNs = nowNs() - BigInt(seconds) * 1_000_000_000n - BigInt(nanos)
      return [Number(elapsedNs / 1_000_000_000n), Number(elapsedNs % 1_000_000_000n)]
    })
    overrides.replace(Date, 'now', () => this.#readClock().wallClock)
    const VirtualDate = new Proxy(Date, {
      construct: (Real, args, target) =>
        Reflect.construct(Real, args.length === 0 ? [Real.now()] : args, target),
      apply: (Real) => new Real(Real.now()).toString(),
    })
    overrides.set(Date.prototype, 'constructor', VirtualDate)
    overrides.set(globalThis, 'Date', VirtualDate)
  }

  #readClock(): World {
    const { now } = this.#world
    if (this.#clockReads.at !== now) this.#clockReads = { at: now, count: 0 }
    if (++this.#clockReads.count % maxReadsPerInstant === 0)
      throw new Error(
        'A loop that waits for the clock must await a timer, because virtual time stands still while code runs',
      )
    return this.#world
  }

  #wait(kind: TimerKind, ms: number, value?: unknown, { signal }: WaitOptions = {}): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const abort = () => {
        timer.close()
        reject(
          Object.assign(new Error('The operation was aborted', { cause: signal?.reason }), {
            name: 'AbortError',
            code: 'ABORT_ERR',
          }),
        )
      }
      const timer = this.start(kind, ms, () => {
        signal?.removeEventListener('abort', abort)
        resolve(value)
      })
      if (signal?.aborted === true) abort()
      else signal?.addEventListener('abort', abort, { once: true })
    })
  }

  async *#intervalTicks(ms: number, value?: unknown, options?: WaitOptions): AsyncGenerator<unknown> {
    for (let lastTickTime = this.#world.now; ;) {
      await this.#wait('Timeout', lastTickTime + ms - this.#world.now, undefined, options)
      lastTickTime = this.#world.now
      yield value
    }
  }
}

type TimerOptions = {
  readonly world: World
  readonly pendingTimers: Map<number, VirtualTimer>
  readonly id: number
  readonly kind: TimerKind
  readonly delayMs: number
  readonly callback: Callback
  readonly args: readonly unknown[]
}

/**
 * A virtual replacement for Node's `Timeout` and `Immediate`. It is an `AsyncResource`, so that its callback
 * keeps the context of `AsyncLocalStorage`.
 */
class VirtualTimer extends AsyncResource {
  readonly kind: TimerKind
  /**
   * Node's `clearImmediate` ignores a timer that has this field. Code may pass this timer to the real
   * `clearImmediate` after the simulation, and Node would otherwise miscount its pending immediates.
   */
  readonly _destroyed = true
  /** Undefined once the timer is cleared. */
  #options: TimerOptions | undefined
  readonly #id: number
  #scheduleCount = 0
  #hasRef = true

  constructor(options: TimerOptions) {
    super('VirtualTimer', { requireManualDestroy: true })
    this.kind = options.kind
    this.#id = options.id
    this.#options = options
  }

  refresh(): this {
    const scheduleCount = ++this.#scheduleCount
    this.#options?.pendingTimers.set(this.#id, this)
    this.#options?.world.after(this.#options.delayMs, () => {
      if (scheduleCount !== this.#scheduleCount || this.#options === undefined) return
      const { pendingTimers, callback, args } = this.#options
      if (this.kind === 'Interval') this.refresh()
      else pendingTimers.delete(this.#id)
      this.runInAsyncScope(callback, this, ...args)
    })
    return this
  }

  close(): this {
    this.#options?.pendingTimers.delete(this.#id)
    this.#options = undefined
    return this
  }

  ref(): this {
    this.#hasRef = true
    return this
  }

  unref(): this {
    this.#hasRef = false
    return this
  }

  hasRef(): boolean {
    return this.#hasRef
  }

  [Symbol.toPrimitive](): number {
    return this.#id
  }

  [Symbol.dispose](): void {
    this.close()
  }
}
