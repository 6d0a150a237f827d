// The consensus core, a pure state machine. Messages, proposals and ticks go in, and actions for the caller
// come out (see `types.ts`).
//
// `README.md` in this folder explains the protocol, with a picture of the log, and describes each file. This
// file tracks the role and the current leader, and dispatches every input to the other files.

import { assert } from './assert.ts'
import { Election, type ElectionOptions, type VoteResult } from './election.ts'
import { Follower, type FollowerOptions, type LogMessage } from './follower.ts'
import { Handover } from './handover.ts'
import { type FetchRequest, Leadership } from './leadership.ts'
import { Log, type RecoveredLog } from './log.ts'
import { countsAsMember, isRolledBack } from './log-identity.ts'
import { Outbox, type OutboxOptions, type SaveAction } from './outbox.ts'
import type { Progress } from './progress.ts'
import { majority } from './quorum.ts'
import type { PendingRead } from './read-rounds.ts'
import {
  type ApplyAction,
  type FetchAction,
  type InstallAction,
  StateFeed,
  type StateFeedOptions,
} from './state-feed.ts'
import { TermAndVote, type TermAndVoteOptions } from './term-and-vote.ts'
import type {
  Action,
  ChangeResult,
  Configuration,
  Entry,
  LeaderTerm,
  LogIdentity,
  MemberId,
  Message,
  MessageBody,
  PeerSpeeds,
  ProposalResult,
  RaftStatus,
  ReadResult,
  Role,
  Snapshot,
} from './types.ts'

/** All times are in ticks. The caller of the core decides how long a tick is. */
export type RaftOptions = ElectionOptions &
  OutboxOptions &
  TermAndVoteOptions &
  FollowerOptions &
  StateFeedOptions & {
    readonly log: RecoveredLog
    readonly heartbeatTicks: number
    readonly appendBytes: number
    readonly windowBytes: number
    /** How many bytes of entries stay cached in memory, for followers that lag slightly. */
    readonly cacheBytes: number
    readonly maxReads: number
    /** Reports which members are slow. If omitted, all other members count as healthy. */
    readonly speeds?: PeerSpeeds | undefined
    /** Whether every member understands `saved`, so that followers may commit by themselves (rule 40). */
    readonly mayAnnounceSaves: () => boolean
  }

/**
 * A replica that has lost its state machine cannot serve as leader, so it normally does not campaign. It does
 * campaign after this many election timeouts without a leader, because it may have the longest log, in which
 * case no other voter can win. It then leads only until another voter has copied that log, and transfers
 * leadership.
 */
const timeoutsBeforeCampaignWithoutState = 3

/**
 * A former leader whose entries did not get through starts no pre-vote for this many election timeouts. Its
 * log is the longest, so it would win and be as slow as before (rule 14).
 */
const timeoutsOfAbstention = 3

/**
 * The message types that a replica ignores unless the sender still has the log that the configuration records
 * for it (rule 7). Messages of leaders and candidates are accepted from other logs too, because this
 * replica's configuration may be out of date.
 */
const messageTypesRequiringRecordedLog: { readonly [Type in Message['type']]?: true } = {
  vote: true,
  appended: true,
  appendRejected: true,
  heartbeatAnswer: true,
  readIndex: true,
}

export class Raft {
  readonly #options: RaftOptions
  readonly #self: MemberId
  readonly #log: Log
  readonly #election: Election
  readonly #outbox: Outbox
  readonly #stateFeed: StateFeed
  readonly #termAndVote: TermAndVote
  readonly #follower: Follower
  readonly #handover: Handover

  /** The leader of this term; undefined until this replica hears from it. */
  #leader: MemberId | undefined
  /**
   * A leader that this replica ignores for one term, because that leader lacks committed entries. That
   * happens if the leader was restored from an old copy of its data (see `RaftStatus.outdatedLeader`).
   */
  #ignoredLeader: LeaderTerm | undefined
  /** True if this replica's latest campaign was triggered by a leadership transfer. */
  #isCampaignFromTransfer = false
  /** Defined only while this replica leads. Otherwise `#election` knows the role. */
  #leadership: Leadership | undefined
  /** The latest term in which this process has led. */
  #lastLedTerm: number | undefined

  /** The number of ticks since this core was created. */
  #now = 0
  /** The last tick at which this replica knew a leader. */
  #leaderKnownAt = 0
  /** This replica starts no pre-vote before this tick, unless it has followed another leader meanwhile. */
  #abstainsUntil = 0
  /** The results of `readIndex` calls that `ready()` has not returned yet. */
  #readResults: ReadResult[] = []
  /** The fetch in progress that reads entries from disk for a follower. */
  #runningFetch:
    | { readonly action: FetchAction; readonly request: FetchRequest; readonly term: number }
    | undefined

  constructor(options: RaftOptions) {
    assert(options.electionTicks > options.heartbeatTicks, 'heartbeats come within an election timeout')
    this.#options = options
    this.#self = options.self
    this.#log = new Log(options.log, { cacheBytes: options.cacheBytes })
    this.#termAndVote = new TermAndVote(options, this.#log)
    this.#election = new Election(options, this.#log)
    this.#outbox = new Outbox(options, this.#log)
    this.#stateFeed = new StateFeed(options, this.#log)
    const logAndStateFeed = { log: this.#log, stateFeed: this.#stateFeed }
    this.#follower = new Follower(options, {
      ...logAndStateFeed,
      termAndVote: this.#termAndVote,
      send: (to, body) => this.#send(to, body),
      sendAfterSave: (to, body) => this.#sendAfterSave(to, body),
    })
    this.#handover = new Handover(options, { ...logAndStateFeed, outbox: this.#outbox })
  }

  get status(): RaftStatus {
    return {
      role: this.role,
      term: this.term,
      leader: this.#leader,
      lastIndex: this.#log.lastIndex,
      savedIndex: this.#log.savedIndex,
      commitIndex: this.#log.commitIndex,
      appliedIndex: this.#log.appliedIndex,
      unappliedBytes: this.#log.unappliedBytes,
      isTransferringLeadership: this.isTransferringLeadership,
      baseIndex: this.#log.base.index,
      isStateLost: this.#stateFeed.isStateLost,
      isSnapshotPending: this.#stateFeed.isSnapshotPending,
      identity: this.#termAndVote.identity,
      isRebuilding: this.#termAndVote.isRebuilding,
      outdatedLeader: this.#ignoredLeader?.term === this.term ? this.#ignoredLeader : undefined,
    }
  }

  get role(): Role {
    return this.#leadership === undefined ? this.#election.role : 'leader'
  }

  get term(): number {
    return this.#termAndVote.term
  }

  get leader(): MemberId | undefined {
    return this.#leader
  }

  get isRebuilding(): boolean {
    return this.#termAndVote.isRebuilding
  }

  get isTransferringLeadership(): boolean {
    return this.#leadership?.isTransferring ?? false
  }

  get log(): Log {
    return this.#log
  }

  /** The number of ticks since this core was created. */
  get ticks(): number {
    return this.#now
  }

  /** True if a save has taken too long, and no save has finished since. */
  get isDiskStalled(): boolean {
    return this.#outbox.isSaveStalled
  }

  /** The replication progress of each follower. Undefined if this replica does not lead. */
  get progress(): ReadonlyMap<MemberId, Progress> | undefined {
    return this.#leadership?.progress
  }

  // ── inputs ───────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * How many of the next ticks would change nothing, unless another input arrives. The caller may sleep
   * through them, and pass them to `tick()` together with the tick that follows.
   */
  get skippableTicks(): number {
    if (this.#outbox.isSaving) return 0
    const leadership = this.#leadership
    const dueTick = leadership === undefined ? this.#election.nextPreVoteAt : leadership.nextWorkAt(this.#now)
    return leadership !== undefined && this.#handover.shouldGiveUpLeadership
      ? 0
      : Math.max(0, dueTick - this.#now - 1)
  }

  /**
   * Advances time by `tickCount` ticks. `tickCount` may exceed 1 only if all ticks but the last were quiet
   * (see `skippableTicks`).
   */
  tick(tickCount = 1): void {
    assert(tickCount === 1 || tickCount <= this.skippableTicks + 1, 'only quiet ticks are passed together')
    this.#now += tickCount
    if (this.#leader !== undefined) this.#leaderKnownAt = this.#now
    this.#outbox.tick()
    if (this.#outbox.isSaving && !this.#outbox.isSaveStalled) this.#election.extendDeferral(this.#now)
    if (this.#leadership !== undefined) this.#tickLeader(this.#leadership, tickCount)
    else if (this.#election.tick(this.#now) === 'pre-vote') this.#startPreVote()
  }

  /**
   * Handles a message from a member whose peer key the transport has verified. `sender` is the identity of
   * that member's log, or undefined for a node before command version 9.
   */
  step(message: Message, sender: LogIdentity | undefined): void {
    assert(
      message.to === this.#self && message.from !== this.#self,
      'a message comes from another member to this one',
    )
    if (!this.#acceptsSender(message, sender)) return
    switch (message.type) {
      case 'preVote':
        this.#onPreVote(message)
        return
      case 'requestVote':
        this.#onRequestVote(message)
        return
      case 'readIndex':
        this.#onReadIndex(message)
        return
      case 'readIndexAnswer':
        // Accept the response in any term. The leader confirmed the index after this replica had sent its
        // request, and request ids never repeat.
        this.#addReadResult(message.id, message.index, message.term)
        return
      case 'vote':
        if (message.term > this.term) this.#becomeFollower(message.term, undefined)
        else this.#actOnVoteResult(this.#election.countVote(message))
        return
      case 'append':
      case 'heartbeat':
      case 'commit':
      case 'saved':
      case 'snapshotNeeded':
      case 'timeoutNow':
        this.#onLeaderMessage(message)
        return
      case 'appended':
      case 'appendRejected':
      case 'heartbeatAnswer':
        if (message.term > this.term) this.#becomeFollower(message.term, undefined)
        else if (message.term === this.term) this.#leadership?.step(message, this.#now)
        return
      default:
        message satisfies never
    }
  }

  #acceptsSender({ type, from, term }: Message, sender: LogIdentity | undefined): boolean {
    if (from === this.#ignoredLeader?.leader && term === this.#ignoredLeader.term && term === this.term)
      return false
    const member = this.#log.member(from)
    if (member === undefined || countsAsMember(member, sender)) return true
    if (messageTypesRequiringRecordedLog[type]) return false
    // Detect a sender that was restored from an old copy of its data, because such a sender must not lead. A
    // committed configuration records a restart of each member, and that restart has certainly happened. If
    // the sender's log does not know of the restart, the log is a copy from before it.
    const committedMember = this.#log.committedConfiguration.configuration.members.find(
      ({ peer }) => peer === from,
    )
    return committedMember === undefined || sender === undefined || !isRolledBack(committedMember, sender)
  }

  /**
   * Appends commands to the leader's log. `awaitingMembers` lists the members whose clients wait for these
   * commands, by default all members. The leader lets those members commit the entry as soon as possible. The
   * other members learn of the commit with the next message or at the next tick, or at once if the cluster
   * was idle.
   */
  propose(data: Uint8Array, awaitingMembers?: readonly MemberId[]): ProposalResult {
    if (this.#leadership === undefined) return { type: 'refused', reason: 'not-leader' }
    if (this.#leadership.isTransferring) return { type: 'refused', reason: 'transferring' }
    const index = this.#log.lastIndex + 1
    this.#log.append([{ type: 'commands', index, term: this.term, data }])
    this.#leadership.notifyForClients(index, awaitingMembers)
    return { type: 'appended', index, term: this.term }
  }

  /**
   * Changes the membership by at most one voter, and by any number of learners. The change takes effect at
   * once, and no other change may begin until it is committed (thesis 4.1). A leader that is no longer a
   * voter keeps leading until then.
   */
  changeConfiguration(configuration: Configuration): ChangeResult {
    const leadership = this.#leadership
    if (leadership === undefined) return { type: 'refused', reason: 'not-leader' }
    if (leadership.isTransferring) return { type: 'refused', reason: 'transferring' }
    if (!leadership.isSettled) return { type: 'refused', reason: 'change-in-progress' }
    const oldVoters = new Set(this.#log.voters)
    const index = this.#log.lastIndex + 1
    this.#log.append([{ type: 'configuration', index, term: this.term, configuration }])
    const newVoters = new Set(this.#log.voters)
    assert(newVoters.size > 0, 'a configuration has voters')
    assert(
      oldVoters.symmetricDifference(newVoters).size <= 1,
      'majorities of two consecutive configurations meet',
    )
    leadership.configurationChanged(this.#now)
    leadership.notifyOnCommit(index)
    return { type: 'appended', index, term: this.term }
  }

  /**
   * Gives the log a new identity, because it has turned out to be an older copy, or is not the log that the
   * configuration records for this member. The identity must already be durable. The replica does not vote
   * until a committed configuration records the new identity.
   */
  renewLogIdentity(identity: LogIdentity): void {
    this.#termAndVote.renewLogIdentity(identity)
    if (this.role !== 'follower') this.#becomeFollower(this.term, undefined)
  }

  /**
   * Reports that the state machine is corrupt. The core issues no more apply actions, and the caller must not
   * pass the running one to `advance()`. The log and the vote are intact, so this replica still votes and
   * acknowledges. It transfers leadership, and leaves elections to the other voters until it has a state
   * again (rule 8).
   */
  loseState(): void {
    this.#stateFeed.markStateLost()
  }

  /**
   * Reports that the state machine was reopened and has applied the log up to `appliedIndex`. Applying
   * continues from there.
   */
  regainState(appliedIndex: number): void {
    this.#stateFeed.markStateRegained(appliedIndex)
  }

  /**
   * Offers a snapshot whose content the caller has stored durably beside the current state. Returns false if
   * the snapshot is not needed, because the state has already reached its index. Otherwise an `install`
   * action follows.
   */
  install(snapshot: Snapshot): boolean {
    if (!this.#stateFeed.offerSnapshot(snapshot)) return false
    // Adopt the term of the snapshot's last entry if that term is later. The entry becomes part of this log,
    // and Raft requires that no entry has a higher term than its replica.
    if (snapshot.term > this.term) this.#becomeFollower(snapshot.term, undefined)
    if (this.role === 'preCandidate' || this.role === 'candidate') this.#becomeFollower(this.term, undefined)
    return true
  }

  /** Reports that the caller has removed the applied entries up to `index` from the log on disk. */
  compact(index: number): void {
    this.#log.compact(index)
  }

  /**
   * Requests an index at which a linearizable read is safe. The result arrives in a `reads` action. If a
   * message is lost, no result arrives, and the caller must retry with another id. Never reuse an id, not
   * even after a restart, because the response to the earlier request may still arrive.
   */
  readIndex(id: number): void {
    if (this.#leadership !== undefined) this.#leadership.handleReadIndex({ requester: this.#self, id })
    // A replica that has lost its log sends no ReadIndex request. The leader would count the request as a
    // confirmation of its term, but this replica may have forgotten a vote in a later term (rule 19).
    else if (this.#leader !== undefined && !this.#termAndVote.isRebuilding)
      this.#send(this.#leader, { type: 'readIndex', id })
    else this.#readResults.push({ id, position: undefined })
  }

  /** Reports that part of a message from or to this member has arrived, which shows that the member is alive. */
  recordContact(peer: MemberId): void {
    if (this.#leadership !== undefined) this.#leadership.recordContact(peer, this.#now)
    else if (peer === this.#leader) this.#election.recordLeaderContact(this.#now)
  }

  /**
   * Reports that a member takes this replica for the leader of `term`. If this replica stepped down long ago,
   * its queued entries are still arriving over a thin link, and keep the followers from electing a leader. It
   * then ends the term, and returns true (rule 14).
   */
  onFollowed(term: number, isConnected: (peer: MemberId) => boolean): boolean {
    const isLongWithoutLeader =
      this.#leader === undefined && this.#now - this.#leaderKnownAt >= this.#options.electionTicks
    if (term !== this.term || term !== this.#lastLedTerm || !isLongWithoutLeader) return false
    this.#becomeFollower(term + 1, undefined)
    if (this.#otherVoters().filter(isConnected).length >= majority(this.#log.voters.length))
      this.#leaveElectionToOthers()
    for (const peer of this.#otherVoters()) this.#sendAfterSave(peer, { type: 'heartbeatAnswer', round: 0 })
    return true
  }

  /**
   * Reports that a member has restarted. Its log may have been rolled back unnoticed, so the leader probes it
   * again.
   */
  onPeerRestarted(peer: MemberId): void {
    this.#leadership?.onRestarted(peer, this.#now)
  }

  /**
   * Reports that the last connection to a member has closed. If that member was the leader, and this node did
   * not close the connection itself, the followers start an election within `failoverTicks`. Each follower's
   * delay depends on its position among the voters, so that their campaigns seldom collide (rule 12).
   */
  onPeerDisconnected(peer: MemberId, why: { readonly byUs: boolean }): void {
    this.#leadership?.onDisconnected(peer)
    if (why.byUs || this.role !== 'follower' || peer !== this.#leader || !this.#log.mayLead(this.#self))
      return
    this.#leader = undefined
    if (this.#election.onLeaderDisconnected(peer, this.#now) === 'pre-vote') this.#startPreVote()
  }

  /**
   * Transfers leadership to a voter. Returns false if this replica does not lead, or if `to` is not another
   * voter.
   */
  transferLeadership(to: MemberId): boolean {
    if (this.#leadership === undefined || !this.#otherVoters().includes(to)) return false
    this.#leadership.transferTo(to, this.#now)
    return true
  }

  /**
   * Campaigns as if the leader had asked for it. Call this only if a majority of the voters reports that the
   * leader is too slow (rules 11 and 14). Returns false if this replica cannot campaign.
   */
  takeOver(): boolean {
    if (this.role !== 'follower' || !this.#mayCampaign()) return false
    this.#campaign(true)
    return true
  }

  /** Stops leading or following. Call this before the replica falls silent for good. */
  forgetLeader(): void {
    this.#becomeFollower(this.term, undefined)
  }

  /** The voter that could take over soonest; undefined if this replica does not lead, or no voter could. */
  bestSuccessor(): MemberId | undefined {
    return this.#leadership?.bestSuccessor(this.#now)
  }

  // ── outputs ──────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Returns the actions that the caller must perform. Call this after every input, or after a group of
   * inputs.
   */
  ready(): Action[] {
    const actions: Action[] = []
    this.#leadership?.flush()
    this.#follower.commitSavedEntries()
    this.#termAndVote.endRebuildingIfAdmitted()
    const saveAction = this.#stateFeed.isInstalling
      ? undefined
      : this.#outbox.nextSave(this.#termAndVote.hardState)
    const messages = this.#outbox.takeMessages()
    if (messages.length > 0) actions.push({ type: 'send', messages })
    if (saveAction !== undefined) actions.push(saveAction)
    actions.push(
      ...this.#stateFeed.nextActions({ mayInstall: this.role === 'follower' && !this.#outbox.isSaving }),
    )
    const fetchAction = this.#nextFetch()
    if (fetchAction !== undefined) actions.push(fetchAction)
    if (this.#readResults.length > 0) {
      actions.push({ type: 'reads', reads: this.#readResults })
      this.#readResults = []
    }
    return actions
  }

  /** Reports that the caller has finished a `save`, `apply` or `install` action from `ready()`. */
  advance(action: SaveAction | ApplyAction | InstallAction): void {
    if (action.type === 'apply') {
      this.#stateFeed.onApplied(action)
      return
    }
    if (action.type === 'install') {
      this.#stateFeed.onInstalled(action)
      if (this.#leader !== undefined) this.#follower.onSnapshotInstalled(this.#leader, action.base.index)
      return
    }
    for (const promise of this.#outbox.onSaved(action)) {
      if (promise.type === 'vote') this.#actOnVoteResult(this.#election.countVote(promise))
    }
    this.#leadership?.advanceCommit()
  }

  /** Delivers the entries that the caller has read from disk for a `fetch` action. */
  fetched(action: FetchAction, entries: readonly Entry[]): void {
    if (this.#stateFeed.onFetched(action, entries)) return
    const runningFetch = this.#runningFetch
    assert(runningFetch?.action === action, 'the finished fetch is the running fetch')
    this.#runningFetch = undefined
    if (runningFetch.term === this.term) this.#leadership?.onFetched(runningFetch.request, entries)
  }

  #nextFetch(): Action | undefined {
    if (this.#runningFetch !== undefined) return undefined
    const request = this.#leadership?.takeFetchRequest()
    if (request === undefined) return undefined
    const action: FetchAction = {
      type: 'fetch',
      from: request.fromIndex,
      to: this.#log.savedIndex,
      maxBytes: this.#options.appendBytes,
    }
    this.#runningFetch = { action, request, term: this.term }
    return action
  }

  #tickLeader(leadership: Leadership, tickCount: number): void {
    const abandoned = leadership.tick(this.#now, tickCount)
    const hasNoTransferTimedOut = abandoned === undefined
    const successor = abandoned && leadership.successorAfterTimeout(abandoned, this.#now)
    if (!leadership.hasQuorum(this.#now)) {
      this.#becomeFollower(this.term, undefined)
      // This replica has stepped down and knows no other leader, so it may vote for another candidate at
      // once. The other voters may still refuse their votes for a while, because they have received its last
      // heartbeats.
      this.#election.onQuorumLost()
    } else if (successor !== undefined) {
      this.#send(successor, { type: 'timeoutNow' })
      this.#becomeFollower(this.term, undefined)
      this.#leaveElectionToOthers()
    } else if (this.#handover.tick(leadership, { now: this.#now, hasNoTransferTimedOut }) === 'step-down') {
      this.#becomeFollower(this.term, undefined)
    }
  }

  // ── elections ────────────────────────────────────────────────────────────────────────────────────────────────

  #leaveElectionToOthers(): void {
    this.#abstainsUntil = this.#now + timeoutsOfAbstention * this.#options.electionTicks
  }

  /** Whether this replica considers a leader alive. If so, it supports no other candidate (rule 11). */
  #hasLiveLeader(): boolean {
    // A leader always counts as alive, because it steps down in the same tick in which check-quorum fails.
    return this.#leadership !== undefined || this.#election.heardLeaderRecently(this.#now)
  }

  #otherVoters(): readonly MemberId[] {
    return this.#log.voters.filter((voter) => voter !== this.#self)
  }

  /**
   * Whether this replica may start an election. It may not if it has no vote, cannot save its vote, or could
   * not serve as leader.
   */
  #mayCampaign(): boolean {
    const { doesOwnVoteCount } = this.#termAndVote
    if (
      !this.#log.mayLead(this.#self) ||
      !doesOwnVoteCount ||
      this.#outbox.isSaveStalled ||
      this.#stateFeed.isSnapshotPending
    )
      return false
    return (
      !this.#stateFeed.isStateLost ||
      this.#now - this.#leaderKnownAt >= timeoutsBeforeCampaignWithoutState * this.#options.electionTicks
    )
  }

  /**
   * Becomes a follower in `term`, which may be the current term. The vote is forgotten only if the term is
   * new.
   */
  #becomeFollower(term: number, leader: MemberId | undefined): void {
    if (term > this.term) this.#election.countNewTerm()
    if (term > this.term && leader === undefined) this.#election.deferCampaign(this.#now)
    this.#termAndVote.becomeFollower(term, leader)
    const leadership = this.#leadership
    if (leader !== undefined) this.#abstainsUntil = 0
    else if (leadership?.isTransferForced) this.#leaveElectionToOthers()
    this.#leadership = undefined
    this.#leader = leader
    this.#election.becomeFollower(this.#now)
    leadership?.end()
  }

  /**
   * Asks the other voters whether this replica could win an election. A pre-vote changes no term, so it
   * cannot disrupt a leader (thesis 9.6).
   */
  #startPreVote(): void {
    // The leader has been silent for too long, so forget it even if this replica cannot campaign. A read
    // replica never campaigns. If it is cut off, it would otherwise keep reporting a leader, and would stay
    // ready for clients.
    this.#leader = undefined
    if (!this.#mayCampaign() || this.#now < this.#abstainsUntil) return
    const term = this.term + 1
    const result = this.#election.startPreVote(term)
    const { lastIndex, lastTerm } = this.#log
    for (const to of this.#otherVoters()) {
      this.#outbox.send({ type: 'preVote', from: this.#self, to, term, lastIndex, lastTerm })
    }
    this.#actOnVoteResult(result)
  }

  /**
   * Starts an election in the next term. The vote requests state this replica's last log position, so they
   * are sent only after that log is saved. Otherwise a crash could remove entries on the strength of which
   * other replicas have voted for this one.
   */
  #campaign(isTransfer: boolean): void {
    this.#isCampaignFromTransfer = isTransfer
    this.#termAndVote.campaign()
    this.#leader = undefined
    this.#election.countNewTerm()
    this.#election.campaign(this.term, this.#now)
    const { lastIndex, lastTerm } = this.#log
    for (const peer of this.#otherVoters()) {
      this.#sendAfterSave(peer, { type: 'requestVote', lastIndex, lastTerm, transfer: isTransfer })
    }
    this.#sendAfterSave(this.#self, { type: 'vote', preVote: false, askedTerm: this.term, granted: true })
  }

  #actOnVoteResult(result: VoteResult): void {
    if (result === 'campaign') this.#campaign(false)
    else if (result === 'won') this.#becomeLeader()
    else if (result === 'lost') this.#becomeFollower(this.term, undefined)
  }

  #onPreVote(message: Extract<Message, { type: 'preVote' }>): void {
    const granted =
      !this.#hasLiveLeader() &&
      !this.#termAndVote.isRebuilding &&
      message.term > this.term &&
      this.#log.isUpToDate({ index: message.lastIndex, term: message.lastTerm })
    if (granted) this.#election.onPreVoteGranted(message.from, this.#now)
    // Even a refusal carries this replica's term, so that a candidate with an older term catches up
    // (etcd#8243).
    this.#send(message.from, { type: 'vote', preVote: true, askedTerm: message.term, granted })
  }

  #onRequestVote(message: Extract<Message, { type: 'requestVote' }>): void {
    const isDisruptive = message.term > this.term && this.#hasLiveLeader() && !message.transfer
    if (message.term > this.term && !isDisruptive) this.#becomeFollower(message.term, undefined)
    const granted =
      message.term === this.term &&
      this.#leader === undefined &&
      this.#termAndVote.mayVoteFor(message.from) &&
      this.#log.isUpToDate({ index: message.lastIndex, term: message.lastTerm })
    if (granted) {
      this.#termAndVote.voteFor(message.from)
      this.#election.onVoteGranted(this.#now)
    }
    this.#sendAfterSave(message.from, { type: 'vote', preVote: false, askedTerm: message.term, granted })
  }

  /**
   * Becomes leader after winning an election. The new leader appends a no-op entry, because only committing
   * an entry of its own term brings its commit index up to date (thesis 6.4).
   */
  #becomeLeader(): void {
    assert(
      this.role === 'candidate' && this.#termAndVote.hardState.votedFor === this.#self,
      'only a candidate that voted for itself leads',
    )
    this.#leader = this.#self
    this.#lastLedTerm = this.term
    this.#election.becomeLeader()
    this.#leadership = new Leadership({
      ...this.#options,
      term: this.term,
      log: this.#log,
      electedAt: this.#now,
      isElectedByTransfer: this.#isCampaignFromTransfer,
      send: (to, body) => this.#send(to, body),
      answerRead: (read, index) => this.#answerRead(read, index),
    })
    this.#log.append([{ type: 'noop', index: this.#log.lastIndex + 1, term: this.term }])
    this.#leadership.notifyOnCommit(this.#log.lastIndex)
  }

  // ── following ────────────────────────────────────────────────────────────────────────────────────────────────

  #onLeaderMessage(message: LogMessage | Extract<Message, { type: 'timeoutNow' }>): void {
    if (message.term < this.term) {
      // The sender led in an earlier term, and may not know that its term has ended. Any response with the
      // current term tells it so. The response is a heartbeat answer for round 0, which no leader uses. So if
      // the sender has been elected again meanwhile, it cannot mistake the response for a confirmation.
      if (message.type === 'heartbeat' || message.type === 'append') {
        this.#send(message.from, { type: 'heartbeatAnswer', round: 0 })
      }
      return
    }
    assert(message.term > this.term || this.role !== 'leader', 'a term has one leader')
    if (message.term > this.term || this.role !== 'follower' || this.#leader === undefined) {
      this.#becomeFollower(message.term, message.from)
    }
    assert(this.#leader === message.from, 'a term has one leader')
    this.#election.recordLeaderContact(this.#now)
    if (message.type === 'append' && this.#contradictsCommitted(message)) {
      // The sender's log conflicts with entries that this replica has committed. The sender must have been
      // restored from an older copy of its data, or deposed. Ignore the sender for this term, and keep the
      // committed entries, because they may exist nowhere else (rule 7).
      this.#ignoredLeader = { leader: message.from, term: message.term }
      this.#leader = undefined
    } else if (message.type !== 'timeoutNow') this.#follower.step(message)
    else if (this.#mayCampaign()) this.#campaign(true)
  }

  #contradictsCommitted({ prevIndex, prevTerm, entries }: Extract<Message, { type: 'append' }>): boolean {
    const log = this.#log
    if (log.isContradictedBy({ index: prevIndex, term: prevTerm })) return true
    return prevIndex < log.commitIndex && entries.some((entry) => log.isContradictedBy(entry))
  }

  // ── reads ────────────────────────────────────────────────────────────────────────────────────────────────────

  #onReadIndex(message: Extract<Message, { type: 'readIndex' }>): void {
    if (this.#leadership !== undefined) {
      this.#leadership.recordContact(message.from, this.#now)
      this.#leadership.handleReadIndex({
        requester: message.from,
        id: message.id,
        isRequesterInLeaderTerm: message.term === this.term,
      })
    } else {
      this.#send(message.from, { type: 'readIndexAnswer', id: message.id, index: undefined })
    }
  }

  #answerRead(read: PendingRead, index: number | undefined): void {
    if (read.requester === this.#self) this.#addReadResult(read.id, index, this.term)
    else this.#send(read.requester, { type: 'readIndexAnswer', id: read.id, index })
  }

  /** `term` is that of the leader that has confirmed `index`. */
  #addReadResult(id: number, index: number | undefined, term: number): void {
    this.#readResults.push({ id, position: index === undefined ? undefined : { index, term } })
  }

  // ── outgoing messages ────────────────────────────────────────────────────────────────────────────────────────

  #send(to: MemberId, body: MessageBody): void {
    this.#outbox.send({ ...body, from: this.#self, to, term: this.term })
  }

  #sendAfterSave(to: MemberId, body: MessageBody): void {
    this.#outbox.sendAfterSave({ ...body, from: this.#self, to, term: this.term })
  }
}
