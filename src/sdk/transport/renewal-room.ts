// Narrows the write window while the client holds a lock or lease whose TTL is shorter than its timeout. A renewal
// goes through the log behind the client's writes in flight, so those must finish in a small part of the TTL.

/** Renewals fail for good if each takes over 40% of the TTL. The rest is a margin for a cluster that slows down. */
const ttlFraction = 1 / 6
/** This much work may always be in flight. */
const minWork = 1000
/** Half of the bytes at which a node refuses all commands, renewals too. */
const maxBytes = 16 * 1024 * 1024

export class RenewalRoom {
  readonly #holdersByTtl = new Map<number, number>()
  #shortestTtlMs = Number.POSITIVE_INFINITY
  /** The work that finishes in a millisecond. */
  #rate = 0

  /** Keeps room for renewals until the signal aborts. */
  keep(ttlMs: number, signal: AbortSignal): void {
    this.#count(ttlMs, 1)
    signal.addEventListener('abort', () => this.#count(ttlMs, -1), { once: true })
  }

  allowsMore(inFlight: { readonly work: number; readonly bytes: number }, idleLatencyMs: number): boolean {
    if (this.#holdersByTtl.size === 0) return true
    // Less than two round trips would keep the window of a distant client from growing.
    const allowedMs = Math.max(ttlFraction * this.#shortestTtlMs, 2 * idleLatencyMs)
    return inFlight.bytes < maxBytes && inFlight.work <= Math.max(minWork, this.#rate * allowedMs)
  }

  /** Learns from a write that has succeeded. `work` includes what was in flight before it. */
  measure(work: number, latencyMs: number): void {
    this.#rate = work / Math.max(1, latencyMs)
  }

  #count(ttlMs: number, change: 1 | -1): void {
    const holders = (this.#holdersByTtl.get(ttlMs) ?? 0) + change
    if (holders === 0) this.#holdersByTtl.delete(ttlMs)
    else this.#holdersByTtl.set(ttlMs, holders)
    this.#shortestTtlMs = Math.min(...this.#holdersByTtl.keys())
  }
}
