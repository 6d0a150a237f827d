// Decides when a leader that still has a quorum transfers leadership on its own initiative, and to which
// voter. `leadership.ts` performs the transfer.

import type { Leadership } from './leadership.ts'
import type { Log } from './log.ts'
import type { Outbox } from './outbox.ts'
import type { StateFeed } from './state-feed.ts'
import type { MemberId, PeerSpeeds } from './types.ts'

type HandoverOptions = { readonly self: MemberId; readonly speeds?: PeerSpeeds | undefined }

type HandoverDependencies = {
  readonly log: Log
  readonly stateFeed: Pick<StateFeed, 'isStateLost'>
  readonly outbox: Pick<Outbox, 'isSaveStalled'>
}

export class Handover {
  readonly #options: HandoverOptions
  readonly #dependencies: HandoverDependencies

  constructor(options: HandoverOptions, dependencies: HandoverDependencies) {
    this.#options = options
    this.#dependencies = dependencies
  }

  /**
   * Whether the leader should give up leadership: it cannot save or apply entries, or a committed
   * configuration has removed it (thesis 4.2.2).
   */
  get shouldGiveUpLeadership(): boolean {
    return this.#dependencies.outbox.isSaveStalled || this.#cannotServe()
  }

  /**
   * Begins a leadership transfer if the leader should give up leadership. `hasNoTransferTimedOut` is false if
   * the previous transfer timed out at this tick. Returns `step-down` if the leader must give up leadership
   * and no voter takes over.
   */
  tick(
    leadership: Leadership,
    { now, hasNoTransferTimedOut }: { readonly now: number; readonly hasNoTransferTimedOut: boolean },
  ): 'lead' | 'step-down' {
    const forcedSuccessor = leadership.forcedSuccessor(now)
    if (
      this.#waitsForDisk(leadership, now) ||
      (!this.shouldGiveUpLeadership && forcedSuccessor === undefined)
    )
      return 'lead'
    if (!hasNoTransferTimedOut) return 'step-down'
    if (leadership.isTransferring) return 'lead'
    const successor =
      forcedSuccessor ?? this.#fasterSuccessor(leadership, now) ?? leadership.bestSuccessor(now)
    if (successor === undefined) return 'step-down'
    leadership.transferTo(successor, now, { isForced: forcedSuccessor !== undefined })
    return 'lead'
  }

  #cannotServe(): boolean {
    const { log, stateFeed } = this.#dependencies
    const isVoter = log.member(this.#options.self)?.voter === true
    const isRemoved = !isVoter && log.configuration.index <= log.commitIndex
    return isRemoved || stateFeed.isStateLost
  }

  /**
   * Whether the leader keeps leading although its write to disk has stalled. It does so if no other voter has
   * a faster disk, because an election would depend on the same slow disks (rule 14).
   */
  #waitsForDisk(leadership: Leadership, now: number): boolean {
    const { log, outbox } = this.#dependencies
    if (!outbox.isSaveStalled || this.#cannotServe()) return false
    if (log.voters.every((voter) => voter === this.#options.self)) return true
    return leadership.bestSuccessor(now) !== undefined && this.#fasterSuccessor(leadership, now) === undefined
  }

  #fasterSuccessor(leadership: Leadership, now: number): MemberId | undefined {
    if (!this.#dependencies.outbox.isSaveStalled) return undefined
    return leadership.bestSuccessor(now, (peer) => this.#options.speeds?.isFaster(peer) ?? true)
  }
}
