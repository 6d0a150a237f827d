// Tests whether this follower's links could carry much more than those of a leader that waits for its links
// (rule 14).
//
// The links between followers are idle, so they look fast even if they are as thin as the leader's. In a
// trial the follower loads them with filler, and times how soon a majority without the leader has it.

import { majority } from '../../raft/quorum.ts'
import type { MemberId } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { minSpeedRatio } from '../replica/disk-meter.ts'
import type { LinkReport } from '../transport.ts'
import type { LinkWait } from './link-meter.ts'

type LinkTrialOptions = Pick<NodeContext, 'self' | 'clock' | 'status'> & {
  readonly transport: Pick<NodeContext['transport'], 'send'>
}

/**
 * The filler for each voter in one round. Links that would need more than `max` do not count as slow, because
 * the trial itself would burden the cluster.
 */
export const trialBytes = { min: 64 * 1024, max: 8 * 1024 * 1024 } as const

/** The time from one round to the next, within which a majority must answer. */
const trialRoundMs = 500

/** A trial has several rounds, because a rate limiter lets the first burst pass. */
const roundCount = 4

/** The pause after a trial doubles while the same member keeps asking, because filler delays thin links. */
const pauseMs = { min: 2000, max: 60_000 } as const

const resultTtlMs = 5000

/** A trial begins early, so that its result is there when the links have stayed slow. */
export const slowSamplesBeforeTrial = 2

export type TrialRequest = { readonly leader: MemberId; readonly bytes: number }

/** The filler that much better links than these carry in one round. */
export function trialBytesFor({ bytesPerSecond }: LinkWait): number {
  return Math.max(trialBytes.min, Math.ceil((minSpeedRatio * bytesPerSecond * trialRoundMs) / 1000))
}

/** Whether a trial has shown much better links than those of this leader. */
export function beats(trial: LinkReport['trial'], leader: MemberId | undefined, wait: LinkWait): boolean {
  // Accept less filler than a new trial would have, because the rate varies during a trial.
  return (
    trial !== undefined &&
    trial.leader === leader &&
    trial.ms * minSpeedRatio <= wait.ms &&
    trial.bytes >= trialBytesFor(wait) / 2
  )
}

type RunningTrial = TrialRequest & {
  readonly neededAnswers: number
  readonly round: number
  readonly sentAt: number
  /** The voters that have answered in this round. */
  readonly answered: Set<MemberId>
  slowestRoundMs: number
}

export class LinkTrial {
  readonly #options: LinkTrialOptions
  #trial: RunningTrial | undefined
  #roundId = 0
  #passed: { readonly result: LinkReport['trial']; readonly at: number } | undefined
  #lastStart: { readonly asker: MemberId; readonly at: number; readonly pauseMs: number } | undefined

  constructor(options: LinkTrialOptions) {
    this.#options = options
  }

  /** Undefined unless this node has just passed a trial. */
  get result(): LinkReport['trial'] {
    const passed = this.#passed
    return passed && this.#options.clock.monotonic() - passed.at < resultTtlMs ? passed.result : undefined
  }

  /** Call this every `trialRoundMs`. */
  tick(voters: readonly MemberId[], ownRequest: TrialRequest | undefined): void {
    const trial = this.#trial
    this.#trial = undefined
    if (trial === undefined) this.#beginIfAsked(voters, ownRequest)
    else if (trial.answered.size >= trial.neededAnswers) this.#beginRound(trial, trial.answered)
  }

  onAnswer(peer: MemberId, id: number): void {
    const trial = this.#trial
    if (trial === undefined || id !== this.#roundId || trial.answered.has(peer)) return
    if (trial.answered.add(peer).size !== trial.neededAnswers) return
    const now = this.#options.clock.monotonic()
    trial.slowestRoundMs = Math.max(trial.slowestRoundMs, Math.ceil(now - trial.sentAt))
    if (trial.round < roundCount) return
    this.#trial = undefined
    if (trial.slowestRoundMs <= trialRoundMs)
      this.#passed = {
        result: { leader: trial.leader, bytes: trial.bytes, ms: trial.slowestRoundMs },
        at: now,
      }
  }

  #beginIfAsked(voters: readonly MemberId[], ownRequest: TrialRequest | undefined): void {
    const { self, clock, status } = this.#options
    const asker = ownRequest?.leader ?? voters.find((peer) => status(peer)?.links?.trialBytes !== undefined)
    if (asker === undefined || !voters.includes(self)) return
    const peers = voters.filter((peer) => peer !== asker && status(peer)?.links !== undefined)
    const neededAnswers = majority(voters.length) - 1
    const now = clock.monotonic()
    const last = this.#lastStart
    const isRepeat = last?.asker === asker && now - last.at < 2 * pauseMs.max
    if (peers.length < neededAnswers || (isRepeat && now - last.at < last.pauseMs)) return
    this.#lastStart = {
      asker,
      at: now,
      pauseMs: isRepeat ? Math.min(2 * last.pauseMs, pauseMs.max) : pauseMs.min,
    }
    // A follower knows what has arrived. The leader also counts what is still queued, and so may ask too much.
    const bytes = Math.min(ownRequest?.bytes ?? status(asker)?.links?.trialBytes ?? 0, trialBytes.max)
    this.#beginRound({ leader: asker, bytes, neededAnswers, round: 0, slowestRoundMs: 0 }, peers)
  }

  #beginRound(before: Omit<RunningTrial, 'sentAt' | 'answered'>, peers: Iterable<MemberId>): void {
    const { transport, clock, status } = this.#options
    this.#trial = { ...before, round: before.round + 1, sentAt: clock.monotonic(), answered: new Set() }
    const probe = { type: 'linkProbe', id: ++this.#roundId, filler: ' '.repeat(before.bytes) } as const
    for (const peer of peers) if (status(peer)?.links !== undefined) transport.send(peer, probe)
  }
}
