// Finds the nearest ready node, for stale reads, which any node can serve from its own state. All times are
// values of `performance.now()`.

/**
 * The client measures the round trip to each node only after this many stale reads. A short-lived client
 * would spend more time on measuring than the nearest node saves it.
 */
const minReadsBeforeMeasuring = 8
/**
 * The number of requests with which the client measures the round trip to a node. Only the fastest counts,
 * because the first request also has to open a connection.
 */
const probesPerNode = 3
const measurementIntervalMs = { usual: 30_000, afterFailure: 5_000 } as const
/**
 * A node counts as equally near as the nearest node if its round trip is at most `factor` times as long, plus
 * `ms`. Each client picks one of these nodes at random, so that reads spread over them.
 */
const equallyNearMargin = { factor: 1.25, ms: 2 } as const

export type NearestDependencies = {
  /** Resolves with true if the node at this address is ready. Never rejects. */
  readonly probe: (address: string) => Promise<boolean>
  readonly now: () => number
  readonly random: () => number
}

/**
 * A node that may serve stale reads. `randomTieBreaker` is a random number that breaks ties between equally
 * near nodes. `roundTripMs` is undefined while the node is not known to be ready. `nextMeasurementAt` is when
 * to measure it again.
 */
type CandidateNode = {
  readonly randomTieBreaker: number
  roundTripMs: number | undefined
  nextMeasurementAt: number
}

export class NearestNodes {
  readonly #deps: NearestDependencies
  readonly #candidates = new Map<string, CandidateNode>()
  #addresses: readonly string[] = []
  #orderedAddresses: readonly string[] = []
  #staleReadCount = 0
  #nextMeasurementAt = 0

  constructor(deps: NearestDependencies) {
    this.#deps = deps
  }

  /**
   * Returns the addresses whose round trip has been measured, nearest first. Call it for each stale read. The
   * call starts any measurements that are due, without waiting for them. So an idle client measures nothing.
   */
  addressesNearestFirst(addresses: readonly string[], now: number): readonly string[] {
    this.#staleReadCount += 1
    if (addresses.length < 2 || this.#staleReadCount < minReadsBeforeMeasuring) return []
    if (addresses !== this.#addresses || now >= this.#nextMeasurementAt) this.#measureDueNodes(addresses, now)
    return this.#orderedAddresses
  }

  /**
   * Records that a node has failed. `addressesNearestFirst` leaves its address out until a new measurement
   * succeeds.
   */
  recordFailure(address: string, now: number): void {
    const candidate = this.#candidates.get(address)
    if (candidate === undefined) return
    candidate.roundTripMs = undefined
    candidate.nextMeasurementAt = now + measurementIntervalMs.afterFailure
    this.#sortByRoundTrip()
  }

  #measureDueNodes(addresses: readonly string[], now: number): void {
    this.#addresses = addresses
    for (const knownAddress of this.#candidates.keys())
      if (!addresses.includes(knownAddress)) this.#candidates.delete(knownAddress)
    for (const address of addresses) {
      const candidate = this.#candidates.get(address) ?? {
        randomTieBreaker: this.#deps.random(),
        roundTripMs: undefined,
        nextMeasurementAt: now,
      }
      this.#candidates.set(address, candidate)
      if (now < candidate.nextMeasurementAt) continue
      candidate.nextMeasurementAt = now + measurementIntervalMs.usual
      void this.#measure(address, candidate)
    }
    this.#sortByRoundTrip()
  }

  async #measure(address: string, candidate: CandidateNode): Promise<void> {
    const { probe, now } = this.#deps
    let fastestMs = Number.POSITIVE_INFINITY
    for (let probeNumber = 0; probeNumber < probesPerNode; probeNumber++) {
      const probeStartedAt = now()
      if (!(await probe(address))) return this.recordFailure(address, now())
      fastestMs = Math.min(fastestMs, now() - probeStartedAt)
    }
    candidate.roundTripMs = fastestMs
    this.#sortByRoundTrip()
  }

  #sortByRoundTrip(): void {
    const allCandidates = [...this.#candidates]
    const readyNodes = allCandidates.flatMap(([address, { randomTieBreaker, roundTripMs: ms }]) =>
      ms === undefined ? [] : [{ address, randomTieBreaker, ms }],
    )
    const nearLimitMs =
      Math.min(...readyNodes.map(({ ms }) => ms)) * equallyNearMargin.factor + equallyNearMargin.ms
    readyNodes.sort(
      (a, b) =>
        Math.max(a.ms, nearLimitMs) - Math.max(b.ms, nearLimitMs) || a.randomTieBreaker - b.randomTieBreaker,
    )
    this.#orderedAddresses = readyNodes.map(({ address }) => address)
    this.#nextMeasurementAt = Math.min(...allCandidates.map(([, { nextMeasurementAt }]) => nextMeasurementAt))
  }
}
