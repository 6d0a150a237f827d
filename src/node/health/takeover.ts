// Lets followers replace a leader whose links are so thin that it cannot hand over in time (rule 14).
//
// On such links even control messages take many seconds, yet something keeps arriving, so no election timeout
// ends. The followers therefore tell each other how long they wait, and need no message from the leader.

import { majority } from '../../raft/quorum.ts'
import type { MemberId } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'
import type { Replica } from '../replica/replica.ts'
import type { LinkMeter, LinkWait } from './link-meter.ts'
import {
  beats,
  type LinkTrial,
  slowSamplesBeforeTrial,
  type TrialRequest,
  trialBytesFor,
} from './link-trial.ts'

type TakeoverOptions = NodeContext & {
  readonly replica: Replica
  readonly linkMeter: LinkMeter
  readonly linkTrial: LinkTrial
}

/** A leader whose link carries more may only be busy, which it alone can tell. Its messages arrive in time. */
const maxBytesPerSecond = 256 * 1024

/** A leader is overdue if round trips take this long, which no pause below the election timeout explains. */
const overdue = { electionTimeouts: 2, minMs: 2000 } as const

/** A node takes over at most once in this many milliseconds, so that leadership cannot circle quickly. */
const restMs = 600_000

/** The followers campaign this many ticks apart, so that they do not split the vote. */
const ticksBetweenCandidates = 2

export class Takeover {
  readonly #options: TakeoverOptions
  #dueTicks = 0
  #restsUntil = Number.NEGATIVE_INFINITY

  constructor(options: TakeoverOptions) {
    this.#options = options
  }

  /** This follower's wait for a leader behind a thin link; undefined for any other leader. */
  get waitForLeader(): LinkWait | undefined {
    const { replica, linkMeter } = this.#options
    const { leader } = replica.raft
    const wait = leader === undefined ? undefined : linkMeter.sustainedWait(leader, slowSamplesBeforeTrial)
    return wait !== undefined && wait.bytesPerSecond <= maxBytesPerSecond ? wait : undefined
  }

  /** The trial that the leader would ask for, if a majority waits for that leader. */
  get trialRequest(): TrialRequest | undefined {
    const { leader } = this.#options.replica.raft
    const wait = this.waitForLeader
    if (leader === undefined || wait === undefined || this.#majorityWaiting(0).length === 0) return undefined
    return { leader, bytes: trialBytesFor(wait) }
  }

  /** Call this twice a second. */
  tick({ mayLead }: { readonly mayLead: boolean }): void {
    const { self, replica, linkTrial, electionMs, clock, logger } = this.#options
    const wait = this.waitForLeader
    const isBetter = mayLead && wait !== undefined && beats(linkTrial.result, replica.raft.leader, wait)
    const overdueMs = Math.max(overdue.minMs, overdue.electionTimeouts * electionMs)
    const position = isBetter ? this.#majorityWaiting(overdueMs).indexOf(self) : -1
    this.#dueTicks = position < 0 ? 0 : this.#dueTicks + 1
    if (position < 0 || this.#dueTicks <= position * ticksBetweenCandidates) return
    if (clock.monotonic() < this.#restsUntil || !replica.takeOver()) return
    this.#restsUntil = clock.monotonic() + restMs
    logger.warn(
      { event: logEvents.slowLinksHandover },
      "campaigning, because the leader's links are too slow",
    )
  }

  /** The voters that wait at least `ms` for the leader of this term, in order. Empty unless they are a majority. */
  #majorityWaiting(ms: number): readonly MemberId[] {
    const { self, replica, status } = this.#options
    const { term, log } = replica.raft
    const reportedMs = (peer: MemberId) =>
      status(peer)?.term === term ? status(peer)?.links?.leaderMs : undefined
    const voters = log.voters.filter(
      (peer) => ((peer === self ? this.waitForLeader?.ms : reportedMs(peer)) ?? -1) >= ms,
    )
    return voters.length >= majority(log.voters.length) ? voters.sort() : []
  }
}
