// Decides how much of a write's timeout is reserved for the round trip to the node.
//
// A node without a leader keeps a write waiting for as long as the request allows, and then refuses it. If
// that refusal arrives after the client has given up, the client must report `outcome-unknown` for a write
// that had no effect.

/** The most milliseconds to reserve for the round trip to an endpoint that has not been measured. */
const maxDefaultReserveMs = 2000
/** The largest margin that is added to a measurement for jitter and late timers, in milliseconds. */
const maxJitterMarginMs = 250
/**
 * How many network round trips to allow for one request. A node closes the connection after a 503, so the
 * next request may need three: for TCP, TLS and HTTP.
 */
const roundTripsPerRequest = 3

type RoundTripMeasurement = { readonly lastMs: number; readonly lowestMs: number; readonly at: number }

/** The measured round trips of one client to its endpoints. All times are values of `performance.now()`. */
export class RoundTripEstimator {
  /** The milliseconds to reserve for the round trip to an endpoint that has not responded during the call. */
  readonly defaultMs: number
  readonly #timeoutMs: number
  readonly #measurements = new Map<string, RoundTripMeasurement>()

  /** `timeoutMs` is the timeout of a call. */
  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs
    this.defaultMs = Math.min(maxDefaultReserveMs, timeoutMs / 5)
  }

  /**
   * Measures the round trip of a request whose response has just arrived. `allowedMs` is how long the node
   * was allowed to keep the request waiting. If the response took at least that long, the node's wait is
   * subtracted.
   */
  record(
    endpoint: string,
    { sentAt, allowedMs }: { readonly sentAt: number; readonly allowedMs: number },
  ): void {
    const receivedAt = performance.now()
    const elapsedMs = receivedAt - sentAt
    const lastMs = elapsedMs >= allowedMs ? elapsedMs - allowedMs : elapsedMs
    const lowestMs = Math.min(lastMs, this.#measurements.get(endpoint)?.lowestMs ?? lastMs)
    this.#measurements.set(endpoint, { lastMs, lowestMs, at: receivedAt })
  }

  /**
   * How many milliseconds before a call's deadline the node must send its response, so that the response
   * reaches the client in time.
   */
  reserveMs(endpoint: string, deadline: number): number {
    const measurement = this.#measurements.get(endpoint)
    if (measurement === undefined) return this.defaultMs
    const jitterMarginMs = Math.min(maxJitterMarginMs, this.#timeoutMs / 10)
    // A measured round trip can shorten the reserved time only if it was measured during this call. An older
    // measurement may be out of date, because the network route may have changed.
    const wasMeasuredInThisCall = measurement.at > deadline - this.#timeoutMs
    const expectedMs = wasMeasuredInThisCall
      ? roundTripsPerRequest * measurement.lastMs + jitterMarginMs
      : this.defaultMs
    // The reserved time exceeds the default only if even the fastest round trip to this endpoint needs more.
    // A single slow response proves nothing about the network, because it may have waited for an election.
    const minReserveMs = Math.min(measurement.lowestMs + jitterMarginMs, this.#timeoutMs / 2)
    return Math.max(minReserveMs, Math.min(expectedMs, this.defaultMs))
  }

  /** Forgets the measurements of all endpoints that are not in this list. */
  keepOnly(endpoints: readonly string[]): void {
    for (const endpoint of this.#measurements.keys())
      if (!endpoints.includes(endpoint)) this.#measurements.delete(endpoint)
  }
}
