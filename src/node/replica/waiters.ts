// Callers that wait, each with a deadline and perhaps a signal. One look at the clock in each tick serves all of them.

import type { SettledResult, WaitOptions } from '../node-api.ts'

/**
 * What to call when a signal is aborted. All requests of a connection share a signal, so one listener serves them all. One for each request
 * would cost twice as much as the rest of a waiter.
 */
const listening = new WeakMap<AbortSignal, Set<() => void>>()

function listen(signal: AbortSignal, onAbort: () => void): void {
  let all = listening.get(signal)
  if (all === undefined) {
    const added = new Set<() => void>()
    listening.set(signal, added)
    const abort = () => {
      for (const call of added) call()
    }
    signal.addEventListener('abort', abort, { once: true })
    all = added
  }
  all.add(onAbort)
}

/** One caller that waits. It is settled once. Later calls change nothing. */
export class Waiter<T> {
  readonly deadline: number
  readonly promise: Promise<T>
  readonly #resolve: (value: T) => void
  readonly #reject: (reason: unknown) => void
  readonly #signal: AbortSignal | undefined
  readonly #onAbort: (() => void) | undefined
  #settled = false

  /**
   * `onAbort` is called if the signal is aborted later. The waiter then rejects with the reason of the signal. If the signal is already
   * aborted, the waiter is settled from the start.
   */
  constructor(options: WaitOptions, onAbort: () => void) {
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    this.deadline = options.deadline
    this.promise = promise
    this.#resolve = resolve
    this.#reject = reject
    this.#signal = options.signal
    if (options.signal === undefined) {
      this.#onAbort = undefined
      return
    }
    const { signal } = options
    this.#onAbort = () => {
      if (this.#settled) return
      this.reject(signal.reason)
      onAbort()
    }
    if (signal.aborted) this.reject(signal.reason)
    else listen(signal, this.#onAbort)
  }

  get settled(): boolean {
    return this.#settled
  }

  resolve(value: T): void {
    if (this.#settle()) this.#resolve(value)
  }

  reject(reason: unknown): void {
    if (this.#settle()) this.#reject(reason)
  }

  #settle(): boolean {
    if (this.#settled) return false
    this.#settled = true
    if (this.#signal !== undefined && this.#onAbort !== undefined)
      listening.get(this.#signal)?.delete(this.#onAbort)
    return true
  }
}

/** A caller, or the part of a caller that waits for one of several things. */
export type Settling<T> = Pick<Waiter<T>, 'deadline' | 'settled' | 'resolve' | 'reject'>

/**
 * One caller that waits for several things. Resolves with all results, in order, when each is settled. If the signal is aborted first, it
 * rejects with its reason, and everything that is not settled yet counts as settled.
 */
export class SharedWaiter<T> {
  readonly #whole: Waiter<readonly SettledResult<T>[]>
  readonly #settled: SettledResult<T>[]
  #open: number

  constructor(count: number, options: WaitOptions, onAbort: () => void) {
    this.#whole = new Waiter(options, onAbort)
    this.#settled = new Array<SettledResult<T>>(count)
    this.#open = count
    if (count === 0) this.#whole.resolve([])
  }

  get promise(): Promise<readonly SettledResult<T>[]> {
    return this.#whole.promise
  }

  get settled(): boolean {
    return this.#whole.settled
  }

  /** The part of the caller that waits for the thing with this number. */
  share(at: number): Settling<T> {
    return new Share(this.#whole, (came) => {
      this.#settled[at] = came
      this.#open -= 1
      if (this.#open === 0) this.#whole.resolve(this.#settled)
    })
  }
}

class Share<T> implements Settling<T> {
  readonly #whole: Pick<Waiter<unknown>, 'deadline' | 'settled'>
  readonly #note: (came: SettledResult<T>) => void
  #own = false

  constructor(whole: Pick<Waiter<unknown>, 'deadline' | 'settled'>, note: (came: SettledResult<T>) => void) {
    this.#whole = whole
    this.#note = note
  }

  get deadline(): number {
    return this.#whole.deadline
  }

  get settled(): boolean {
    return this.#own || this.#whole.settled
  }

  resolve(value: T): void {
    this.#settle({ value })
  }

  reject(error: unknown): void {
    this.#settle({ error })
  }

  #settle(came: SettledResult<T>): void {
    if (this.settled) return
    this.#own = true
    this.#note(came)
  }
}

/**
 * Knows when the next deadline is due, without looking at every waiter. It keeps a lower bound, and makes it exact whenever that is
 * reached. Most waiters are settled long before.
 */
export class EarliestDeadline {
  #at = Number.POSITIVE_INFINITY

  note(deadline: number): void {
    if (deadline < this.#at) this.#at = deadline
  }

  /** Whether a deadline may have passed. Then go through the waiters, and call `note` for those that stay. */
  due(now: number): boolean {
    if (now < this.#at) return false
    this.#at = Number.POSITIVE_INFINITY
    return true
  }
}
