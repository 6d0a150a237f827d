// Remembers at which endpoints one call has failed, and when it may ask each of them again. All times are
// values of `performance.now()`.

import type { RetryDecision } from './retry-rules.ts'

const minBackoffMs = 25
const maxBackoffMs = 1000

export type EndpointFailure = Pick<
  Extract<RetryDecision, { type: 'retry' }>,
  'pauseMs' | 'isClusterWide' | 'isPermanentAtEndpoint'
>

export type EndpointChoice = { readonly endpoint: string; readonly at: number }

export class Backoff {
  readonly #failures = new Map<
    string,
    { readonly count: number; readonly retryAt: number; readonly isPermanent: boolean }
  >()
  #allPausedUntil = 0

  get hasFailures(): boolean {
    return this.#failures.size > 0
  }

  /** `jitter` is a random number from 0 to 1. */
  recordFailure(
    endpoint: string,
    failure: EndpointFailure,
    { now, jitter }: { readonly now: number; readonly jitter: number },
  ): void {
    const count = this.#failureCountAt(endpoint)
    const retryAt =
      now + failure.pauseMs + Math.min(maxBackoffMs, minBackoffMs * 2 ** count) * (0.5 + jitter / 2)
    this.#failures.set(endpoint, {
      count: count + 1,
      retryAt,
      isPermanent: failure.isPermanentAtEndpoint === true,
    })
    if (failure.isClusterWide) this.#allPausedUntil = retryAt
  }

  /** Whether each endpoint will keep failing until somebody changes its setup. */
  arePermanentlyFailing(endpoints: readonly string[]): boolean {
    return endpoints.every((endpoint) => this.#failures.get(endpoint)?.isPermanent === true)
  }

  /**
   * Sorts the endpoints by the end of their backoff. Ties go to the endpoint with fewer failures, and then keep their order.
   */
  soonestFirst(endpoints: readonly string[], now: number): EndpointChoice[] {
    return endpoints
      .map((endpoint) => ({
        endpoint,
        at: Math.max(now, this.#allPausedUntil, this.#failures.get(endpoint)?.retryAt ?? 0),
      }))
      .sort(
        (one, other) =>
          one.at - other.at || this.#failureCountAt(one.endpoint) - this.#failureCountAt(other.endpoint),
      )
  }

  #failureCountAt(endpoint: string): number {
    return this.#failures.get(endpoint)?.count ?? 0
  }
}
