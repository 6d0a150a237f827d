// Inspects every node after every simulated event, and passes each change to the checks for Raft and for the
// rules of `safety.md`. It keeps the first violation of a run.

import type { PeerMessage } from '../../../../src/node/transport.ts'
import type { Entry, Message } from '../../../../src/raft/types.ts'
import type { Transcript } from '../../../../src/testing/simulator/transcript.ts'
import { Configurations, type Membership } from './configurations.ts'
import { Durability } from './durability.ts'
import { LogIdentities } from './log-identities.ts'
import type { LogTimeCheck } from './log-time.ts'
import type { ModelOracle } from './model-oracle.ts'
import type { Core, Inside, Observed, Seen, Watched } from './observed.ts'
import { Proposals } from './proposals.ts'
import { RaftSafety } from './raft-safety.ts'
import { UniqueNumbers } from './unique-numbers.ts'

export type Violation = { readonly invariant: string; readonly facts: string }

type ObserverOptions = {
  readonly initialMembers: readonly string[]
  readonly transcript: Transcript
  readonly oracle: ModelOracle
  readonly logTime: LogTimeCheck
}

export class Observer {
  readonly logs: LogIdentities
  readonly #transcript: Transcript
  readonly #machines: readonly Watched[]
  readonly #initialMembers: readonly string[]
  readonly #observed: Observed
  readonly #configurations: Configurations
  readonly #durability: Durability
  readonly #proposals: Proposals
  readonly #safety: RaftSafety
  readonly #logTime: LogTimeCheck
  readonly #numbers = new UniqueNumbers()
  readonly #oracle: ModelOracle
  readonly #seen = new Map<string, Seen>()
  /** The id of the cluster that was bootstrapped first. */
  #clusterId: string | undefined
  #violation: Violation | undefined
  #hasStoppedChecks = false

  constructor(
    machines: readonly Watched[],
    { initialMembers, transcript, oracle, logTime }: ObserverOptions,
  ) {
    this.#machines = machines
    this.#initialMembers = initialMembers
    this.#oracle = oracle
    this.#transcript = transcript
    const machineOf = (peer: string): Watched | undefined => machines.find((one) => one.peer === peer)
    const observed: Observed = {
      known: new Map(),
      committed: [],
      transcript,
      machineOf,
      coreOf: (peer) => machineOf(peer)?.node?.internals?.replica.raft,
      must: (isTrue, invariant, facts) => this.#must(isTrue, invariant, facts),
    }
    this.#observed = observed
    this.#logTime = logTime
    this.#configurations = new Configurations(
      observed,
      machines.filter(({ id }) => initialMembers.includes(id)),
    )
    this.#durability = new Durability(observed)
    this.#proposals = new Proposals(observed, { logTime: this.#logTime, numbers: this.#numbers })
    this.logs = new LogIdentities(observed, this.#configurations)
    this.#safety = new RaftSafety(observed, {
      durability: this.#durability,
      logs: this.logs,
      onAppend: (machine, core, entry) => this.#appended(machine, core, entry),
      onCommit: (entry) => this.#committed(entry),
    })
  }

  /** The first violated invariant, if any. */
  get violation(): Violation | undefined {
    return this.#violation
  }

  /** The number of commands that were appended to the log a second time. */
  get repeats(): number {
    return this.#numbers.repeats
  }

  /** The number of terms that had a leader. */
  get elections(): number {
    return this.#safety.elections
  }

  /** Whether every initial member has participated in the cluster at some time. */
  get haveInitialMembersTakenPart(): boolean {
    return this.#initialMembers.every((id) => this.#seen.has(id))
  }

  /**
   * The peers that are allowed to become voters: the initial members, and those that an operator has added or
   * promoted as voters.
   */
  get intendedVoters(): Set<string> {
    return this.#configurations.intendedVoters
  }

  /** The latest configuration that is known to be committed. */
  get committedConfiguration(): Membership & { readonly index: number } {
    return this.#configurations.committed
  }

  /**
   * The configurations that may be in effect: the committed one, and all uncommitted later ones in any log.
   */
  get possibleConfigurations(): readonly Membership[] {
    return this.configurationsFrom(this.committedConfiguration.index)
  }

  configurationsFrom(first: number): readonly Membership[] {
    return this.#configurations.from(first)
  }

  /** Whether all voters have stored a configuration that names their logs. */
  get areLogsNamed(): boolean {
    return this.logs.areNamed((from) => {
      const { voters } = this.committedConfiguration
      return this.#machines.every(
        (machine) => !voters.includes(machine.peer) || this.hasCommitted(machine, from),
      )
    })
  }

  /**
   * Whether the machine has durably stored the committed entry at `index`, by default the last committed
   * entry.
   */
  hasCommitted(machine: Watched, index = this.#observed.committed.length - 1): boolean {
    return this.#durability.hasCommitted(machine, index)
  }

  /**
   * Whether the node belongs to a cluster other than the original one. The observer does not check such a
   * node.
   */
  isInOtherCluster({ node }: Watched): boolean {
    const clusterId = node?.internals?.wal.base.bootstrapRecord.clusterId
    this.#clusterId ??= clusterId
    return clusterId !== undefined && clusterId !== this.#clusterId
  }

  get hasStoppedChecks(): boolean {
    return this.#hasStoppedChecks
  }

  /**
   * Stops the Raft checks, because the following events may legitimately lose committed entries. From now on
   * only `data-loss.ts` checks the data.
   */
  stopChecks(): void {
    if (!this.#hasStoppedChecks) this.#transcript.write('the guarantees end here')
    this.#hasStoppedChecks = true
  }

  /** Reports a violated invariant. Only the first violation of a run is kept. */
  reportViolation(invariant: string, facts: string): void {
    if (this.#violation !== undefined) return
    this.#violation = { invariant, facts }
    this.#transcript.write(`BROKEN ${invariant}: ${facts}`)
  }

  #must(isTrue: boolean, invariant: string, facts: () => string): void {
    if (!isTrue) this.reportViolation(invariant, facts())
  }

  /**
   * Records that a fault has destroyed durable data of this machine, so that its earlier votes and
   * acknowledgements are no longer checked.
   */
  exempt(machine: Watched): void {
    this.#durability.exempt(machine)
    // Before any node has participated, no vote or entry can be lost, and the initial members may bootstrap
    // again.
    if (this.#clusterId !== undefined) this.logs.lost(machine)
  }

  /** Checks all nodes. The simulator calls it after every event. */
  checkAll(): void {
    if (this.#hasStoppedChecks) return
    for (const machine of this.#machines) {
      const inside = machine.node?.internals
      if (inside === undefined) continue
      if (this.isInOtherCluster(machine)) {
        this.#checkSecondCluster(machine, inside)
        continue
      }
      this.#must(machine.hasState, 'the log names a state that is there (rule 6)', () => machine.id)
      this.#oracle.bootstrapped(inside.wal.base.bootstrapRecord)
      this.#checkMachine(machine, inside)
    }
  }

  /**
   * A second cluster is acceptable only if no initial member could have told its nodes of the first. A removed
   * member can do so only if their configuration files still list it. A machine with a new key is empty until
   * the first cluster has added that key.
   */
  #checkSecondCluster(machine: Watched, { wal }: Inside): void {
    const { members } = this.committedConfiguration
    const listed = wal.base.bootstrapRecord.configuration.members.map(({ peer }) => peer)
    const everMembers = this.configurationsFrom(0).flatMap((configuration) => configuration.members)
    const asked = [...members, ...listed.filter((peer) => everMembers.includes(peer))]
    const knowing = this.#machines.filter(
      ({ id, peer }) =>
        this.#initialMembers.includes(id) && asked.includes(peer) && !this.#durability.hasLost(peer),
    )
    this.#must(knowing.length === 0, 'no cluster is founded beside one that lives', () => `by ${machine.id}`)
  }

  #checkMachine(machine: Watched, inside: Inside): void {
    const { replica } = inside
    const core = replica.raft
    const { log, term, role } = core
    let seen = this.#seen.get(machine.id)
    if (seen?.replica !== replica) seen = this.#begun(machine, inside)
    const { lastIndex, lastTerm, commitIndex, savedIndex } = log
    const lastApplied = inside.machine?.lastApplied ?? seen.lastApplied
    const durableIndex = inside.machine?.durableIndex ?? 0
    this.logs.seen(machine, inside.wal.recovered.identity, seen.lastIndex < 0)
    if (role === 'leader') this.#logTime.leads(machine, term)
    const logMoved = seen.lastIndex !== lastIndex || seen.lastTerm !== lastTerm
    const isSame =
      !logMoved &&
      seen.term === term &&
      seen.role === role &&
      seen.commitIndex === commitIndex &&
      seen.savedIndex === savedIndex &&
      seen.lastApplied === lastApplied
    if (isSame) return
    for (const value of [term, lastIndex, commitIndex, savedIndex, lastApplied])
      this.#transcript.hashNumber(value)
    this.#must(term >= seen.term, 'terms only grow', () => `${machine.id}: ${seen.term}, then ${term}`)
    this.#must(
      lastApplied <= commitIndex,
      'only what is committed is applied',
      () => `${machine.id} applied ${lastApplied} of ${commitIndex}`,
    )
    this.#must(
      durableIndex <= savedIndex,
      'LevelDB never runs ahead of the log of its node (rule 5)',
      () => `${machine.id} holds ${durableIndex} there, ${savedIndex} in its log`,
    )
    if (logMoved) {
      this.#safety.checkLog(machine, core, seen.commitIndex + 1)
      this.#configurations.checkCurrent(machine, core)
    }
    if (role === 'leader') this.#safety.checkLeader(machine, core, seen)
    this.#durability.saved(machine, core)
    if (commitIndex !== seen.commitIndex) this.#safety.checkCommit(machine, core, seen.commitIndex)
    if (lastApplied !== seen.lastApplied) this.#checkState(machine, inside)
    seen.term = term
    seen.role = role
    seen.lastIndex = lastIndex
    seen.lastTerm = lastTerm
    seen.savedIndex = savedIndex
    seen.commitIndex = commitIndex
    seen.lastApplied = lastApplied
  }

  /** Checks a node that is participating for the first time since its start. */
  #begun(machine: Watched, inside: Inside): Seen {
    const { replica, wal } = inside
    const { recovered } = wal
    // A new log id means that the node has noticed the corruption of its log, so its earlier votes and
    // acknowledgements no longer count.
    const isNew = this.logs.isNew(machine, recovered.identity)
    if (isNew && !this.#durability.isExempt(machine.peer)) this.exempt(machine)
    this.#durability.restarted(machine, inside)
    // The logs of the bootstrap have the cluster's id.
    const hasJoined = recovered.identity.id !== recovered.base.bootstrapRecord.clusterId
    this.#configurations.checkBase(machine, replica.raft, hasJoined)
    this.logs.bootstrapped(recovered.base.bootstrapRecord.configuration)
    const seen: Seen = {
      replica,
      term: 0,
      role: 'follower',
      lastIndex: -1,
      lastTerm: -1,
      savedIndex: -1,
      commitIndex: replica.raft.log.commitIndex,
      lastApplied: -1,
    }
    this.#seen.set(machine.id, seen)
    return seen
  }

  #appended(machine: Watched, core: Core, entry: Entry): void {
    this.#oracle.appended(entry)
    if (core.role === 'leader' && core.term === entry.term) this.#proposals.proposed(machine, core, entry)
    this.#configurations.appended(machine, core, entry)
  }

  #committed(entry: Entry): void {
    this.#numbers.logged(entry)
    this.logs.committed(entry)
    this.#oracle.committed(entry)
    const early = this.#logTime.committed(entry)
    if (early !== undefined) this.reportViolation('no TTL ends early (rule 23)', early)
  }

  #checkState({ id }: Watched, { machine, replica }: Inside): void {
    if (machine === undefined) return
    const { lastApplied, revision } = machine
    const expected = this.#oracle.revisionAt(lastApplied)
    // The state may be partway through the next entry, because it can wait for a value file between two
    // commands (rule 22).
    const mayHaveBegun = replica.raft.log.applicableIndex > lastApplied
    const highest = this.#oracle.revisionAt(mayHaveBegun ? lastApplied + 1 : lastApplied)
    this.#must(
      expected === undefined || (expected <= revision && revision <= (highest ?? expected)),
      'the log leads every state to what it says',
      () => `${id} has revision ${revision} at ${lastApplied}, where the log results in ${expected}`,
    )
  }

  /** Checks a message that is being sent. */
  sent(from: string, message: PeerMessage): void {
    const sender = this.#observed.machineOf(from)
    if (this.#hasStoppedChecks || (sender !== undefined && this.isInOtherCluster(sender))) return
    if (message.type === 'raft') this.#promised(from, message.message)
    if (message.type === 'forward') this.#proposals.named(from, message.batch.incarnation)
    if (message.type !== 'status' || sender === undefined) return
    const members = this.#observed.coreOf(from)?.log.configuration.configuration.members ?? []
    this.#logTime.sent(sender, message, members)
  }

  /** Notes a message that a process is about to handle. A node takes no status before it participates. */
  received(machine: Watched, from: string, message: PeerMessage): void {
    if (message.type === 'status' && machine.node?.internals !== undefined)
      this.#logTime.received(machine, from, message)
  }

  #promised(from: string, message: Message): void {
    switch (message.type) {
      case 'vote':
        if (!message.preVote && message.granted) this.#voted(from, message.to, message.askedTerm)
        return
      case 'requestVote':
        this.#voted(from, from, message.term)
        return
      case 'readIndex':
        this.#proposals.asked(from, message.id)
        return
      case 'appended':
        this.#durability.acknowledged(from, message.term)
        return
      default:
        return
    }
  }

  #voted(voter: string, candidate: string, term: number): void {
    this.#durability.voted(voter, candidate, term)
    this.logs.voted(voter, candidate, term)
  }
}
