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

type RoundTripMeasurement = {
  readonly lastMs: number
  readonly lowestMs: number
  readonly measuredAt: number
}

/** The measured round trips of one client to its endpoints. All times are values of `performance.now()`. */
export class RoundTripEstimator {
  /** The milliseconds to reserve for the round trip to an endpoint that has not responded during the call. */
  readonly defaultReserveMs: number
  readonly #callTimeoutMs: number
  readonly #measurements = new Map<string, RoundTripMeasurement>()
  #lowestMs: number | undefined

  /** `callTimeoutMs` is the timeout of a call. */
  constructor(callTimeoutMs: number) {
    this.#callTimeoutMs = callTimeoutMs
    this.defaultReserveMs = Math.min(maxDefaultReserveMs, callTimeoutMs / 5)
  }

  /** The fastest round trip to any endpoint. Undefined before the first response. */
  get lowestMs(): number | undefined {
    return this.#lowestMs
  }

  /**
   * Measures the round trip of a request whose response has just arrived. `allowedNodeWaitMs` is how long the
   * node was allowed to keep the request waiting. If the response took at least that long, the node's wait is
   * subtracted.
   */
  record(
    endpoint: string,
    { sentAt, allowedNodeWaitMs }: { readonly sentAt: number; readonly allowedNodeWaitMs: number },
  ): void {
    const receivedAt = performance.now()
    const elapsedMs = receivedAt - sentAt
    const lastMs = elapsedMs >= allowedNodeWaitMs ? elapsedMs - allowedNodeWaitMs : elapsedMs
    const lowestMs = Math.min(lastMs, this.#measurements.get(endpoint)?.lowestMs ?? lastMs)
    this.#lowestMs = Math.min(lastMs, this.#lowestMs ?? lastMs)
    this.#measurements.set(endpoint, { lastMs, lowestMs, measuredAt: receivedAt })
  }

  /**
   * How many milliseconds before a call's deadline the node must send its response, so that the response
   * reaches the client in time.
   */
  roundTripReserveMs(endpoint: string, deadline: number): number {
    const measurement = this.#measurements.get(endpoint)
    if (measurement === undefined) return this.defaultReserveMs
    const jitterMarginMs = Math.min(maxJitterMarginMs, this.#callTimeoutMs / 10)
    // A measured round trip can shorten the reserved time only if it was measured during this call. An older
    // measurement may be out of date, because the network route may have changed.
    const wasMeasuredInThisCall = measurement.measuredAt > deadline - this.#callTimeoutMs
    const expectedMs = wasMeasuredInThisCall
      ? roundTripsPerRequest * measurement.lastMs + jitterMarginMs
      : this.defaultReserveMs
    // The reserved time exceeds the default only if even the fastest round trip to this endpoint needs more.
    // A single slow response proves nothing about the network, because it may have waited for an election.
    const minReserveMs = Math.min(measurement.lowestMs + jitterMarginMs, this.#callTimeoutMs / 2)
    return Math.max(minReserveMs, Math.min(expectedMs, this.defaultReserveMs))
  }

  /** Forgets the measurements of all endpoints that are not in this list. */
  forgetOtherEndpoints(endpoints: readonly string[]): void {
    for (const endpoint of this.#measurements.keys())
      if (!endpoints.includes(endpoint)) this.#measurements.delete(endpoint)
  }
}
