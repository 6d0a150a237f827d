// Decides when this replica starts an election, and counts the votes. It owns the election timers, and knows
// whether a leader was heard recently.
//
// Its inputs are events, each with the current tick. It returns `pre-vote` when it is time to request
// pre-votes, and `campaign`, `won` or `lost` when the responses decide the round. The term and the vote are
// in `term-and-vote.ts`, so nothing in this file needs to be durable.

import type { Log } from './log.ts'
import { tally } from './quorum.ts'
import type { MemberId, Message, Role } from './types.ts'

/** All times are in ticks. The caller of the core decides how long a tick is. */
export type ElectionOptions = {
  readonly self: MemberId
  /** The minimum election timeout. Each actual timeout is drawn at random from 1 to 1.5 times this value. */
  readonly electionTicks: number
  /**
   * The longest that a follower waits before its first pre-vote, after its connections to the leader have
   * closed (`safety.md`, rule 12).
   */
  readonly failoverTicks: number
  /** How long a replica defers its own campaign after it learns that another replica campaigns. */
  readonly deferTicks: number
  /** Returns a number from 0 (inclusive) to 1 (exclusive). A seeded generator makes a run repeatable. */
  readonly random: () => number
  /**
   * True if the cluster was just bootstrapped. It has never had a leader, so the first election need not wait
   * for a timeout.
   */
  readonly isNewCluster?: boolean
}

/**
 * The result of the votes so far: `open` (undecided), `campaign` (the pre-vote is won, so request real
 * votes), `won` (become leader) or `lost` (give up).
 */
export type VoteResult = 'open' | 'campaign' | 'won' | 'lost'

/** This replica's own pre-vote or election for `term`. Only responses for that same term count. */
type Candidacy = {
  readonly role: 'preCandidate' | 'candidate'
  readonly term: number
  readonly votesByMember: Map<MemberId, boolean>
}

/**
 * The schedule of a fast failover, in which a replica starts pre-votes without waiting for the election
 * timeout. A fast failover begins when the connections to the leader close, or when a new cluster starts.
 */
type FailoverSchedule = { attempt: number; nextPreVoteAt: number }

const maxFailoverAttempts = 3

/**
 * Lengthens the election timeout if elections keep failing, because on slow disks saving a vote may take
 * longer than the timeout. After `afterTerms` terms without a leader, each further term adds `electionTicks`
 * to the timeout. The timeout grows to at most `max` times `electionTicks`.
 */
const timeoutBackoff = { afterTerms: 4, max: 4 } as const

export class Election {
  readonly #options: ElectionOptions
  readonly #log: Log
  /**
   * The pre-vote or election in progress. The candidacy ends when the term changes, when a leader sends a
   * message, or when this replica starts its next pre-vote or election.
   */
  #candidacy: Candidacy | undefined
  /**
   * The tick at which this replica starts a pre-vote, unless it first hears from a leader or grants a vote.
   */
  #electionTimeoutAt = 0
  /**
   * The tick at which this replica last heard from a leader. A starting process assumes that it has just
   * heard from one, because it may have done so before its restart (rule 11). Undefined once this replica
   * considers the leader dead.
   */
  #leaderHeardAt: number | undefined = 0
  /** This replica starts no pre-vote before this tick, because another replica campaigns. */
  #campaignDeferredUntil = 0
  #failover: FailoverSchedule | undefined
  /**
   * The leader whose connections have closed. Until the next election timeout, this replica expects no vote
   * from that member.
   */
  #disconnectedLeader: MemberId | undefined
  #leaderlessTerms = 0

  /** Starts the election timer at tick 0. */
  constructor(options: ElectionOptions, log: Log) {
    this.#options = options
    this.#log = log
    this.#restartTimeout(0)
    const { voters } = log
    if (!voters.includes(options.self)) return
    // A sole voter has no other leader to wait for.
    if (voters.length === 1) this.#electionTimeoutAt = 1
    if (options.isNewCluster === true) this.#beginFailover(undefined, 0)
  }

  /** The role of this replica while it does not lead. */
  get role(): Exclude<Role, 'leader'> {
    return this.#candidacy?.role ?? 'follower'
  }

  // ── time ─────────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Advances the timers of a replica that does not lead. Returns `pre-vote` if the caller should call
   * `startPreVote()` now. If the caller does not, the next chance comes after another timeout.
   */
  tick(now: number): 'pre-vote' | 'wait' {
    if (now < this.#campaignDeferredUntil) return 'wait'
    const failover = this.#failover
    if (now >= this.#electionTimeoutAt) {
      this.#failover = undefined
      this.#disconnectedLeader = undefined
    } else if (failover !== undefined && now >= failover.nextPreVoteAt && this.role !== 'candidate') {
      // Schedule another attempt of the fast failover, unless this replica is already a candidate. A
      // candidate keeps its election open until it wins, loses, or reaches the election timeout.
      failover.attempt += 1
      if (failover.attempt === maxFailoverAttempts) this.#failover = undefined
      else failover.nextPreVoteAt = now + this.#failoverDelay(failover.attempt)
    } else {
      return 'wait'
    }
    this.#restartTimeout(now)
    return 'pre-vote'
  }

  /** The tick at which this replica starts its next pre-vote, if no other event comes first. */
  get nextPreVoteAt(): number {
    const failoverAt =
      this.#failover === undefined || this.role === 'candidate'
        ? this.#electionTimeoutAt
        : this.#failover.nextPreVoteAt
    return Math.max(this.#campaignDeferredUntil, Math.min(this.#electionTimeoutAt, failoverAt))
  }

  #restartTimeout(now: number): void {
    const { electionTicks, random } = this.#options
    const timeoutTicks = electionTicks * (1 + Math.max(0, this.#leaderlessTerms - timeoutBackoff.afterTerms))
    this.#electionTimeoutAt = now + timeoutTicks + Math.floor((random() * timeoutTicks) / 2)
  }

  /**
   * Counts one more term without a leader. Several such terms in a row lengthen the election timeout (see
   * `timeoutBackoff`). Call this before `becomeFollower` or `campaign` if the term is new.
   */
  countNewTerm(): void {
    this.#leaderlessTerms = Math.min(
      this.#leaderlessTerms + 1,
      timeoutBackoff.afterTerms + timeoutBackoff.max - 1,
    )
  }

  #beginFailover(disconnectedLeader: MemberId | undefined, now: number): void {
    this.#leaderHeardAt = undefined
    this.#disconnectedLeader = disconnectedLeader
    this.#failover = { attempt: 0, nextPreVoteAt: now + this.#failoverDelay(0) }
  }

  #failoverDelay(attempt: number): number {
    const votersInOrder = this.#failoverOrder
    const relativePosition =
      Math.max(0, votersInOrder.indexOf(this.#options.self)) / Math.max(1, votersInOrder.length - 1)
    const jitter = this.#options.random()
    return Math.max(
      1,
      Math.round((1 + relativePosition * (this.#options.failoverTicks - 2) + jitter) * 2 ** attempt),
    )
  }

  /** The voters other than the disconnected leader, in the order in which they start their pre-votes. */
  get #failoverOrder(): readonly MemberId[] {
    return this.#log.voters.filter((peer) => peer !== this.#disconnectedLeader).sort()
  }

  // ── leaders ──────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Whether this replica heard from a leader within the last election timeout. If so, it supports no other
   * candidate (rule 11).
   */
  heardLeaderRecently(now: number): boolean {
    return this.#leaderHeardAt !== undefined && now - this.#leaderHeardAt < this.#options.electionTicks
  }

  /**
   * Records a message from the leader of this term. That restarts the election timer, cancels a fast
   * failover, and ends the wait for another replica's campaign.
   */
  recordLeaderContact(now: number): void {
    this.#campaignDeferredUntil = now
    this.#leaderHeardAt = now
    this.#leaderlessTerms = 0
    this.#failover = undefined
    this.#disconnectedLeader = undefined
    this.#restartTimeout(now)
  }

  /**
   * Starts an early election (a fast failover), because the connections to the leader have closed (rule 12).
   * Returns `pre-vote` if this replica should start a pre-vote at once, which only the remaining voter with
   * the lowest id does. The other voters may not have noticed the loss yet, and may refuse. So this pre-vote
   * does not use up one of the scheduled attempts.
   */
  onLeaderDisconnected(leader: MemberId, now: number): 'pre-vote' | 'wait' {
    // Cancel any delay that an earlier campaign of another replica has imposed. That delay ends at the same
    // tick on all followers. They would all campaign at that tick instead of one after the other, and split
    // the vote.
    this.#campaignDeferredUntil = now
    this.#beginFailover(leader, now)
    return this.#failoverOrder[0] === this.#options.self ? 'pre-vote' : 'wait'
  }

  /**
   * Records that this replica has lost its quorum as leader. It knows of no other leader, so it grants votes
   * at once.
   */
  onQuorumLost(): void {
    this.#leaderHeardAt = undefined
  }

  // ── votes for others ─────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Records that this replica has granted a pre-vote. If two replicas start pre-votes at the same moment,
   * each would grant the other's and then campaign against it. So the replica with the larger id abandons its
   * own pre-vote.
   */
  onPreVoteGranted(candidate: MemberId, now: number): void {
    if (this.role === 'preCandidate' && candidate < this.#options.self) this.#candidacy = undefined
    this.deferCampaign(now)
  }

  onVoteGranted(now: number): void {
    this.deferCampaign(now)
    this.#restartTimeout(now)
  }

  /**
   * Gives another replica's campaign time to succeed. Campaigning for the next term now could depose that
   * replica just after it has won.
   */
  deferCampaign(now: number): void {
    this.#campaignDeferredUntil = now + this.#options.deferTicks
  }

  /**
   * Extends the time for which this replica leaves the election to another candidate. Call this at each tick
   * while a save is running. That save may contain the vote that the candidate waits for, and the candidate's
   * disk is probably just as slow.
   */
  extendDeferral(now: number): void {
    if (now < this.#campaignDeferredUntil) this.deferCampaign(now)
  }

  // ── this replica's attempt ───────────────────────────────────────────────────────────────────────────────────

  /**
   * Starts a pre-vote, which asks whether this replica could win an election in `term`. Returns `campaign` if
   * this replica is the only voter.
   */
  startPreVote(term: number): VoteResult {
    this.#candidacy = {
      role: 'preCandidate',
      term,
      votesByMember: this.#initialVotes().set(this.#options.self, true),
    }
    return this.#tallyVotes(this.#candidacy)
  }

  /**
   * Starts an election in `term`. This replica's own vote arrives like any other, and counts only once it is
   * durable (rule 5).
   */
  campaign(term: number, now: number): void {
    this.#restartTimeout(now)
    this.#candidacy = { role: 'candidate', term, votesByMember: this.#initialVotes() }
  }

  /**
   * The votes with which an election or pre-vote begins. The disconnected leader counts as having refused, so
   * that a split vote among the other voters fails at once and is retried.
   */
  #initialVotes(): Map<MemberId, boolean> {
    return new Map(this.#disconnectedLeader === undefined ? [] : [[this.#disconnectedLeader, false]])
  }

  /** Counts a vote or pre-vote. Ignores a vote that does not belong to the round in progress. */
  countVote({ from, preVote, askedTerm, granted }: Extract<Message, { type: 'vote' }>): VoteResult {
    const candidacy = this.#candidacy
    if (candidacy?.role !== (preVote ? 'preCandidate' : 'candidate') || candidacy.term !== askedTerm)
      return 'open'
    candidacy.votesByMember.set(from, granted)
    return this.#tallyVotes(candidacy)
  }

  #tallyVotes({ role, votesByMember }: Candidacy): VoteResult {
    const result = tally(this.#log.voters, votesByMember)
    return result === 'won' && role === 'preCandidate' ? 'campaign' : result
  }

  /** Ends this replica's candidacy, because it now follows a leader or waits for one. */
  becomeFollower(now: number): void {
    this.#candidacy = undefined
    this.#restartTimeout(now)
  }

  /** Ends this replica's candidacy and any failover, because it has become leader. */
  becomeLeader(): void {
    this.#leaderlessTerms = 0
    this.#candidacy = undefined
    this.#failover = undefined
    this.#disconnectedLeader = undefined
  }
}
