// Decides whether a queued write is too close to its deadline to be sent. Its response would probably come too
// late, and the caller would get `outcome-unknown`. If the write is not sent, the caller knows that it had no effect.
//
// A burst may use nine tenths of its time in the queue. But under a lasting overload every write would then be
// sent that late. So once the queue has cost a write its time, the writes that wait at that moment get only a third.
//
// An outage excuses such a loss, because the cluster may be idle afterwards. But a node that this client has swamped
// decides no write in time either, until the client sends less. So the excuse ends when writes keep timing out in
// flight at a node that is ready.
// Times are values of `performance.now()`.

type Write = { readonly deadline: number; readonly hasFailedAttempt: boolean }
type Failure = { readonly endpoint: string; readonly mayHaveTakenEffect: boolean }

/** Writes that timed out in flight. A pause of two timeouts ends a series. */
type TimeoutSeries = {
  lastAt: number
  lastEndpoint: string
  /** When a node first answered a health check during this series. */
  reachedAt?: number
  nextProbeAt?: number
}

export class LateWrites {
  readonly #callTimeoutMs: number
  readonly #isReady: (endpoint: string) => Promise<boolean>
  /** The time that a write must have left to be sent: usually, and under an overload. */
  readonly #reserveMs: number
  readonly #overloadReserveMs: number
  /** The writes that left the queue with less than the reserve for an overload. */
  readonly #sentLate = new WeakSet<Write>()
  #lastOverloadAt = Number.NEGATIVE_INFINITY
  #lastOutcomeAt = Number.NEGATIVE_INFINITY
  /** The writes that began up to this time have waited through an outage. */
  #lastStartBeforeOutage = Number.NEGATIVE_INFINITY
  #timeouts: TimeoutSeries | undefined
  /** Until this time, or the next outcome, the node counts as swamped. */
  #swampedUntil = Number.NEGATIVE_INFINITY

  /** `isReady` sends a health check, and never rejects. */
  constructor(callTimeoutMs: number, isReady: (endpoint: string) => Promise<boolean>) {
    this.#callTimeoutMs = callTimeoutMs
    this.#isReady = isReady
    this.#reserveMs = callTimeoutMs / 10
    this.#overloadReserveMs = callTimeoutMs * (2 / 3)
  }

  hasWaitedTooLong({ deadline, hasFailedAttempt }: Write, now: number): boolean {
    if (hasFailedAttempt) return deadline - now < this.#reserveMs
    const startedAt = deadline - this.#callTimeoutMs
    // A swamped node must first work off the writes that have timed out, so a write may wait for only a tenth.
    if (now < this.#swampedUntil) return now - startedAt > this.#reserveMs
    return deadline - now < (startedAt < this.#lastOverloadAt ? this.#overloadReserveMs : this.#reserveMs)
  }

  /** Called when a write's turn has come. If it returns true, the caller must fail the write. */
  dropIfLate(write: Write, now: number): boolean {
    const isLate = this.hasWaitedTooLong(write, now)
    if (isLate) this.#recordLoss(write, now)
    else if (write.deadline - now < this.#overloadReserveMs) this.#sentLate.add(write)
    return isLate
  }

  /** Called when the cluster has decided a write. A failed condition also shows that the cluster works. */
  recordOutcome(now: number): void {
    this.#noticeOutage(now)
    this.#lastOutcomeAt = now
    this.#swampedUntil = now
    // The node may have answered only because an outage ended, which says nothing about the next one.
    const timeouts = this.#timeouts
    if (timeouts?.reachedAt !== undefined && now - timeouts.reachedAt < this.#callTimeoutMs / 3)
      delete timeouts.reachedAt
  }

  /** On a slow node the writes run out of time in flight, and so make room before any write is dropped. */
  recordFailedAttempt(write: Write, { endpoint, mayHaveTakenEffect }: Failure, now: number): void {
    if (write.deadline - now >= this.#reserveMs) return
    // A refused write leaves a node no work, so an outage with refusals stays an excuse however long it lasts.
    if (mayHaveTakenEffect)
      this.#timeouts = Object.assign(this.#timeoutsAt(now) ?? {}, { lastAt: now, lastEndpoint: endpoint })
    if (this.#sentLate.has(write)) this.#recordLoss(write, now)
  }

  #recordLoss({ deadline }: Write, now: number): void {
    this.#noticeOutage(now)
    const startedAt = deadline - this.#callTimeoutMs
    const timeouts = this.#timeoutsAt(now)
    if (timeouts !== undefined) void this.#probe(timeouts, now)
    const beganAmidTimeouts =
      timeouts?.reachedAt !== undefined && timeouts.reachedAt < startedAt && startedAt < timeouts.lastAt
    if (beganAmidTimeouts || startedAt > this.#lastStartBeforeOutage) this.#lastOverloadAt = now
    if (beganAmidTimeouts && now - this.#lastOutcomeAt > this.#callTimeoutMs)
      this.#swampedUntil = now + this.#callTimeoutMs
  }

  #timeoutsAt(now: number): TimeoutSeries | undefined {
    const timeouts = this.#timeouts
    return timeouts !== undefined && now - timeouts.lastAt <= 2 * this.#callTimeoutMs ? timeouts : undefined
  }

  async #probe(timeouts: TimeoutSeries, now: number): Promise<void> {
    if (now < (timeouts.nextProbeAt ?? now) || timeouts.reachedAt !== undefined) return
    timeouts.nextProbeAt = Number.POSITIVE_INFINITY
    if (await this.#isReady(timeouts.lastEndpoint)) timeouts.reachedAt = performance.now()
    timeouts.nextProbeAt = now + this.#reserveMs
  }

  /** In an outage no write is decided for so long that even the reserve for an overload would save none. */
  #noticeOutage(now: number): void {
    const since = now - this.#overloadReserveMs
    if (this.#lastOutcomeAt <= since) this.#lastStartBeforeOutage = since
  }
}
