// A delay-based send window. It decides how many bulk bytes may be in flight on a connection: enough to fill
// the link, but few enough that a heartbeat behind them arrives in time.
//
// The sender puts probes between its bytes, and the peer acknowledges each probe with its clock. A probe on
// an empty link measures the base delay. A later probe takes longer by its queueing delay, which a heartbeat
// would suffer too. Delays are measured one-way, so that traffic in the other direction does not count. The
// offset between the two clocks cancels out. All times are in milliseconds.

const KiB = 1024

/**
 * The sizes of the send window, in bytes. `local` is enough to fill a link within a data centre. A larger
 * window on such a link would only make urgent messages wait longer behind the bulk data.
 */
export const windowBytes = { min: 16 * KiB, initial: 128 * KiB, local: 256 * KiB, max: 16_384 * KiB } as const

/** The send window aims at a queueing delay of two round trips, but of at most this many milliseconds. */
const maxQueueingDelayMs = 150
/** The largest factor by which the window grows in one round trip. */
const maxGrowthFactor = 3
/**
 * How long a measurement of the base delay (the delay of an empty link) stays valid, because network routes
 * change. An idle link is measured again after `idle` milliseconds. On a busy link, sending pauses for a new
 * measurement after `busy` milliseconds.
 */
const baseDelayTtlMs = { idle: 1_000, busy: 5_000 } as const
/**
 * A large send window shrinks to `windowBytes.local` after it was unused for this many milliseconds, because
 * the link may have become slower meanwhile.
 */
const unusedWindowTtlMs = 60_000

type Probe = {
  readonly sentAt: number
  /** The bytes between the previous probe and this one. */
  readonly bytesSincePreviousProbe: number
  /** The bytes in flight and the size of the window when the probe was sent. */
  readonly inFlightBytes: number
  readonly windowSizeBytes: number
  /** True if the link was empty, so that this probe measures the base delay. */
  readonly measuresBaseDelay: boolean
}

export class SendWindow {
  readonly #sendProbe: () => void
  readonly #pendingProbes: Probe[] = []
  #sizeBytes: number = windowBytes.initial
  #inFlightBytes = 0
  #bytesSinceProbe = 0
  #baseDelay = { oneWay: 0, roundTrip: 0 }
  #baseMeasuredAt = Number.NEGATIVE_INFINITY
  /**
   * When a probe last showed a short queueing delay. If all probes since then were slow, the cause may be a
   * longer route instead of a queue. The delay of the empty link is then measured again.
   */
  #lastShortQueueingDelayAt = 0
  #windowLastFullAt = Number.NEGATIVE_INFINITY
  #lastUsedAt = 0

  constructor(sendProbe: () => void) {
    this.#sendProbe = sendProbe
  }

  /**
   * Returns how many bytes may be sent now. Call this only if there are bytes to send. A result of 0 means
   * that an acknowledgement is outstanding.
   */
  availableBytes(now: number): number {
    if (this.#pendingProbes.length === 0) {
      if (now - this.#lastUsedAt > unusedWindowTtlMs)
        this.#sizeBytes = Math.min(this.#sizeBytes, windowBytes.local)
      if (now - this.#baseMeasuredAt > baseDelayTtlMs.idle) {
        this.#baseMeasuredAt = now
        this.#startProbe(now, { measuresBaseDelay: true })
      }
      // Send a probe if one is due. Sent bytes count as in flight until the peer acknowledges a later probe.
      // No probe is pending here, so without a new one a full window would stay full for ever.
      this.#probeIfDue(now)
    } else if (now - Math.max(this.#baseMeasuredAt, this.#lastShortQueueingDelayAt) > baseDelayTtlMs.busy) {
      if (this.#bytesSinceProbe > 0) this.#startProbe(now, { measuresBaseDelay: false })
      return 0
    }
    // Send at most a quarter of the window at a time, so that the peer can acknowledge each part separately.
    // Otherwise the link would be idle until the whole window is acknowledged.
    if (this.#inFlightBytes < this.#sizeBytes)
      return Math.min(this.#sizeBytes - this.#inFlightBytes, this.#sizeBytes >> 2)
    this.#windowLastFullAt = now
    return 0
  }

  recordSent(bytes: number, now: number): void {
    this.#inFlightBytes += bytes
    this.#bytesSinceProbe += bytes
    if (this.#inFlightBytes > this.#sizeBytes / 2) this.#lastUsedAt = now
    this.#probeIfDue(now)
  }

  /**
   * Handles the acknowledgement of the oldest probe, which reached the peer at `peerTime` by the peer's
   * clock. Returns false if the acknowledgement is invalid.
   */
  onAcknowledgement({ peerTime, now }: { readonly peerTime: number; readonly now: number }): boolean {
    const probe = this.#pendingProbes.shift()
    if (probe === undefined || !Number.isFinite(peerTime)) return false
    this.#inFlightBytes -= probe.bytesSincePreviousProbe
    const oneWayMs = peerTime - probe.sentAt
    const roundTripMs = Math.max(now - probe.sentAt, 0.01)
    if (probe.measuresBaseDelay) {
      this.#baseDelay = { oneWay: oneWayMs, roundTrip: roundTripMs }
      return true
    }
    this.#baseDelay = {
      oneWay: Math.min(this.#baseDelay.oneWay, oneWayMs),
      roundTrip: Math.min(this.#baseDelay.roundTrip, roundTripMs),
    }
    const queueingDelayMs = Math.min(oneWayMs - this.#baseDelay.oneWay, roundTripMs)
    const targetDelayMs = Math.min(2 * this.#baseDelay.roundTrip, maxQueueingDelayMs)
    if (queueingDelayMs < targetDelayMs / 2) this.#lastShortQueueingDelayAt = now
    // Returns the factor by which the bytes in flight must change so that the queueing delay becomes `ms`.
    // The formula assumes that the link delivers the bytes in flight in one round trip.
    const windowFactorForDelay = (ms: number) =>
      Math.min((roundTripMs - queueingDelayMs + ms) / roundTripMs, maxGrowthFactor)
    const scaleWindow = (bytes: number) =>
      Math.max(
        bytes * windowFactorForDelay(targetDelayMs),
        Math.min(bytes * windowFactorForDelay(maxQueueingDelayMs), windowBytes.local),
      )
    let newSize = this.#sizeBytes
    if (queueingDelayMs > targetDelayMs) newSize = Math.min(newSize, scaleWindow(probe.windowSizeBytes))
    // Grow the send window only if it was full. A low delay with a half-empty window does not show that the
    // link can carry more.
    if (this.#windowLastFullAt >= probe.sentAt) newSize = Math.max(newSize, scaleWindow(probe.inFlightBytes))
    this.#sizeBytes = Math.round(Math.min(Math.max(newSize, windowBytes.min), windowBytes.max))
    return true
  }

  #probeIfDue(now: number): void {
    // Choose how many bytes to send between two delay probes. A probe costs as much as a message, so a small
    // window gets only two. A large window gets eight, so that acknowledgements free it in small steps.
    const probeIntervalBytes = Math.max(
      Math.min(this.#sizeBytes, windowBytes.local) * 0.45,
      this.#sizeBytes / 8,
    )
    if (this.#bytesSinceProbe >= probeIntervalBytes) this.#startProbe(now, { measuresBaseDelay: false })
  }

  #startProbe(sentAt: number, { measuresBaseDelay }: { readonly measuresBaseDelay: boolean }): void {
    this.#pendingProbes.push({
      sentAt,
      bytesSincePreviousProbe: this.#bytesSinceProbe,
      inFlightBytes: this.#inFlightBytes,
      windowSizeBytes: this.#sizeBytes,
      measuresBaseDelay,
    })
    this.#bytesSinceProbe = 0
    this.#sendProbe()
  }
}
