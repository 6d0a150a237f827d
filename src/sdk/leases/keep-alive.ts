// Keeps renewing a lease or the key of a lock. If the renewals fail, it aborts a signal to warn the owner.
// The signal aborts before the cluster can have expired the lease or key.

import { type ErrorCode, TrivetError } from '../../protocol/errors.ts'
import type { LeaseBackend, RenewalOptions } from '../model/backend.ts'
import { isMissingJwt, isProgrammingError, isTransient } from '../support/failures.ts'
import { sleep } from '../support/sleep.ts'

/**
 * After a renewal, the client assumes that the lease or key exists for only this fraction of the TTL. The
 * rest is a safety margin, because a time daemon may run the leader's clock almost a tenth fast while it corrects
 * that clock (`safety.md`, rule 23).
 */
const assumedValidTtlFraction = 0.8
const renewalsPerTtl = 3
/** The pause after a failed renewal, as a fraction of the TTL. */
const retryPauseTtlFraction = 1 / 30
/**
 * If a renewal has no response after this fraction of the TTL, it is also sent on another connection. The
 * fraction is small enough to try four nodes before the lease counts as lost.
 */
const hedgeDelayTtlFraction = 1 / 8
const maxHedgeDelayMs = 2000
/** The longest delay of `setTimeout`. A timer with a longer delay fires at once. */
const maxTimerMs = 2 ** 31 - 1

/** How long a renewal waits for a response before it is also sent on another connection. */
export function hedgeDelayMsOf(ttlMs: number): number {
  return Math.min(ttlMs * hedgeDelayTtlFraction, maxHedgeDelayMs)
}

type KeepAliveOptions = {
  /** Names the lease or lock in the signal's reason, such as `The lock "jobs"`. */
  readonly leaseOrLockDescription: string
  readonly ttlMs: number
  /** The value of `performance.now()` just before the request that created the lease or key. */
  readonly createRequestSentAt: number
  /** Sends one renewal. If the renewal fails with a permanent error, the owner's signal aborts. */
  readonly renew: (options: RenewalOptions) => Promise<unknown>
  readonly keepRoomForRenewals?: LeaseBackend['keepRoomForRenewals']
}

export class KeepAlive {
  readonly #options: KeepAliveOptions
  readonly #ttlMs: number
  readonly #lossAborter = new AbortController()
  /** Aborts when the renewals end, for any reason. */
  readonly #renewalAborter = new AbortController()
  /**
   * Until this value of `performance.now()`, the lease or key cannot have expired, even if no further renewal
   * succeeds.
   */
  #assumedValidUntil = 0
  #timer: ReturnType<typeof setTimeout> | undefined
  /** Why the last renewal failed. */
  #lastError: unknown

  constructor(options: KeepAliveOptions) {
    this.#options = options
    this.#ttlMs = Math.min(options.ttlMs, maxTimerMs)
    options.keepRoomForRenewals?.(this.#ttlMs, this.#renewalAborter.signal)
    this.#recordRenewal(options.createRequestSentAt)
    void this.#renewUntilStopped(options.createRequestSentAt)
  }

  /** Aborts as soon as the lease or key may have expired. */
  get signal(): AbortSignal {
    // Checks for the expiry here, and does not rely on the timer alone. After a pause of the process, the
    // owner may read the signal before the overdue timer has fired.
    if (!this.#renewalAborter.signal.aborted && performance.now() >= this.#assumedValidUntil)
      this.#abortAsExpired()
    return this.#lossAborter.signal
  }

  /** Ends the renewals, without telling the owner that the lease or key is lost. */
  stop(): void {
    clearTimeout(this.#timer)
    this.#renewalAborter.abort()
  }

  /**
   * Ends the renewals, and aborts `signal` to tell the owner that the lease or key is lost. Does nothing if
   * the renewals have already ended.
   */
  abort(code: ErrorCode, reasonText: string, cause?: unknown): void {
    if (this.#renewalAborter.signal.aborted) return
    this.stop()
    this.#lossAborter.abort(
      new TrivetError(code, `${this.#options.leaseOrLockDescription} is lost: ${reasonText}`, { cause }),
    )
  }

  async #renewUntilStopped(sentAt: number): Promise<void> {
    const ttlMs = this.#ttlMs
    const { signal } = this.#renewalAborter
    let nextRenewalAt = sentAt + ttlMs / renewalsPerTtl
    while (!signal.aborted) {
      try {
        await sleep(nextRenewalAt - performance.now(), signal)
        const startedAt = performance.now()
        await this.#options.renew({ signal, hedgeMs: hedgeDelayMsOf(ttlMs) })
        this.#recordRenewal(startedAt)
        nextRenewalAt = startedAt + ttlMs / renewalsPerTtl
      } catch (error) {
        if (signal.aborted) return
        this.#recordFailure(error)
        // Retries soon, instead of after the usual interval. A renewal with an unknown outcome counts as
        // failed too, because the owner must not rely on it.
        nextRenewalAt = performance.now() + ttlMs * retryPauseTtlFraction
      }
    }
  }

  #recordRenewal(sentAt: number): void {
    if (this.#renewalAborter.signal.aborted) return
    this.#lastError = undefined
    this.#assumedValidUntil = sentAt + this.#ttlMs * assumedValidTtlFraction
    clearTimeout(this.#timer)
    // The delay is rounded down, so that the timer never fires after the lease may have expired. The delay is
    // 0 if that time has already passed.
    const remainingMs = Math.max(0, Math.floor(this.#assumedValidUntil - performance.now()))
    this.#timer = setTimeout(() => this.#abortAsExpired(), remainingMs)
  }

  #recordFailure(error: unknown): void {
    this.#lastError = error
    if (isProgrammingError(error)) this.abort('internal', String(error), error)
    if (error instanceof TrivetError && !isTransient(error) && !isMissingJwt(error))
      this.abort(error.code, error.message, error)
  }

  #abortAsExpired(): void {
    const cause = this.#lastError
    const causeText = cause instanceof Error ? ` (${cause.message})` : ''
    const assumedValidMs = Math.round(this.#ttlMs * assumedValidTtlFraction)
    this.abort('deadline-exceeded', `it could not be renewed within ${assumedValidMs} ms${causeText}`, cause)
  }
}
