// Tracks an upper bound on the staleness of this node's state, for reads with `maxStale` (`safety.md`, rule
// 36).

import { hasReached } from '../../raft/read-rounds.ts'
import type { Position } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'

/**
 * A ReadIndex request: its id, the time of sending by the monotonic and the wall clock, and the position in
 * its response.
 */
type ReadIndexRequestRecord = {
  readonly id: number
  readonly sentAt: number
  readonly sentAtWallTime: number
  position: Position | undefined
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
   * The requests whose position is not reached yet, oldest first. A request has no position until its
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
      position: undefined,
    })
    if (this.#pendingRequests.length > maxPendingRequests) this.#pendingRequests.shift()
  }

  recordResponse(id: number, position: Position): void {
    const request = this.#pendingRequests.find((pending) => pending.id === id)
    if (request !== undefined) request.position ??= position
  }

  recordApplied(applied: Position): void {
    if (this.#pendingRequests.length === 0) return
    const newestServed = this.#pendingRequests.findLastIndex((request) => isServed(request, applied))
    const request = this.#pendingRequests.splice(0, newestServed + 1).pop()
    if (request === undefined) return
    this.#lastCompletedRequest = request
    this.#latencyMs = this.#clock.monotonic() - request.sentAt
  }

  /** Whether a state at `applied` contains every write that was acknowledged more than `maxMs` ago. */
  isStalenessWithin(maxMs: number, applied: Position): boolean {
    const request = this.#lastCompletedRequest
    // Check the index again, because a state that was reopened after a failure may have applied less than
    // before.
    if (request === undefined || !isServed(request, applied)) return false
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

function isServed({ position }: ReadIndexRequestRecord, applied: Position): boolean {
  return position !== undefined && hasReached(applied, position)
}
