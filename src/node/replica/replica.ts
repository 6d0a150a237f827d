// Drives one consensus core. One save and one apply run in parallel with it, so messages and ticks never wait for a disk.

import { TrivetError } from '../../protocol/errors.ts'
import { assert } from '../../raft/assert.ts'
import { entryBytes } from '../../raft/log.ts'
import { type ChangeResult, Raft, type RaftStatus } from '../../raft/raft.ts'
import type {
  Configuration,
  Duty,
  Entry,
  HardState,
  MemberId,
  Message,
  PeerDisks,
  Snapshot,
} from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { encodeAdmitted } from '../../store/commands/admission.ts'
import { supports } from '../../store/model/features.ts'
import type { Command, CommandId } from '../../store/model/types.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { Wal } from '../../store/wal/wal.ts'
import { commonCommandVersion } from '../model/membership.ts'
import type { LoadMeter } from '../monitoring/load-meter.ts'
import type {
  BarrierOptions,
  CommandResult,
  EncodedEffects,
  Evaluator,
  QueueLevel,
  SettledResult,
  WaitOptions,
  WriteTiming,
} from '../node-api.ts'
import type { PeerMessage } from '../transport.ts'
import { DiskMeter } from './disk-meter.ts'
import { LeaderTime, withTime } from './leader-time.ts'
import type { Attempt, AttemptRefusal, PendingProposals, SendTimes } from './pending-proposals.ts'
import { Proposer } from './proposer.ts'
import { ReadBarrier } from './read-barrier.ts'
import { defaultBounds, type QueueBounds, type ReplicaEnvironment } from './replica-environment.ts'
import { RevisionWaiters } from './revision-waiters.ts'
import { Stopwatch } from './stopwatch.ts'
import { Ticker } from './ticker.ts'
import { type TracedWrite, TracedWrites } from './traced-writes.ts'

export type ReplicaOptions = {
  readonly self: MemberId
  readonly wal: Wal
  /** Undefined if the state was lost. A snapshot then brings a new one. */
  readonly machine: StateMachine | undefined
  /** The term and vote that are durable. */
  readonly hardState: HardState
  readonly environment: ReplicaEnvironment
  readonly clock: Clock
  /** The length of a tick in milliseconds. */
  readonly tickMs: number
  /** Called at every look at the clock: at every tick while anything is under way, and a few times a second otherwise. */
  readonly onTick: () => void
  /** Called for every read and write of this node. */
  readonly load?: Pick<LoadMeter, 'confirmed' | 'wrote'> | undefined
  /** Whether anything waits for the next `onTick`. */
  readonly isAwaited: () => boolean
  /** See `RaftOptions`. */
  readonly disks?: PeerDisks | undefined
  readonly heartbeatMs: number
  readonly electionMs: number
  /** Returns false if the message was dropped. */
  readonly send: (to: MemberId, message: PeerMessage) => boolean
  readonly evaluators: ReadonlySet<Evaluator>
  /** The cluster was founded just now. */
  readonly fresh: boolean
  /**
   * The time of the cluster in milliseconds since the epoch, never below `min` (`safety.md`, rule 23). Undefined as long as it is not
   * known. Only a leader asks for it.
   */
  readonly clusterTime: (min: number) => number | undefined
  /** Called when the role, the term or the leader has changed. */
  readonly onStatus: (status: RaftStatus) => void
  /** Called with the commands of whole entries, once they are applied. */
  readonly onApplied?: (commands: Awaited<ReturnType<StateMachine['apply']>>) => void
  /** Called when another configuration counts. */
  readonly onConfiguration: () => void
  /** The boot at which the log was found damaged and was begun again; undefined if the log is sound. See `RaftOptions`. */
  readonly rebuilding: number | undefined
  /**
   * Whether no quorum of voters has space, as far as this leader knows. Then it refuses forwarded commands that make the state larger (rule
   * 27).
   */
  readonly isFull: () => boolean
  /** Called when the leader's log begins after the end of this log. A snapshot that reaches at least to `index` is needed. */
  readonly onSnapshotNeeded: (index: number) => void
  /** Makes log and state begin with an accepted snapshot, durably, and opens its state. */
  readonly install: (base: Snapshot) => Promise<StateMachine>
  /** Called when the loss of the log does not matter any more. From now on this replica is a learner like any other. */
  readonly onRebuilt: () => void
  /** Called once if the process must end. */
  readonly onFatal: (error: Error) => void
}

/**
 * The longest sleep of an idle replica, in milliseconds. If the process was paused, it mistakes at most this much time for silence of
 * others.
 */
const longestRestMs = 200

export class Replica {
  readonly disk: DiskMeter
  readonly #options: ReplicaOptions
  readonly #bounds: QueueBounds
  readonly #raft: Raft
  readonly #proposer: Proposer
  readonly #own: PendingProposals
  readonly #reads: ReadBarrier
  readonly #stopwatch: Stopwatch
  readonly #traced: TracedWrites
  readonly #ticker: Ticker
  readonly #revisions: RevisionWaiters
  readonly #leaderTime = new LeaderTime()
  #machine: StateMachine | undefined
  /** The latest boot of each member from which a message has come. */
  readonly #boots = new Map<MemberId, number>()
  #saving = false
  #scheduled = false
  #stopped = false
  /** The log time of the last entry proposed here. Later log times are never below it. */
  #lastLogTime = 0
  #lastStatus: RaftStatus
  #lastConfigurationIndex: number

  constructor(options: ReplicaOptions) {
    const { wal, machine, self, environment, clock } = options
    const { recovered } = wal
    const bounds = { ...defaultBounds, ...environment.bounds }
    this.#bounds = bounds
    const ticks = (ms: number): number => Math.max(1, Math.round(ms / options.tickMs))
    this.#options = options
    this.#raft = new Raft({
      self,
      hardState: options.hardState,
      log: {
        base: { index: recovered.base.index, term: recovered.base.term },
        lastIndex: recovered.lastIndex,
        terms: recovered.terms,
        configurations: recovered.configurations,
        appliedIndex: machine?.lastApplied ?? recovered.base.index,
      },
      electionTicks: ticks(options.electionMs),
      heartbeatTicks: ticks(options.heartbeatMs),
      failoverTicks: ticks(40),
      holdTicks: ticks(50),
      saveStallTicks: ticks(1000),
      random: environment.random,
      appendBytes: bounds.appendBytes,
      windowBytes: bounds.windowBytes,
      applyBytes: bounds.applyBytes,
      cacheBytes: bounds.cacheBytes,
      maxUnappliedBytes: bounds.unappliedBytes,
      maxReads: bounds.waitingReads,
      fresh: options.fresh,
      stateless: machine === undefined,
      rebuilding: options.rebuilding,
      disks: options.disks,
    })
    const tickTime = () => this.#raft.ticks * options.tickMs
    this.disk = new DiskMeter({ clock, tickTime, unitBytes: bounds.appendBytes })
    this.#machine = machine
    this.#proposer = new Proposer({
      self,
      boot: recovered.boot,
      raft: this.#raft,
      bounds,
      askAfter: options.electionMs,
      clock,
      send: options.send,
      isFull: options.isFull,
      evaluators: options.evaluators,
      commandVersion: () => this.commandVersion,
      logTime: () => this.logTime(),
    })
    this.#own = this.#proposer.own
    this.#reads = new ReadBarrier({
      boot: recovered.boot,
      maxWaiting: bounds.waitingReads,
      askAgainAfter: options.heartbeatMs,
      clock,
      onConfirmed: (reads, waited) => options.load?.confirmed(reads, waited),
    })
    this.#revisions = new RevisionWaiters({
      maxWaiting: bounds.waitingReads,
      applied: () => this.#machine?.revision ?? 0,
    })
    this.#stopwatch = new Stopwatch(clock)
    this.#traced = new TracedWrites(clock)
    this.#ticker = new Ticker({
      tickMs: options.tickMs,
      clock,
      onTicks: (count) => this.#tick(count),
      rest: () => (this.#isIdle ? Math.min(this.#raft.quietTicks + 1, ticks(longestRestMs)) : 1),
    })
    this.#lastStatus = this.#raft.status
    this.#lastConfigurationIndex = this.#raft.log.configuration.index
  }

  /** Starts the clock of this replica. */
  start(): void {
    this.#ticker.start()
  }

  get status(): RaftStatus {
    return this.#raft.status
  }

  get raft(): Pick<Raft, 'progress' | 'diskStalled' | 'log' | 'role' | 'leader' | 'term'> {
    return this.#raft
  }

  /** The state machine; undefined while the state is lost. */
  get machine(): StateMachine | undefined {
    return this.#machine
  }

  /** The leader's time when it last confirmed a read for this node, in milliseconds since the epoch. 0 before the first one (rule 23). */
  get leaderTime(): number {
    return this.#leaderTime.latest
  }

  /** The number of commands and reads that wait here, for metrics. */
  get waiting(): { readonly commands: number; readonly commandBytes: number; readonly reads: number } {
    return {
      commands: this.#own.size,
      commandBytes: this.#proposer.waitingBytes,
      reads: this.#reads.waiting,
    }
  }

  /** All queues of this replica, with their bounds (`safety.md`, rule 25). */
  get queues(): readonly QueueLevel[] {
    const { waitingBytes, unappliedBytes, windowBytes, waitingReads } = this.#bounds
    const windows = [...(this.#raft.progress?.values() ?? [])].map(({ inFlightBytes }) => inFlightBytes)
    const { bytes = 0, bound = 0 } = this.#machine?.overlay ?? {}
    return [
      { queue: 'proposals', unit: 'bytes', size: this.#proposer.waitingBytes, bound: waitingBytes },
      { queue: 'unapplied', unit: 'bytes', size: this.#raft.status.unappliedBytes, bound: unappliedBytes },
      { queue: 'window', unit: 'bytes', size: Math.max(0, ...windows), bound: windowBytes },
      { queue: 'overlay', unit: 'bytes', size: bytes, bound },
      { queue: 'reads', unit: 'requests', size: this.#reads.waiting, bound: waitingReads },
      { queue: 'revisions', unit: 'requests', size: this.#revisions.waiting, bound: waitingReads },
    ]
  }

  // ── client requests ──────────────────────────────────────────────────────────────────────────────────────────

  /** See `NodeApi.execute`. */
  execute(command: Command, options: WaitOptions): Promise<CommandResult> {
    if (this.#stopped) return Promise.reject(stopping())
    const bytes = encodeAdmitted(command, this.commandVersion)
    if (bytes instanceof TrivetError) return Promise.reject(bytes)
    const promise = this.#own.add(bytes, options)
    this.#schedule()
    return promise
  }

  /** See `LocalNode.executeEncoded`. */
  executeEncoded(
    commands: readonly (Uint8Array | TrivetError)[],
    options: WaitOptions,
  ): Promise<readonly SettledResult<CommandResult>[]> {
    if (this.#stopped) return Promise.resolve(commands.map(() => ({ error: stopping() })))
    const promise = this.#own.addMany(commands, options)
    this.#schedule()
    return promise
  }

  /** See `LocalNode.finishEncoded`. */
  finishEvaluation(id: number, effects: readonly (EncodedEffects | undefined)[]): Promise<void> {
    this.#schedule()
    return this.#proposer.programs.finish(id, effects)
  }

  /** See `NodeApi.barrier`. */
  barrier(options: BarrierOptions): Promise<void> {
    if (this.#stopped) return Promise.reject(stopping())
    if (this.#reads.tryBounded(options, this.#machine)) {
      if (this.#reads.due) this.#schedule()
      return Promise.resolve()
    }
    const promise = this.#reads.add(options)
    this.#schedule()
    return promise
  }

  /** See `NodeApi.waitForRevision`. */
  waitForRevision(revision: number, options: WaitOptions): Promise<void> {
    if (this.#stopped) return Promise.reject(stopping())
    return this.#revisions.add(revision, options)
  }

  /** The voter that could take over soonest; undefined if this replica does not lead, or no voter could. */
  successor(): MemberId | undefined {
    return this.#raft.successor()
  }

  /** Hands leadership over. Returns false if this replica does not lead, or if `to` cannot. */
  transferLeadership(to: MemberId): boolean {
    this.#catchUp()
    const accepted = this.#raft.transferLeadership(to)
    this.#schedule()
    return accepted
  }

  /** See `Raft.changeConfiguration`. */
  changeConfiguration(configuration: Configuration): ChangeResult {
    this.#catchUp()
    const changed = this.#raft.changeConfiguration(configuration)
    this.#schedule()
    return changed
  }

  // ── disk events ──────────────────────────────────────────────────────────────────────────────────────────────

  /** Offers a snapshot whose content is durable. Returns false if it is of no use any more. */
  offerSnapshot(snapshot: Snapshot): boolean {
    const accepted = this.#raft.install(snapshot)
    this.#schedule()
    return accepted
  }

  /** Called when the state machine is damaged or cannot be written. Nothing more is applied until a snapshot is installed. */
  loseState(): void {
    this.#machine = undefined
    this.#guard(() => this.#raft.loseState())
    this.#schedule()
  }

  /** Called when the durable part of the state was opened again. The log is applied from there on. */
  regainState(machine: StateMachine): void {
    this.#machine = machine
    this.#guard(() => this.#raft.regainState(machine.lastApplied))
    // Less of the log is applied now than before.
    this.#proposer.forgetLogged()
    this.#schedule()
  }

  // ── external events ──────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Takes a message of a member, with the boot under which it was sent. Messages of an earlier boot are ignored once a later boot was
   * heard, or once the configuration says that the log was lost in between (rule 7).
   */
  step(message: Message, boot: number): void {
    const { from } = message
    const latest = this.#boots.get(from)
    if (this.#stopped || boot < Math.max(latest ?? 0, this.#raft.log.member(from)?.since ?? 0)) return
    this.#catchUp()
    if (boot !== latest) {
      this.#boots.set(from, boot)
      if (latest !== undefined) this.#raft.restarted(from)
    }
    this.#leaderTime.heard(message)
    this.#guard(() => this.#raft.step(message))
    this.#schedule()
  }

  /** Called on the leader with the commands of another node. They are proposed here or refused, but never passed on. */
  forwarded(from: MemberId, forward: Attempt): void {
    if (this.#stopped) return
    this.#proposer.receive(from, forward)
    this.#schedule()
  }

  /** Called before another node forwards a command that is part of a span. */
  traced(from: MemberId, traced: TracedWrite): void {
    this.#traced.announced(from, traced)
  }

  /** Called when a node has refused commands that this node sent to it. */
  forwardRefused(refusal: AttemptRefusal): void {
    this.#own.refused(refusal)
    this.#schedule()
  }

  heard(peer: MemberId): void {
    this.#catchUp()
    this.#raft.heard(peer)
  }

  /** Called when a connection to this peer is ready. What was sent before may be lost. */
  connected(peer: MemberId): void {
    if (this.#stopped || peer !== this.#raft.leader) return
    this.#own.resend()
    this.#reads.askAgain()
    this.#schedule()
  }

  disconnected(peer: MemberId, why: { readonly byUs: boolean }): void {
    if (this.#stopped) return
    this.#own.disconnected(peer)
    this.#catchUp()
    this.#raft.disconnected(peer, why)
    this.#schedule()
  }

  #tick(count: number): void {
    if (this.#stopped) return
    // Something may have happened since the rest began, so that fewer ticks may pass together.
    this.#guard(() => this.#raft.tick(Math.min(count, this.#raft.quietTicks + 1)))
    this.disk.tick(this.#machine)
    this.#own.tick()
    this.#reads.tick(this.#raft.leader !== undefined)
    this.#revisions.tick(this.#options.clock.monotonic())
    this.#options.onTick()
    this.#schedule()
  }

  /** Whether no request is waiting here. */
  get #isIdle(): boolean {
    const isWaitedFor = this.#reads.waiting > 0 || this.#revisions.waiting > 0
    return !isWaitedFor && this.#proposer.isIdle && !this.#options.isAwaited()
  }

  /** Call this before any input whose time the core records. */
  #catchUp(): void {
    const passed = this.#ticker.passed()
    const ticks = passed === 0 ? 0 : Math.min(passed, this.#raft.quietTicks)
    if (ticks > 0) this.#guard(() => this.#raft.tick(ticks))
  }

  /** Call this a few times a second, so that the last append is soon known to have been durable. See `Wal.prove`. */
  async prove(): Promise<void> {
    if (this.#stopped || this.#saving) return
    try {
      await this.#options.wal.prove()
    } catch (error) {
      this.#fatal(error)
    }
  }

  /**
   * Stops at once. Nothing is sent any more, and every waiting caller gets an error. A save or an apply under way may still finish.
   */
  stop(): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#ticker.stop()
    this.#proposer.refuseForwarded()
    this.#own.close()
    this.#reads.close()
    this.#revisions.close(stopping())
  }

  // ── driving ──────────────────────────────────────────────────────────────────────────────────────────────────

  #schedule(): void {
    if (this.#scheduled || this.#stopped) return
    this.#scheduled = true
    this.#options.clock.defer(() => {
      this.#scheduled = false
      this.#guard(() => this.#drive())
    })
  }

  #drive(): void {
    if (this.#stopped) return
    this.#catchUp()
    this.#followLog()
    this.#followStatus()
    this.#proposer.pass({ isSaving: this.#saving })
    if (this.#reads.due) this.#raft.readIndex(this.#reads.ask())
    for (let duties = this.#raft.ready(); duties.length > 0; duties = this.#raft.ready()) {
      for (const duty of duties) this.#perform(duty)
      this.#followStatus()
    }
    this.#ticker.adjust()
  }

  /**
   * A new segment may have removed the beginning of the log, while its append is still under way. The core must not fetch those entries any
   * more.
   */
  #followLog(): void {
    const { index } = this.#options.wal.base
    // During the installation of a snapshot the base of the log is already the new one. The core learns of it when the state has been
    // switched too.
    if (index <= this.#raft.log.appliedIndex) this.#raft.compact(index)
  }

  #perform(duty: Duty): void {
    switch (duty.type) {
      case 'send':
        for (const message of duty.messages) {
          const timed = withTime(message, {
            version: () => this.commandVersion,
            logTime: () => this.logTime(),
          })
          this.#options.send(message.to, { type: 'raft', message: timed })
        }
        return
      case 'save':
        void this.#save(duty)
        return
      case 'apply':
        void this.#apply(duty)
        return
      case 'fetch':
        void this.#fetch(duty)
        return
      case 'reads':
        if (this.#raft.role === 'leader' && supports(this.commandVersion, 'exactExpiry')) {
          this.#leaderTime.note(this.#raft.term, this.logTime())
        }
        for (const { id, index } of duty.reads) {
          this.#reads.answered(id, index, this.#machine?.lastApplied ?? 0)
        }
        return
      case 'snapshot':
        this.#options.onSnapshotNeeded(duty.index)
        return
      case 'install':
        void this.#install(duty)
        return
      default:
        duty satisfies never
    }
  }

  async #save(duty: Extract<Duty, { type: 'save' }>): Promise<void> {
    assert(!this.#saving, 'one save at a time')
    this.#saving = true
    this.disk.beginSave(duty.entries.reduce((sum, entry) => sum + entryBytes(entry), 0))
    this.#stopwatch.appended(duty.entries)
    try {
      const { hardState, entries } = duty
      await this.#options.wal.append(hardState === undefined ? { entries } : { hardState, entries })
    } catch (error) {
      // The content of the disk is unknown now, so no promise may leave any more (rule 1).
      this.#fatal(error)
      return
    }
    this.#saving = false
    this.disk.endSave()
    if (this.#stopped) return
    this.#stopwatch.saved(duty.entries)
    this.#guard(() => {
      this.#raft.advance(duty)
      this.#drive()
    })
  }

  async #apply(duty: Extract<Duty, { type: 'apply' }>): Promise<void> {
    this.#stopwatch.committed(duty.entries)
    const machine = this.#machine
    assert(machine !== undefined, 'only a state that is there is applied to')
    let applied: Awaited<ReturnType<StateMachine['apply']>>
    try {
      applied = await machine.apply(duty.entries, (id) => this.#isAwaited(id))
    } catch (error) {
      // The owner of the state machine was notified of its failure, and decides what to do.
      if (machine.failure === undefined && this.#machine === machine) this.#fatal(error)
      return
    }
    this.#options.onApplied?.(applied)
    if (this.#stopped || this.#machine !== machine) return
    this.#guard(() => {
      this.#stopwatch.applied()
      this.#answer(applied, machine.revision)
      this.#raft.advance(duty)
      this.#reads.applied(machine.lastApplied)
      this.#revisions.applied()
      this.#drive()
    })
  }

  /** Gives the callers at this node their outcomes. */
  #answer(applied: Awaited<ReturnType<StateMachine['apply']>>, revision: number): void {
    const { self, wal, load } = this.#options
    const { boot } = wal.recovered
    let last: { readonly index: number; readonly sent: SendTimes; readonly timing: WriteTiming } | undefined
    for (const { id, index, outcome } of applied) {
      if (id.peer !== self || id.boot !== boot) {
        if (this.#traced.isExpecting) this.#endSpan(id, index)
        continue
      }
      const sent = this.#own.sent(id.number)
      if (sent === undefined) continue
      // The commands of a batch share their timing.
      if (last?.sent !== sent || last.index !== index)
        last = { index, sent, timing: this.#stopwatch.timing(index, sent) }
      const { timing } = last
      load?.wrote(timing.forward + timing.queue + timing.quorum + timing.apply)
      this.#own.decided(id.number, { outcome, revision, timing })
    }
  }

  #endSpan(id: CommandId, index: number): void {
    this.#traced.applied(id, (since) => this.#stopwatch.timing(index, { queuedAt: since }))
  }

  /** Whether a client of this node waits for the outcome of this command. */
  #isAwaited({ peer, boot, number }: CommandId): boolean {
    const { self, wal } = this.#options
    return peer === self && boot === wal.recovered.boot && this.#own.sent(number) !== undefined
  }

  async #install(duty: Extract<Duty, { type: 'install' }>): Promise<void> {
    let machine: StateMachine
    try {
      machine = await this.#options.install(duty.base)
    } catch (error) {
      // It is not known whether the log has switched to the snapshot. The next start finds out.
      this.#fatal(error)
      return
    }
    if (this.#stopped) return
    this.#machine = machine
    this.#guard(() => {
      this.#raft.advance(duty)
      this.#reads.applied(machine.lastApplied)
      this.#revisions.applied()
      this.#drive()
    })
  }

  async #fetch(duty: Extract<Duty, { type: 'fetch' }>): Promise<void> {
    let entries: readonly Entry[]
    try {
      entries = await this.#options.wal.read(duty)
    } catch (error) {
      this.#fatal(error)
      return
    }
    if (this.#stopped) return
    this.#guard(() => {
      this.#raft.fetched(duty, entries)
      this.#drive()
    })
  }

  /**
   * No command above this version may enter the log (rule 21). It is never below the version in force, because a member that does not
   * understand that version cannot apply the log anyway.
   */
  get commandVersion(): number {
    const common = commonCommandVersion(this.#raft.log.configuration.configuration)
    return Math.max(common, this.#machine?.commandVersion ?? 0)
  }

  /** The log time for an entry that this leader proposes now. It never goes back (rule 23). */
  logTime(): number {
    const min = Math.max(this.#lastLogTime, this.#machine?.time ?? 0)
    this.#lastLogTime = this.#options.clusterTime(min) ?? min
    return this.#lastLogTime
  }

  // ── what follows from a change ───────────────────────────────────────────────────────────────────────────────

  #followStatus(): void {
    const status = this.#raft.status
    const last = this.#lastStatus
    this.#lastStatus = status
    if (status.rebuilding !== last.rebuilding) this.#options.onRebuilt()
    const { index } = this.#raft.log.configuration
    if (index !== this.#lastConfigurationIndex) {
      this.#lastConfigurationIndex = index
      this.#options.onConfiguration()
    }
    if (status.role === last.role && status.term === last.term && status.leader === last.leader) return
    if (status.role !== 'leader') this.#proposer.refuseForwarded()
    if (status.leader !== undefined) {
      this.#own.resend()
      this.#reads.askAgain()
    }
    this.#options.onStatus(status)
    this.#schedule()
  }

  // ── ends ─────────────────────────────────────────────────────────────────────────────────────────────────────

  /** An error thrown in here is a broken invariant. */
  #guard(run: () => void): void {
    try {
      run()
    } catch (error) {
      this.#fatal(error)
    }
  }

  #fatal(error: unknown): void {
    if (this.#stopped) return
    this.stop()
    this.#options.onFatal(error instanceof Error ? error : new Error(String(error)))
  }
}

function stopping(): TrivetError {
  return new TrivetError('shutting-down', 'This node is stopping')
}
