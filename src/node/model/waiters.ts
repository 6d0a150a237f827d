// Promises for callers that wait with a deadline and an optional abort signal. One check per tick enforces
// all deadlines, so a waiter needs no timer of its own.

import type { Clock } from '../../runtime/clock.ts'
import type { WaitOptions } from '../node-api.ts'

/**
 * The abort callbacks of each signal. All requests of a connection share a signal, so one event listener
 * serves them all. A listener per request would cost twice as much as the rest of a waiter.
 */
const abortCallbacks = new WeakMap<AbortSignal, Set<() => void>>()

function addAbortCallback(signal: AbortSignal, onAbort: () => void): void {
  let callbacks = abortCallbacks.get(signal)
  if (callbacks === undefined) {
    const newCallbacks = new Set<() => void>()
    abortCallbacks.set(signal, newCallbacks)
    const runCallbacks = () => {
      for (const callback of newCallbacks) callback()
    }
    signal.addEventListener('abort', runCallbacks, { once: true })
    callbacks = newCallbacks
  }
  callbacks.add(onAbort)
}

/** One waiting caller. The first `resolve` or `reject` settles it, and later calls have no effect. */
export class Waiter<T> {
  readonly deadline: number
  readonly promise: Promise<T>
  readonly #resolve: (value: T) => void
  readonly #reject: (reason: unknown) => void
  readonly #signal: AbortSignal | undefined
  readonly #onAbort: (() => void) | undefined
  #isSettled = false

  /**
   * `onAbort` is called if the signal is aborted later. The waiter then rejects with the reason of the
   * signal. If the signal is already aborted, the waiter is settled from the start.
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
      if (this.#isSettled) return
      this.reject(signal.reason)
      onAbort()
    }
    if (signal.aborted) this.reject(signal.reason)
    else addAbortCallback(signal, this.#onAbort)
  }

  get isSettled(): boolean {
    return this.#isSettled
  }

  resolve(value: T): void {
    if (this.#markSettled()) this.#resolve(value)
  }

  reject(reason: unknown): void {
    if (this.#markSettled()) this.#reject(reason)
  }

  #markSettled(): boolean {
    if (this.#isSettled) return false
    this.#isSettled = true
    if (this.#signal !== undefined && this.#onAbort !== undefined)
      abortCallbacks.get(this.#signal)?.delete(this.#onAbort)
    return true
  }
}

/**
 * A lower bound of the earliest deadline among many waiters, so that a tick need not scan them all. When that
 * time is reached, the owner scans its waiters and computes the bound again. That is rare, because most
 * waiters settle long before their deadline.
 */
export class EarliestDeadline {
  #earliestAt = Number.POSITIVE_INFINITY

  add(deadline: number): void {
    if (deadline < this.#earliestAt) this.#earliestAt = deadline
  }

  /**
   * Whether a deadline may have passed. If so, the caller must scan its waiters, and call `add` for each
   * deadline that remains.
   */
  mayHavePassed(now: number): boolean {
    if (now < this.#earliestAt) return false
    this.#earliestAt = Number.POSITIVE_INFINITY
    return true
  }
}

/**
 * Settles like `work`, unless the signal aborts or the deadline passes first. In that case the work continues
 * without its caller.
 */
export function withDeadline<T>(
  work: Promise<T>,
  wait: WaitOptions,
  clock: Clock,
  timeoutError: () => Error,
): Promise<T> {
  const waiter = new Waiter<T>(wait, () => undefined)
  const cancelTimer = clock.after(Math.max(0, wait.deadline - clock.monotonic()), () =>
    waiter.reject(timeoutError()),
  )
  work.then(
    (result) => waiter.resolve(result),
    (error: unknown) => waiter.reject(error),
  )
  return waiter.promise.finally(cancelTimer)
}
