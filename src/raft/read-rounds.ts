// The leader's side of ReadIndex: one round of heartbeats confirms all waiting reads (thesis 6.4).

import type { MemberId, Position } from './types.ts'

export type PendingRead = {
  readonly requester: MemberId
  readonly id: number
  /**
   * True if `requester` sent the request in the leader's term. For this read only, the request then counts as
   * that member's heartbeat response.
   */
  readonly isRequesterInLeaderTerm?: boolean
}

export type ConfirmedRead = PendingRead & { readonly index: number }

/**
 * Whether a state that has applied the log up to `applied` may serve a read that was confirmed at `read`. The
 * read's index may never commit (rule 40). An entry of a later term then takes its place, because it follows
 * every entry that was committed when the read began.
 */
export function hasReached(applied: Position, read: Position): boolean {
  return applied.index >= read.index || applied.term > read.term
}

type WaitingRead = ConfirmedRead & { readonly round: number }

/**
 * Assigns reads to heartbeat rounds. A read always waits for a round that is sent after the read has arrived.
 * A follower's response to that round then proves that it still followed this leader after the read arrived.
 * A response confirms its own round and all earlier rounds (`safety.md`, rule 19).
 */
export class ReadRounds {
  #lastSentRound = 0
  #lastConfirmedRound = 0
  /** The unconfirmed reads, in the order of their rounds. */
  #waitingReads: WaitingRead[] = []
  /** The reads that arrived before this leader had committed an entry of its own term. */
  readonly #deferredReads: PendingRead[] = []

  /** The number of the last heartbeat round that was sent. */
  get lastSentRound(): number {
    return this.#lastSentRound
  }

  /** The number of the last heartbeat round that a quorum has answered. */
  get lastConfirmedRound(): number {
    return this.#lastConfirmedRound
  }

  get size(): number {
    return this.#waitingReads.length + this.#deferredReads.length
  }

  /**
   * Whether the leader should send a new heartbeat round now. That is so if reads are waiting, and even the
   * oldest of them arrived after the last round was sent. These reads do not wait for the responses to that
   * round, which cannot confirm them.
   */
  get isRoundDue(): boolean {
    return (this.#waitingReads[0]?.round ?? 0) > this.#lastSentRound
  }

  /** Defers a read until the leader has committed an entry of its own term. */
  defer(read: PendingRead): void {
    this.#deferredReads.push(read)
  }

  /**
   * Adds the deferred reads to the next round. Call this when the leader has committed an entry of its own
   * term.
   */
  releaseDeferredReads(commitIndex: number): void {
    for (const read of this.#deferredReads.splice(0)) this.addToNextRound(read, commitIndex)
  }

  addToNextRound(read: PendingRead, index: number): void {
    this.#waitingReads.push({ ...read, index, round: this.#lastSentRound + 1 })
  }

  /** Begins a round and returns its number. */
  beginRound(): number {
    return ++this.#lastSentRound
  }

  /**
   * Records that a quorum has answered `round` or a later round. Removes and returns the reads that are now
   * confirmed.
   */
  confirm(round: number): readonly ConfirmedRead[] {
    if (round <= this.#lastConfirmedRound) return []
    this.#lastConfirmedRound = round
    const firstUnconfirmed = this.#waitingReads.findIndex((read) => read.round > round)
    return this.#waitingReads.splice(
      0,
      firstUnconfirmed === -1 ? this.#waitingReads.length : firstUnconfirmed,
    )
  }

  /**
   * Removes and returns the reads that are confirmed ahead of their heartbeat round. A read can reach its
   * quorum earlier, because the member that requested it counts as one confirmation.
   */
  takeEarlyConfirmedReads(
    hasQuorum: (read: PendingRead, round: number) => boolean,
  ): readonly ConfirmedRead[] {
    const confirmed: ConfirmedRead[] = []
    const unconfirmed: WaitingRead[] = []
    for (const read of this.#waitingReads) (hasQuorum(read, read.round) ? confirmed : unconfirmed).push(read)
    this.#waitingReads = unconfirmed
    return confirmed
  }

  /** Removes and returns all waiting and deferred reads, when leadership ends. */
  drain(): readonly PendingRead[] {
    return [...this.#deferredReads.splice(0), ...this.#waitingReads.splice(0)]
  }
}
