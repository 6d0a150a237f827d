// A bounded pool of bytes or slots, shared by all threads. Clients reserve from it before they use the
// resource (`safety.md`, rule 25). The owner of a reservation is a token, and its share is the most that it
// may reserve.
//
// A reservation that does not fit waits in two queues. First it waits behind its owner's earlier
// reservations, until the owner is within its share. Then it waits for space in the pool. That second queue
// has one place per owner, so owners are served round-robin.
//
// Reservations that already have memory and wait for more could deadlock. So the pool has an overdraft: extra
// capacity that one reservation at a time may use. That reservation never waits again, and can therefore
// finish. Very large reservations use the overdraft too, so that they block no queue.

import type { WaitOptions } from '../node/node-api.ts'
import type { QueueLevel } from '../node/status-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import { type ClientConnection, Reservation } from './reservation.ts'
import {
  overdraftQueueNumber,
  poolSpaceQueueNumber,
  SharedCounters,
  shareBucketOf,
} from './shared-counters.ts'

export type PoolLimits = {
  /** The pool's name in metrics and error messages. */
  readonly name: string
  readonly unit: QueueLevel['unit']
  /** The most bytes or slots that all tokens together may reserve. */
  readonly capacity: number
  /** The most bytes or slots that one token may reserve. */
  readonly share: number
  /**
   * Extra capacity that one reservation at a time may use. It prevents a deadlock in which all reservations
   * wait to grow. A larger reservation is counted as if it had this size, so that it always fits. 0 if the
   * pool has no overdraft.
   */
  readonly overdraft: number
  /** A reservation up to this size is not counted and never waits. */
  readonly free: number
  /**
   * While other reservations wait, a client with a reservation is disconnected if it makes no progress for
   * this many milliseconds.
   */
  readonly stallMs?: number
  /**
   * How many reservations of one token may wait. The limit is split evenly between the threads. A pool needs
   * this limit if each waiting request keeps input buffered in its socket.
   */
  readonly maxWaiting?: number
}

type WaitingReservation = {
  readonly reservation: Reservation
  readonly requestedSize: number
  readonly arrivalNumber: number
  readonly onGranted: () => void
}

const defaultStallMs = 10_000
/**
 * A client that transfers less than this within `stallMs` counts as stalled. Otherwise it could keep its
 * reservation by sending an occasional byte.
 */
const minProgressBytes = 64 * 1024
const stallCheckIntervalMs = 250

export class Pool {
  readonly limits: PoolLimits
  readonly #counters: SharedCounters
  readonly #shareGroupOf: (owner: string) => string
  readonly #reservedSizes = new Map<Reservation, number>()
  /**
   * The reservations that belong to a connection, each with the byte count and time of its client's last
   * progress.
   */
  readonly #clientProgress = new Map<
    Reservation,
    { readonly bytes: number; readonly at: number } | undefined
  >()
  /**
   * The reservations that wait on this thread, by queue number. Each share bucket (a hash bucket of tokens)
   * has a queue. So does the overdraft, the extra capacity for one reservation at a time. An empty queue is
   * removed.
   */
  readonly #queues = new Map<number, Set<WaitingReservation>>()
  /**
   * The waiting reservations that are within their token's limit, and only need free space in the pool. Each
   * token has at most one reservation here. The value is an arrival number, which orders the reservations of
   * all threads.
   */
  readonly #waitersForPoolSpace = new Map<WaitingReservation, number>()
  #overdraftHolder: Reservation | undefined
  #stallTimer: NodeJS.Timeout | undefined
  #isWatchingCounters = false

  /**
   * `shareGroupOf` maps a token's hash to a group name. Tokens with the same group name count against one
   * share.
   */
  constructor(limits: PoolLimits, counters = new SharedCounters(), shareGroupOf = (owner: string) => owner) {
    this.limits = limits
    this.#counters = counters
    this.#shareGroupOf = shareGroupOf
  }

  /** The pool's usage by all threads and its limit, for metrics. */
  get queueLevel(): QueueLevel {
    const { name: queue, unit, capacity, overdraft } = this.limits
    return {
      queue,
      unit,
      size: this.#counters.totalReserved + this.#counters.overdraftInUse,
      bound: capacity + overdraft,
    }
  }

  /** Creates an empty reservation. `owner` is the hash of a token. */
  reservation(owner: string, connection?: ClientConnection): Reservation {
    return new Reservation(this, shareBucketOf(this.#shareGroupOf(owner)), connection)
  }

  /** Returns the `overloaded` error for a request that finds the pool full. */
  overloadedError(): TrivetError {
    const { name, unit, capacity, share } = this.limits
    const detail = `This node has no capacity for more ${name} (${capacity} ${unit}, ${share} for one token): try again later`
    return new TrivetError('overloaded', detail, { field: name, limit: capacity })
  }

  // ── for `Reservation`, which documents these methods ──────────────────────────────────────────────────────

  sizeOf(reservation: Reservation): number {
    return this.#reservedSizes.get(reservation) ?? 0
  }

  forceResize(reservation: Reservation, size: number): void {
    const previousSize = this.sizeOf(reservation)
    if (size === previousSize) return
    if (reservation !== this.#overdraftHolder)
      this.#counters.addReserved(reservation.shareBucket, size - previousSize)
    else if (size === 0 || (size < previousSize && this.#tryAdd(reservation.shareBucket, size))) {
      this.#overdraftHolder = undefined
      this.#counters.returnOverdraft()
    } else this.#counters.setOverdraftInUse(size)
    this.#recordSize(reservation, size)
    if (size < previousSize) this.#counters.notifyOfChange()
  }

  tryResize(reservation: Reservation, size: number): boolean {
    const previousSize = this.sizeOf(reservation)
    if (size <= previousSize || reservation === this.#overdraftHolder) {
      this.forceResize(reservation, size)
      return true
    }
    // A new, empty reservation must not overtake those that are already waiting. A reservation that already
    // has memory may overtake them to grow, because its request must finish before that memory is released.
    const mustQueue =
      previousSize === 0 &&
      (this.#counters.hasWaiter(reservation.shareBucket) || this.#counters.hasWaiter(poolSpaceQueueNumber))
    return !mustQueue && this.#tryGrow(reservation, size)
  }

  wait(reservation: Reservation, size: number, { deadline, signal }: WaitOptions): Promise<void> {
    const { capacity, share, maxWaiting = Number.POSITIVE_INFINITY } = this.limits
    const queueNumber =
      this.sizeOf(reservation) > 0 || size > capacity - share ? overdraftQueueNumber : reservation.shareBucket
    const waiters = this.#queues.get(queueNumber) ?? new Set()
    if (waiters.size >= maxWaiting / this.#counters.threadCount) return Promise.reject(this.overloadedError())
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const leaveQueue = (error?: unknown): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      this.#dequeue(queueNumber, waiter)
      if (error === undefined) resolve()
      else reject(error)
    }
    const onAbort = (): void => leaveQueue(signal?.reason)
    const timer = Number.isFinite(deadline)
      ? setTimeout(() => leaveQueue(this.overloadedError()), Math.max(1, deadline - performance.now()))
      : undefined
    signal?.addEventListener('abort', onAbort)
    const waiter = {
      reservation,
      requestedSize: size,
      arrivalNumber: this.#counters.nextArrivalNumber(),
      onGranted: leaveQueue,
    }
    this.#queues.set(queueNumber, waiters.add(waiter))
    if (waiters.size === 1) this.#counters.publishFirstArrivalNumber(queueNumber, waiter.arrivalNumber)
    if (queueNumber !== overdraftQueueNumber) this.#updateQueueForPoolSpace(queueNumber)
    this.#startStallTimer()
    void this.#grantWheneverCountersChange()
    return promise
  }

  // ── granting ─────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Reserves the amount if it fits. Another thread may reserve at the same moment, so this checks the limits
   * again after adding, and rolls back if they are exceeded.
   */
  #tryAdd(shareBucket: number, amount: number): boolean {
    if (!this.#fitsWithinLimits(shareBucket, amount)) return false
    this.#counters.addReserved(shareBucket, amount)
    if (this.#fitsWithinLimits(shareBucket, 0)) return true
    this.#counters.addReserved(shareBucket, -amount)
    this.#counters.notifyOfChange()
    return false
  }

  #fitsWithinLimits(shareBucket: number, amount: number): boolean {
    const { capacity, share } = this.limits
    return (
      this.#counters.totalReserved + amount <= capacity &&
      this.#counters.reservedBy(shareBucket) + amount <= share
    )
  }

  #tryGrow(reservation: Reservation, size: number): boolean {
    if (!this.#tryAdd(reservation.shareBucket, size - this.sizeOf(reservation))) return false
    this.#recordSize(reservation, size)
    return true
  }

  #tryUseOverdraft({ reservation, requestedSize, arrivalNumber }: WaitingReservation): boolean {
    if (this.limits.overdraft === 0) return false
    if (this.#counters.hasWaiter(overdraftQueueNumber, arrivalNumber) || !this.#counters.takeOverdraft())
      return false
    this.forceResize(reservation, 0)
    this.#overdraftHolder = reservation
    this.forceResize(reservation, requestedSize)
    return true
  }

  #recordSize(reservation: Reservation, size: number): void {
    if (size === 0) {
      this.#reservedSizes.delete(reservation)
      this.#clientProgress.delete(reservation)
      return
    }
    this.#reservedSizes.set(reservation, size)
    if (reservation.connection === undefined || this.#clientProgress.has(reservation)) return
    this.#clientProgress.set(reservation, undefined)
    this.#startStallTimer()
  }

  #dequeue(queueNumber: number, waiter: WaitingReservation): void {
    const waiters = this.#queues.get(queueNumber)
    waiters?.delete(waiter)
    const [firstWaiter] = waiters ?? []
    if (firstWaiter === undefined) this.#queues.delete(queueNumber)
    this.#counters.publishFirstArrivalNumber(queueNumber, firstWaiter?.arrivalNumber)
    if (this.#waitersForPoolSpace.delete(waiter)) this.#publishFirstPoolWaiter()
  }

  #publishFirstPoolWaiter(): void {
    const [arrivalNumber] = this.#waitersForPoolSpace.values()
    this.#counters.publishFirstArrivalNumber(poolSpaceQueueNumber, arrivalNumber)
  }

  async #grantWheneverCountersChange(): Promise<void> {
    if (this.#isWatchingCounters) return
    this.#isWatchingCounters = true
    while (this.#queues.size > 0) {
      // Subscribe to changes before granting, so that this loop also notices memory that another thread
      // releases meanwhile.
      const countersChanged = this.#counters.waitForChange()
      this.#grantWaiters()
      await countersChanged
    }
    this.#isWatchingCounters = false
  }

  #grantWaiters(): void {
    for (const waiter of this.#queues.get(overdraftQueueNumber) ?? []) {
      if (this.tryResize(waiter.reservation, waiter.requestedSize) || this.#tryUseOverdraft(waiter))
        waiter.onGranted()
    }
    for (const queueNumber of this.#queues.keys())
      if (queueNumber !== overdraftQueueNumber) this.#updateQueueForPoolSpace(queueNumber)
    for (const [waiter, arrivalNumber] of this.#waitersForPoolSpace) {
      if (
        this.#counters.hasWaiter(poolSpaceQueueNumber, arrivalNumber) ||
        !this.#tryGrow(waiter.reservation, waiter.requestedSize)
      )
        break
      waiter.onGranted()
      this.#updateQueueForPoolSpace(waiter.reservation.shareBucket)
    }
  }

  /**
   * Decides whether a token's oldest waiting reservation may compete for the pool's free space. It may if
   * granting it would keep the token within its share. `shareBucket` is the hash bucket that the token
   * belongs to.
   */
  #updateQueueForPoolSpace(shareBucket: number): void {
    const [firstWaiter] = this.#queues.get(shareBucket) ?? []
    if (firstWaiter === undefined) return
    const counters = this.#counters
    const needsOnlyPoolSpace =
      !counters.hasWaiter(shareBucket, firstWaiter.arrivalNumber) &&
      counters.reservedBy(shareBucket) + firstWaiter.requestedSize <= this.limits.share
    if (needsOnlyPoolSpace === this.#waitersForPoolSpace.has(firstWaiter)) return
    if (needsOnlyPoolSpace) this.#waitersForPoolSpace.set(firstWaiter, counters.nextArrivalNumber())
    else this.#waitersForPoolSpace.delete(firstWaiter)
    this.#publishFirstPoolWaiter()
  }

  // ── stalled clients ──────────────────────────────────────────────────────────────────────────────────────────

  #startStallTimer(): void {
    this.#stallTimer ??= setInterval(() => this.#checkStalls(), stallCheckIntervalMs).unref()
  }

  #checkStalls(): void {
    const now = performance.now()
    const { stallMs = defaultStallMs } = this.limits
    for (const [reservation, lastProgress] of this.#clientProgress) {
      const bytes = reservation.isWaiting ? undefined : reservation.connection?.transferredBytes()
      if (bytes === undefined) this.#clientProgress.set(reservation, undefined)
      else if (lastProgress === undefined || bytes - lastProgress.bytes >= minProgressBytes)
        this.#clientProgress.set(reservation, { bytes, at: now })
      else if (now - lastProgress.at >= stallMs && this.#blocksWaiters(reservation))
        reservation.connection?.disconnect()
    }
    // Also try to grant the waiting reservations at each check. If a token's existing reservation grows, the
    // token's waiting reservation may no longer fit its share, and must stop blocking other tokens. No
    // notification announces such growth.
    this.#grantWaiters()
    if (this.#clientProgress.size > 0 || this.#queues.size > 0) return
    clearInterval(this.#stallTimer)
    this.#stallTimer = undefined
  }

  #blocksWaiters({ shareBucket }: Reservation): boolean {
    return [shareBucket, poolSpaceQueueNumber, overdraftQueueNumber].some((queueNumber) =>
      this.#counters.hasWaiter(queueNumber),
    )
  }
}
