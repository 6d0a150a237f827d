// Lets only members of the cluster stay connected. The gate counts each non-member, tells it why it is
// refused, and logs the refusal once a minute.
//
// A non-member may be a node that lost its disk and needs to know whether a cluster exists. So it gets a
// response on every visit. Without a response it would conclude that there is no cluster.

/** The same refusal is logged again after this many milliseconds. */
const logAgainAfterMs = 60_000

/** A non-member may stay connected for this many milliseconds, in order to learn why it is refused. */
const nonMemberTimeoutMs = 1_000
const defaultMaxNonMembers = 4

/** The methods that the gate needs from a raw, unencrypted connection. */
export type RawConnection = {
  addEventListener(type: 'close', listener: () => void): void
  abort(reason: Error): void
}

/** Reports refusals, at most once a minute for each peer and cause. */
export class RefusalReporter {
  readonly #report: (peer: string | undefined, reason: string) => void
  readonly #loggedAt = new Map<string, number>()

  constructor(report: (peer: string | undefined, reason: string) => void) {
    this.#report = report
  }

  report(peer: string | undefined, cause: string, reason: string): void {
    const key = `${peer} ${cause}`
    if (this.#loggedAt.has(key) || this.#loggedAt.size >= 1_000) return
    this.#loggedAt.set(key, performance.now())
    this.#report(peer, reason)
  }

  /** Forgets old refusals, so that they can be reported again. Call this periodically. */
  forgetOldRefusals(now: number): void {
    for (const [key, at] of this.#loggedAt) if (now - at > logAgainAfterMs) this.#loggedAt.delete(key)
  }
}

/**
 * Checks incoming connections twice: when they open, and when the handshake has authenticated their peer id.
 */
export class PeerGate {
  readonly #isMember: (peer: string) => boolean
  readonly #refusals: RefusalReporter
  /** The connections that have not finished the handshake. */
  readonly #pendingHandshakes = new WeakSet<RawConnection>()
  /** The non-members that are currently connected in order to learn why they are refused. */
  readonly #nonMembers = new Set<string>()
  readonly #maxNonMembers: number
  #refusedCount = 0
  #isClosed = false

  constructor(
    isMember: (peer: string) => boolean,
    refusals: RefusalReporter,
    maxNonMembers: number = defaultMaxNonMembers,
  ) {
    this.#isMember = isMember
    this.#refusals = refusals
    this.#maxNonMembers = maxNonMembers
  }

  /**
   * The number of connections that were refused because the peer is not a member, or never finished the
   * handshake.
   */
  get refusedCount(): number {
    return this.#refusedCount
  }

  isBeingRefused(peer: string): boolean {
    return this.#nonMembers.has(peer)
  }

  /**
   * Tracks a new incoming connection. Always returns false (do not deny), because the peer is unknown until
   * the handshake ends.
   */
  trackHandshake(rawConnection: RawConnection): boolean {
    this.#pendingHandshakes.add(rawConnection)
    rawConnection.addEventListener('close', () => {
      if (this.#pendingHandshakes.delete(rawConnection) && !this.#isClosed) this.#refusedCount += 1
    })
    return false
  }

  /**
   * Whether to close an authenticated connection at once. Members are allowed. A non-member is counted, and
   * may stay for a second, in which each stream that it opens gets a refusal. Its connection is closed
   * without a response if too many non-members are connected, or if it already has a connection.
   */
  deniesConnection(peer: string, rawConnection: RawConnection): boolean {
    this.#pendingHandshakes.delete(rawConnection)
    if (this.#isClosed) return true
    if (this.#isMember(peer)) return false
    this.#refusedCount += 1
    this.#refusals.report(peer, 'stranger', `refused ${peer}: it is not a member of this cluster.`)
    if (this.#nonMembers.has(peer) || this.#nonMembers.size >= this.#maxNonMembers) return true
    this.#nonMembers.add(peer)
    const timer = setTimeout(
      () => rawConnection.abort(new Error('refused an unknown peer')),
      nonMemberTimeoutMs,
    )
    rawConnection.addEventListener('close', () => {
      clearTimeout(timer)
      this.#nonMembers.delete(peer)
    })
    return false
  }

  /** Denies all further connections, and stops counting refusals. */
  close(): void {
    this.#isClosed = true
  }
}
