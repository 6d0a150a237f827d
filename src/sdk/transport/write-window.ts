// Bounds the work of a client's writes in flight, so that the first calls of a burst finish first. The other
// writes stay in the client's queue, where a timeout has no effect.
//
// The bound follows the rate at which the cluster finishes this client's writes. It is the work that takes a
// quarter of the time that the next write has left, so it shrinks near a deadline. Work is counted in
// operations, and times are values of `performance.now()`.

import type { Work } from '../model/work.ts'
import type { PlaceInWriteOrder } from '../model/write-order.ts'
import { RenewalRoom } from './renewal-room.ts'
import type { RoundTripEstimator } from './round-trips.ts'

/** This many bytes count as one more operation. */
const bytesPerOperation = 2048
/**
 * A write with at most this much work never waits, so that an import delays neither a plain `set` nor the
 * renewal of a lock. The sequence numbers of a session bound those writes.
 */
const maxExemptWork = 4
/** The rate that a new client assumes, and the lowest rate, in operations per millisecond. */
const initialRate = 6
const minRate = 2
/** A short timeout does not shrink the first window, because it leaves few round trips in which to grow. */
const minFirstWindow = 7500
/**
 * The window grows once in each round trip. If a timeout has fewer round trips than this, writes would time out
 * in the queue while the cluster is idle. The client then leaves it to the nodes to refuse an overload.
 */
const minRoundTripsPerTimeout = 8

/** A write waits for the sake of renewals only while it has time for this many round trips. */
const spareRoundTrips = 32

type WindowedWrite = { readonly request: { readonly work?: Work | undefined }; readonly deadline: number }

/** `workInFlight` includes the admitted write. */
type Admission = { readonly admittedAt: number; readonly workInFlight: number }

export class WriteWindow {
  readonly #callTimeoutMs: number
  /** The rate is an average over this time. A write that takes longer shows an overload. */
  readonly #periodMs: number
  /** The writes in flight. A write stays here during its retries. */
  readonly #admitted = new Map<WindowedWrite, Admission>()
  /** The writes that wait for room, oldest first, each with the function that lets it continue. */
  readonly #waiting = new Map<WindowedWrite, () => void>()
  readonly #renewalRoom = new RenewalRoom()
  #workInFlight = 0
  #bytesInFlight = 0
  #rate: number
  readonly #roundTrips: Pick<RoundTripEstimator, 'lowestMs'>
  /** The lowest latency of a write. Undefined until a write has run without a burst that could explain it. */
  #idleLatencyMs: number | undefined
  #finishedWork = 0
  #measuredSince = 0
  #lastLeftAt = 0

  constructor(callTimeoutMs: number, roundTrips: Pick<RoundTripEstimator, 'lowestMs'>) {
    this.#callTimeoutMs = callTimeoutMs
    this.#periodMs = callTimeoutMs / 4
    this.#rate = Math.max(initialRate, minFirstWindow / this.#periodMs)
    this.#roundTrips = roundTrips
  }

  /** See `LeaseBackend.keepRoomForRenewals`. For a longer TTL, the window is narrow enough. */
  keepRoomForRenewals(ttlMs: number, signal: AbortSignal): void {
    if (ttlMs < this.#callTimeoutMs) this.#renewalRoom.keep(ttlMs, signal)
  }

  /** Admits a write that is first in the order of writes, or else holds its place until there is room. */
  enter(write: WindowedWrite, place: PlaceInWriteOrder, now: number): void {
    if (workOf(write) <= maxExemptWork || this.#admitted.has(write)) return
    if (this.#waiting.size === 0 && this.#hasRoomFor(write, now)) this.admit(write, now)
    else this.#waiting.set(write, place.hold())
  }

  /** Counts a write as in flight, even if there is no room. */
  admit(write: WindowedWrite, now: number): void {
    if (workOf(write) <= maxExemptWork || this.#admitted.has(write)) return
    if (this.#admitted.size + this.#waiting.size === 0) {
      this.#finishedWork = 0
      this.#measuredSince = now
    }
    this.#workInFlight += workOf(write)
    this.#bytesInFlight += write.request.work?.bytes ?? 0
    this.#admitted.set(write, { admittedAt: now, workInFlight: this.#workInFlight })
  }

  /** Must be called when a write ends. Calling it again is harmless. */
  leave(write: WindowedWrite, hasSucceeded: boolean): void {
    const now = performance.now()
    if (hasSucceeded) this.#measureIdleLatency(write, now)
    if (workOf(write) <= maxExemptWork) return
    const admission = this.#admitted.get(write)
    if (admission !== undefined) {
      this.#admitted.delete(write)
      this.#lastLeftAt = now
      this.#workInFlight -= workOf(write)
      this.#bytesInFlight -= write.request.work?.bytes ?? 0
      if (hasSucceeded) this.#measure(workOf(write), admission, now)
    }
    this.#stopWaiting(write)
    for (const next of this.#waiting.keys()) {
      if (!this.#hasRoomFor(next, now)) break
      this.admit(next, now)
      this.#stopWaiting(next)
    }
  }

  #stopWaiting(write: WindowedWrite): void {
    this.#waiting.get(write)?.()
    this.#waiting.delete(write)
  }

  #hasRoomFor({ deadline }: WindowedWrite, now: number): boolean {
    const latencyMs = this.#idleLatencyMs ?? this.#roundTrips.lowestMs ?? 0
    if (minRoundTripsPerTimeout * latencyMs > this.#callTimeoutMs) return true
    // A narrower window must not make a write time out, so it holds back only writes with time to spare.
    const hasTimeToSpare = deadline - now > Math.max(this.#callTimeoutMs / 2, spareRoundTrips * latencyMs)
    const inFlight = { work: this.#workInFlight, bytes: this.#bytesInFlight }
    if (hasTimeToSpare && !this.#renewalRoom.allowsMore(inFlight, latencyMs)) return false
    return this.#workInFlight <= (this.#rate * Math.max(0, deadline - now)) / 4
  }

  #measureIdleLatency({ deadline }: WindowedWrite, now: number): void {
    const startedAt = deadline - this.#callTimeoutMs
    const latencyMs = now - startedAt
    if (this.#idleLatencyMs !== undefined) this.#idleLatencyMs = Math.min(this.#idleLatencyMs, latencyMs)
    else if (this.#workInFlight / minRate <= latencyMs / 4 && startedAt >= this.#lastLeftAt)
      this.#idleLatencyMs = latencyMs
  }

  #measure(work: number, { admittedAt, workInFlight }: Admission, now: number): void {
    const latencyMs = now - admittedAt
    this.#renewalRoom.measure(workInFlight, latencyMs)
    const elapsedMs = Math.max(1, now - this.#measuredSince)
    const rate = (this.#finishedWork + work) / elapsedMs
    // Without a delay, a low rate shows only that the application had little to write.
    if (rate > this.#rate || latencyMs > this.#periodMs) this.#rate = Math.max(minRate, rate)
    const keptMs = Math.min(elapsedMs, Math.max(this.#periodMs, latencyMs))
    this.#finishedWork = rate * keptMs
    this.#measuredSince = now - keptMs
  }
}

function workOf({ request: { work } }: WindowedWrite): number {
  return work === undefined ? 0 : work.operations + Math.floor(work.bytes / bytesPerOperation)
}
