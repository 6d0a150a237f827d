// The barrier for linearizable reads on any node. One ReadIndex request serves all waiting reads, which then
// wait until this node has applied the returned index.

import { TrivetError } from '../../protocol/errors.ts'
import { hasReached } from '../../raft/read-rounds.ts'
import type { Position } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import type { BarrierOptions } from '../node-api.ts'
import { FreshnessTracker } from './freshness.ts'

export type ReadBarrierOptions = {
  readonly clock: Clock
  /**
   * A random number below 2^32, which differs for each start of the process. The ids of ReadIndex requests
   * derive from it.
   */
  readonly nonce: number
  readonly maxWaiting: number
  /** How long to wait for a ReadIndex response before sending a new request, in milliseconds. */
  readonly retryAfterMs: number
  /**
   * Called with the number of reads that have passed the barrier, and with the time that the oldest of them
   * has waited, in milliseconds.
   */
  readonly onConfirmed?: ((reads: number, waitedMs: number) => void) | undefined
}

/**
 * Each process multiplies a random number by this constant to get its first request id, which is below 2^52.
 * If a process reused the ids of its predecessor, a late response to an old request could let a read see a
 * stale state.
 */
const requestIdsPerProcess = 2 ** 20

/**
 * The barrier still accepts late responses to this many timed-out ReadIndex requests. If responses took even
 * longer, the cluster could not keep a leader anyway.
 */
const maxAbandonedRounds = 32

/** A group of `readCount` reads that wait as one caller. */
class WaitingReads extends Waiter<void> {
  readonly readCount: number

  constructor(options: BarrierOptions, onAbort: (count: number) => void) {
    const { reads = 1 } = options
    super(options, () => onAbort(reads))
    this.readCount = reads
  }
}

type ReadIndexRound = {
  readonly id: number
  readonly waiters: readonly WaitingReads[]
  /** The monotonic time at which the oldest of these reads arrived. */
  readonly oldestReadAt: number
  readonly sentAt: number
}

type ConfirmedRound = Pick<ReadIndexRound, 'waiters' | 'oldestReadAt'> & { readonly position: Position }

/**
 * A read may use only a ReadIndex request that was sent after the read arrived (`safety.md`, rule 19). So
 * reads are gathered while one request (a round) is in flight, and the next request serves all of them.
 */
export class ReadBarrier {
  readonly #options: ReadBarrierOptions
  #readsForNextRound: WaitingReads[] = []
  /** The monotonic time at which the oldest gathered read arrived. */
  #oldestReadForNextRoundAt = 0
  /**
   * The ReadIndex request in flight with the reads that it serves (a round). Undefined if there is none, or
   * if it has timed out.
   */
  #currentRound: ReadIndexRound | undefined
  /**
   * The ReadIndex requests that were given up, oldest first. Their reads have moved to a later request, but a
   * late response still confirms them.
   */
  #abandonedRounds: ReadIndexRound[] = []
  /** The confirmed reads that wait until their index is applied. */
  #confirmedRounds: ConfirmedRound[] = []
  #waitingCount = 0
  #lastRequestId: number
  /**
   * True if the leader could not confirm the last ReadIndex request. To avoid a busy loop, no new request is
   * sent before the next tick, leader change or reconnect.
   */
  #isRetryDeferred = false
  readonly #deadlines = new EarliestDeadline()
  readonly #freshness: FreshnessTracker
  /**
   * True if a `maxStale` read wants a background ReadIndex request, to keep the state fresh. Only reads set
   * this, so an idle node sends nothing.
   */
  #isBackgroundRequestDue = false

  constructor(options: ReadBarrierOptions) {
    this.#options = options
    this.#freshness = new FreshnessTracker(options.clock)
    this.#lastRequestId = options.nonce * requestIdsPerProcess
  }

  get waitingCount(): number {
    return this.#waitingCount
  }

  /** Whether the owner should call `startRound` and send a ReadIndex request. */
  get isRequestDue(): boolean {
    return this.#isBackgroundRequestDue || this.#isRoundDue
  }

  get #isRoundDue(): boolean {
    return this.#currentRound === undefined && this.#readsForNextRound.length > 0 && !this.#isRetryDeferred
  }

  /**
   * Whether `state` is fresh enough to serve these `maxStale` reads without waiting. A background refresh may
   * be due afterwards (`isRequestDue`).
   */
  tryServeWithinStaleness(
    { staleness, reads = 1, signal }: BarrierOptions,
    state:
      | { readonly lastApplied: number; readonly lastAppliedTerm: number; readonly revision: number }
      | undefined,
  ): boolean {
    if (staleness === undefined || state === undefined || signal?.aborted === true) return false
    const hasAppliedWhatClientSaw =
      state.lastApplied >= staleness.seenIndex && state.revision >= staleness.seenRevision
    const applied = { index: state.lastApplied, term: state.lastAppliedTerm }
    if (!hasAppliedWhatClientSaw || !this.#freshness.isStalenessWithin(staleness.maxMs, applied)) return false
    this.#isBackgroundRequestDue ||= this.#freshness.needsRefresh(staleness.maxMs)
    this.#options.onConfirmed?.(reads, 0)
    return true
  }

  add(options: BarrierOptions): Promise<void> {
    const { maxWaiting } = this.#options
    if (this.#waitingCount >= maxWaiting) {
      return Promise.reject(
        new TrivetError('overloaded', `${maxWaiting} reads are waiting already`, {
          field: 'waiting reads',
          limit: maxWaiting,
          actual: this.#waitingCount + 1,
        }),
      )
    }
    const waiter = new WaitingReads(options, (count) => {
      this.#waitingCount -= count
    })
    if (waiter.isSettled) return waiter.promise
    this.#waitingCount += waiter.readCount
    this.#deadlines.add(waiter.deadline)
    if (this.#readsForNextRound.length === 0) this.#oldestReadForNextRoundAt = this.#options.clock.monotonic()
    this.#readsForNextRound.push(waiter)
    return waiter.promise
  }

  /**
   * Returns the id for the next ReadIndex request, which the caller must send. The request normally serves
   * all reads that have gathered (a round). If no round is due, the request only refreshes the staleness
   * bound for `maxStale` reads.
   */
  startRound(): number {
    this.#lastRequestId++
    this.#freshness.recordRequestSent(this.#lastRequestId)
    const isBackgroundRequest = this.#isBackgroundRequestDue && !this.#isRoundDue
    this.#isBackgroundRequestDue = false
    if (isBackgroundRequest) return this.#lastRequestId
    const sentAt = this.#options.clock.monotonic()
    this.#currentRound = {
      id: this.#lastRequestId,
      waiters: this.#readsForNextRound,
      oldestReadAt: this.#oldestReadForNextRoundAt,
      sentAt,
    }
    this.#readsForNextRound = []
    return this.#lastRequestId
  }

  /**
   * Handles a ReadIndex response. `position` is the position to wait for, or undefined if the request must be
   * retried.
   */
  handleResponse(id: number, position: Position | undefined, applied: Position): void {
    if (position !== undefined) this.#freshness.recordResponse(id, position)
    this.#freshness.recordApplied(applied)
    const currentRound = this.#currentRound
    if (currentRound?.id === id && position === undefined) {
      this.#isRetryDeferred = true
      this.#abandonRound()
      return
    }
    const round =
      currentRound?.id === id ? currentRound : this.#abandonedRounds.find((abandoned) => abandoned.id === id)
    if (round === undefined || position === undefined) return
    // The reads of this request are now confirmed, so no other request needs to serve them. A retry includes
    // the reads of all earlier requests, so those requests are dropped. Later requests also have newer reads,
    // so only the confirmed reads are removed from them.
    this.#abandonedRounds = this.#abandonedRounds.filter((abandoned) => abandoned.id > id)
    const servedWaiters = new Set(round.waiters)
    const withoutServedWaiters = (waiters: readonly WaitingReads[]) =>
      waiters.filter((waiter) => !servedWaiters.has(waiter))
    this.#readsForNextRound = withoutServedWaiters(this.#readsForNextRound)
    this.#currentRound =
      round === currentRound || currentRound === undefined
        ? undefined
        : { ...currentRound, waiters: withoutServedWaiters(currentRound.waiters) }
    this.#confirmedRounds.push({ position, waiters: round.waiters, oldestReadAt: round.oldestReadAt })
    this.releaseAppliedReads(applied)
  }

  /** Releases the confirmed reads whose position the state machine has now reached. */
  releaseAppliedReads(applied: Position): void {
    this.#freshness.recordApplied(applied)
    if (this.#confirmedRounds.length === 0) return
    const unappliedRounds: ConfirmedRound[] = []
    for (const confirmed of this.#confirmedRounds) {
      if (!hasReached(applied, confirmed.position)) {
        unappliedRounds.push(confirmed)
        continue
      }
      let servedCount = 0
      for (const waiter of confirmed.waiters) {
        if (waiter.isSettled) continue
        this.#waitingCount -= waiter.readCount
        servedCount += waiter.readCount
        waiter.resolve()
      }
      const { onConfirmed, clock } = this.#options
      if (servedCount > 0) onConfirmed?.(servedCount, clock.monotonic() - confirmed.oldestReadAt)
    }
    this.#confirmedRounds = unappliedRounds
  }

  /**
   * Retries the round in flight. Call this when there is a new leader or a new connection to it, because the
   * earlier request may be lost.
   */
  retry(): void {
    this.#isRetryDeferred = false
    this.#abandonRound()
  }

  /**
   * Retries a round that takes too long, and rejects overdue reads. `isLeaderKnown` selects their error:
   * `deadline-exceeded` or `no-leader`.
   */
  tick(isLeaderKnown: boolean): void {
    const now = this.#options.clock.monotonic()
    this.#isRetryDeferred = false
    if (this.#currentRound !== undefined && now - this.#currentRound.sentAt >= this.#options.retryAfterMs)
      this.#abandonRound()
    if (this.#deadlines.mayHavePassed(now)) this.#rejectOverdueReads(now, isLeaderKnown)
  }

  /** Rejects all waiting reads, because the node stops. */
  close(): void {
    for (const waiter of this.#allWaiters()) {
      waiter.reject(new TrivetError('shutting-down', 'This node is stopping'))
    }
    this.#readsForNextRound = []
    this.#confirmedRounds = []
    this.#currentRound = undefined
    this.#abandonedRounds = []
    this.#waitingCount = 0
  }

  #abandonRound(): void {
    if (this.#currentRound === undefined) return
    this.#abandonedRounds = [...this.#abandonedRounds, this.#currentRound].slice(-maxAbandonedRounds)
    this.#oldestReadForNextRoundAt = this.#currentRound.oldestReadAt
    this.#readsForNextRound = [
      ...this.#currentRound.waiters.filter((waiter) => !waiter.isSettled),
      ...this.#readsForNextRound,
    ]
    this.#currentRound = undefined
  }

  #rejectOverdueReads(now: number, isLeaderKnown: boolean): void {
    for (const waiter of this.#allWaiters()) {
      if (waiter.isSettled) continue
      if (waiter.deadline > now) {
        this.#deadlines.add(waiter.deadline)
        continue
      }
      this.#waitingCount -= waiter.readCount
      waiter.reject(
        isLeaderKnown
          ? new TrivetError('deadline-exceeded', 'The read could not be confirmed before its deadline')
          : new TrivetError('no-leader', 'No leader was known before the deadline; nothing was read'),
      )
    }
    this.#readsForNextRound = this.#readsForNextRound.filter((waiter) => !waiter.isSettled)
    // An index can stay out of reach for as long as no follower saves (rule 40), while new rounds are confirmed.
    this.#confirmedRounds = this.#confirmedRounds.filter(({ waiters }) =>
      waiters.some((waiter) => !waiter.isSettled),
    )
  }

  *#allWaiters(): Iterable<WaitingReads> {
    yield* this.#readsForNextRound
    if (this.#currentRound !== undefined) yield* this.#currentRound.waiters
    for (const confirmed of this.#confirmedRounds) yield* confirmed.waiters
  }
}
