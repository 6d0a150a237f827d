// Tracks an upper bound on the staleness of this node's state, for reads with `maxStale` (`safety.md`, rule
// 36).

import type { Clock } from '../../runtime/clock.ts'

/**
 * A ReadIndex request: its id, the time of sending by the monotonic and the wall clock, and the index in its
 * response.
 */
type ReadIndexRequestRecord = {
  readonly id: number
  readonly sentAt: number
  readonly sentAtWallTime: number
  index: number
}

/**
 * At most this many unfinished ReadIndex requests are tracked. Dropping the oldest request is safe, because
 * the state then only seems staler than it is.
 */
const maxPendingRequests = 64

/**
 * At most this many background ReadIndex requests are sent within one `maxStale` period, however slowly the
 * leader responds.
 */
const maxRequestsPerMaxStalePeriod = 10

/**
 * Tracks how stale this node's state can be. Once the node has applied the index in a ReadIndex response, its
 * state contains every write that was acknowledged before the request was sent. So staleness counts from the
 * time of sending. The time of the response proves nothing, because the network or a paused process may have
 * delayed it.
 */
export class FreshnessTracker {
  readonly #clock: Clock
  /**
   * The requests whose index is not applied yet, oldest first. A request's index is infinite until its
   * response arrives.
   */
  readonly #pendingRequests: ReadIndexRequestRecord[] = []
  /**
   * The newest ReadIndex request whose index this node has applied. `#latencyMs` is the time between sending
   * that request and applying its index.
   */
  #lastCompletedRequest: ReadIndexRequestRecord | undefined
  #latencyMs = 0
  #lastSentAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  recordRequestSent(id: number): void {
    const clock = this.#clock
    this.#lastSentAt = clock.monotonic()
    this.#pendingRequests.push({
      id,
      sentAt: this.#lastSentAt,
      sentAtWallTime: clock.wall(),
      index: Number.POSITIVE_INFINITY,
    })
    if (this.#pendingRequests.length > maxPendingRequests) this.#pendingRequests.shift()
  }

  recordResponse(id: number, index: number): void {
    const request = this.#pendingRequests.find((pending) => pending.id === id)
    if (request !== undefined) request.index = Math.min(request.index, index)
  }

  recordApplied(appliedIndex: number): void {
    const newestAppliedPosition = this.#pendingRequests.findLastIndex(({ index }) => index <= appliedIndex)
    const request = this.#pendingRequests.splice(0, newestAppliedPosition + 1).pop()
    if (request === undefined) return
    this.#lastCompletedRequest = request
    this.#latencyMs = this.#clock.monotonic() - request.sentAt
  }

  /** Whether a state at `appliedIndex` contains every write that was acknowledged more than `maxMs` ago. */
  isStalenessWithin(maxMs: number, appliedIndex: number): boolean {
    const request = this.#lastCompletedRequest
    // Check the index again, because a state that was reopened after a failure may have applied less than
    // before.
    if (request === undefined || appliedIndex < request.index) return false
    const clock = this.#clock
    return Math.max(clock.monotonic() - request.sentAt, clock.wall() - request.sentAtWallTime) < maxMs
  }

  /**
   * Whether to send a ReadIndex request now, so that it completes before the state's staleness exceeds
   * `maxMs`.
   */
  needsRefresh(maxMs: number): boolean {
    const intervalMs = Math.max((maxMs - this.#latencyMs) / 2, maxMs / maxRequestsPerMaxStalePeriod)
    return this.#clock.monotonic() - this.#lastSentAt >= intervalMs
  }
}
