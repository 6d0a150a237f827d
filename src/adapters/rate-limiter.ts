// An adapter for rate-limiter-flexible. The limiters of all processes count in the cluster, and each point is
// counted exactly once.

import {
  type IRateLimiterStoreOptions,
  RateLimiterRes,
  type RateLimiterStoreAbstract,
} from 'rate-limiter-flexible'
// @ts-expect-error: the package ships this module without type declarations next to it.
import UntypedStoreAbstract from 'rate-limiter-flexible/lib/RateLimiterStoreAbstract.js'
import type { Store } from '../sdk/index.ts'
import { type FailFastStore, withCircuitBreaker } from './circuit-breaker.ts'
import { expiringIn } from './values.ts'

export type RateLimiterTrivetOptions = Omit<IRateLimiterStoreOptions, 'storeClient'> & {
  readonly storeClient: Store
}

/** The points that a key has consumed, and when they expire. */
type PointCount = { readonly points: number; readonly expires?: Date | undefined }

const StoreAbstract: typeof RateLimiterStoreAbstract = UntypedStoreAbstract

/**
 * A limiter for rate-limiter-flexible. The methods with an underscore are those that the package calls.
 *
 * ```ts
 * const limiter = new RateLimiterTrivet({ storeClient: client.store('limits'), points: 5, duration: 1 })
 * await limiter.consume(ip)
 * ```
 */
export class RateLimiterTrivet extends StoreAbstract {
  readonly #store: FailFastStore

  constructor({ storeClient, ...options }: RateLimiterTrivetOptions) {
    super({ ...options, storeClient })
    if (storeClient === undefined) {
      throw new TypeError('storeClient must be a Trivet store, such as client.store("limits")')
    }
    this.#store = withCircuitBreaker(storeClient, () => this.getKey(''))
  }

  /**
   * Adds points to a key, and keeps its expiry. With `isForced`, it overwrites the points and starts a new
   * TTL. If `milliseconds` is 0, a new key does not expire.
   */
  async _upsert(key: string, points: number, milliseconds: number, isForced = false): Promise<PointCount> {
    const expiry = milliseconds <= 0 ? { ttl: 'none' } : expiringIn(milliseconds)
    if (isForced) {
      await this.#store.set(key, String(points), expiry)
      return { points }
    }
    const { value, expires } = await this.#store.incrementDetailed(key, points, expiry)
    return { points: Number(value), expires }
  }

  async _get(key: string): Promise<PointCount | null> {
    const entry = await this.#store.getEntry(key)
    if (entry === undefined) return null
    return { points: Number(new TextDecoder().decode(entry.value)), expires: entry.expires }
  }

  async _delete(key: string): Promise<boolean> {
    return (await this.#store.delete(key)).deleted
  }

  _getRateLimiterRes(_key: string, consumedPoints: number, { points, expires }: PointCount): RateLimiterRes {
    const msBeforeNext = expires === undefined ? -1 : Math.max(expires.getTime() - Date.now(), 0)
    return new RateLimiterRes(
      Math.max(this.points - points, 0),
      msBeforeNext,
      points,
      points === consumedPoints,
    )
  }
}
