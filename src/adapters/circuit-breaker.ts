// Lets caches and limiters fail fast while the cluster is unavailable, so that not every request waits for a timeout.
//
// Each caller has its own timer and promise, because the requests of a Cloudflare Worker cannot share them (`sdk/runtime.ts`).

import { isTransient, isTrivetError } from '../sdk/failures.ts'
import { type StalenessOptions, type Store, TrivetError } from '../sdk/index.ts'
import { hasIsolatedRequests } from '../sdk/runtime.ts'
import { maxStaleOf } from '../sdk/staleness.ts'

const probeIntervalMs = 1000
/** How long calls wait for a new probe. Without this wait, the first call after an outage would always fail. */
const probeWaitMs = 200
const pollMs = 5

/** The error of a call that was not sent. */
export class CircuitOpenError extends TrivetError {
  constructor(cause: TrivetError) {
    super('not-ready', `The call was not sent, because the cluster is unavailable: ${cause.message}`, {
      cause,
    })
  }
}

export class CircuitBreaker {
  readonly #probe: () => Promise<unknown>
  /** The error that opened the circuit; undefined while calls pass. */
  #failure: TrivetError | undefined
  #probedAt = Number.NEGATIVE_INFINITY
  /** Starts the calls that wait for a probe, oldest first. */
  readonly #waiting = new Set<() => void>()

  /** `probe` is a read that shows whether the cluster is back. */
  constructor(probe: () => Promise<unknown>) {
    this.#probe = probe
  }

  async run<Result>(call: () => Promise<Result>): Promise<Result> {
    try {
      return await (this.#failure === undefined ? call() : this.#afterProbe(call))
    } catch (error) {
      if (isOutage(error) && !(error instanceof CircuitOpenError)) this.#failure = error
      throw error
    }
  }

  async *iterate<Item>(items: AsyncIterable<Item>): AsyncGenerator<Item, void, undefined> {
    if (this.#failure !== undefined) await this.#afterProbe(async () => {})
    try {
      yield* items
    } catch (error) {
      if (isOutage(error)) this.#failure = error
      throw error
    }
  }

  /** Makes the call when a probe closes the circuit, and rejects if none does. */
  #afterProbe<Result>(call: () => Promise<Result>): Promise<Result> {
    if (performance.now() - this.#probedAt >= probeIntervalMs) void this.#sendProbe()
    const deadline = this.#probedAt + probeWaitMs
    return new Promise((resolve, reject) => {
      let timer: ReturnType<typeof setTimeout> | undefined
      const poll = (): void => {
        clearTimeout(timer)
        const failure = this.#failure
        if (failure !== undefined && performance.now() < deadline) {
          timer = setTimeout(poll, pollMs)
          return
        }
        this.#waiting.delete(poll)
        if (failure === undefined) resolve((async () => call())())
        else reject(new CircuitOpenError(failure))
      }
      if (!hasIsolatedRequests) this.#waiting.add(poll)
      poll()
    })
  }

  async #sendProbe(): Promise<void> {
    this.#probedAt = performance.now()
    try {
      await this.#probe()
    } catch (error) {
      // Any other error closes the circuit, so that calls report it themselves.
      if (isOutage(error)) return
    }
    this.#failure = undefined
    // At once and in order, because a later write must not pass one that waits here.
    for (const start of this.#waiting) start()
  }
}

/** A cluster that is full or busy still serves other calls. */
function isOutage(error: unknown): error is TrivetError {
  return (
    isTrivetError(error) && isTransient(error) && error.code !== 'storage-full' && error.code !== 'overloaded'
  )
}

/** The methods of a store that adapters use, behind one circuit breaker. `prefix` returns the prefix of the adapter's keys. */
export function failFast(
  store: Store,
  prefix: () => string,
  { maxStale }: StalenessOptions = {},
): FailFastStore {
  // Throws now instead of at every read.
  maxStaleOf({ maxStale })
  // The probe is linearizable, because only that shows that the cluster has a quorum.
  const breaker = new CircuitBreaker(() => store.exists(`${prefix()}probe`, { maxStale: 0 }))
  return {
    get: (key, options) => breaker.run(() => store.get(key, { maxStale, ...options })),
    getText: (key, options) => breaker.run(() => store.getText(key, { maxStale, ...options })),
    getEntry: (key, options) => breaker.run(() => store.getEntry(key, { maxStale, ...options })),
    getMany: (keys, options) => breaker.run(() => store.getMany(keys, { maxStale, ...options })),
    exists: (key, options) => breaker.run(() => store.exists(key, { maxStale, ...options })),
    existsMany: (keys, options) => breaker.run(() => store.existsMany(keys, { maxStale, ...options })),
    set: (...args) => breaker.run(() => store.set(...args)),
    setMany: (...args) => breaker.run(() => store.setMany(...args)),
    delete: (...args) => breaker.run(() => store.delete(...args)),
    deleteMany: (...args) => breaker.run(() => store.deleteMany(...args)),
    deleteRange: (...args) => breaker.run(() => store.deleteRange(...args)),
    incrementDetailed: (...args) => breaker.run(() => store.incrementDetailed(...args)),
    getKeys: (options) => breaker.iterate(store.getKeys({ maxStale, ...options })),
    entries: (options) => breaker.iterate(store.entries({ maxStale, ...options })),
  }
}

export type FailFastStore = Pick<
  Store,
  | `${'get' | 'exists' | 'set' | 'delete'}${'' | 'Many'}`
  | 'getText'
  | 'getEntry'
  | 'deleteRange'
  | 'incrementDetailed'
  | 'getKeys'
  | 'entries'
>
