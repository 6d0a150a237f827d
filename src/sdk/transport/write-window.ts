// Bounds the work of a client's writes in flight, so that the first calls of a burst finish first. The other
// writes stay in the client's queue, where a timeout has no effect.
//
// The bound follows the rate at which the cluster finishes this client's writes. It is the work that takes a
// quarter of the time that the next write has left, so it shrinks near a deadline. Work is counted in
// operations, and times are values of `performance.now()`.

import type { Work } from '../model/work.ts'
import type { PlaceInWriteOrder } from '../model/write-order.ts'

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

type WindowedWrite = { readonly request: { readonly work?: Work | undefined }; readonly deadline: number }

export class WriteWindow {
  /** The rate is an average over this time. A write that takes longer shows an overload. */
  readonly #periodMs: number
  /** The writes in flight, each with the time of its admission. A write stays here during its retries. */
  readonly #admitted = new Map<WindowedWrite, number>()
  /** The writes that wait for room, oldest first, each with the function that lets it continue. */
  readonly #waiting = new Map<WindowedWrite, () => void>()
  #workInFlight = 0
  #rate = initialRate
  /** The lowest latency of a write, up to a limit, because a high latency may come from an overload. */
  #roundTripMs: number
  #finishedWork = 0
  #measuredSince = 0

  constructor(callTimeoutMs: number) {
    this.#periodMs = callTimeoutMs / 4
    this.#roundTripMs = callTimeoutMs / 20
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
    this.#admitted.set(write, now)
    this.#workInFlight += workOf(write)
  }

  /** Must be called when a write ends. Calling it again is harmless. */
  leave(write: WindowedWrite, hasSucceeded: boolean): void {
    if (workOf(write) <= maxExemptWork) return
    const now = performance.now()
    const admittedAt = this.#admitted.get(write)
    if (admittedAt !== undefined) {
      this.#admitted.delete(write)
      this.#workInFlight -= workOf(write)
      if (hasSucceeded) this.#measure(workOf(write), { admittedAt, now })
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
    // The window stays above the work of one round trip, or a distant client would never clear a backlog.
    return this.#workInFlight <= this.#rate * Math.max((deadline - now) / 4, 1.25 * this.#roundTripMs)
  }

  #measure(work: number, { admittedAt, now }: { readonly admittedAt: number; readonly now: number }): void {
    const latencyMs = now - admittedAt
    this.#roundTripMs = Math.min(latencyMs, this.#roundTripMs)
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
