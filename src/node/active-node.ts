// A node that has founded or joined its cluster takes part in it: this puts its replica together, and what keeps its state and repeats.

import { assert } from '../raft/assert.ts'
import { byLog } from '../raft/log-identity.ts'
import type { MemberId, RaftStatus } from '../raft/types.ts'
import { differences, type NodeSettings } from './config/settings.ts'
import type { NodeDependencies } from './dependencies.ts'
import { ExpiryProposer } from './maintenance/expiry-proposer.ts'
import { HistoryBudget } from './maintenance/history-budget.ts'
import { HistoryTrimmer } from './maintenance/history-trimmer.ts'
import { PeriodicTasks } from './maintenance/periodic-tasks.ts'
import { ReadExpiry } from './maintenance/read-expiry.ts'
import type { SpaceMonitor } from './maintenance/space-monitor.ts'
import { StateSupervisor } from './maintenance/state-supervisor.ts'
import type { ClusterView } from './members/cluster-view.ts'
import { DiskMonitor } from './members/disk-monitor.ts'
import type { Members } from './members/members.ts'
import { goesOnAsLearner, OwnLog } from './members/own-log.ts'
import type { MessageRouter } from './message-router.ts'
import type { AuditLog } from './monitoring/audit-log.ts'
import type { LoadMeter } from './monitoring/load-meter.ts'
import type { Evaluator, WaitOptions } from './node-api.ts'
import type { NodeState } from './node-state.ts'
import { Replica } from './replica/replica.ts'
import { type Storage, wasEmpty } from './storage/storage.ts'
import type { WatchHub } from './watch/watch-hub.ts'

export type ActiveNodeOptions = {
  readonly settings: NodeSettings
  readonly dependencies: NodeDependencies
  readonly storage: Storage
  readonly members: Members
  readonly view: ClusterView
  readonly space: SpaceMonitor
  readonly router: MessageRouter
  readonly load: LoadMeter
  readonly state: NodeState
  readonly audit: AuditLog
  readonly hub: WatchHub
  readonly evaluators: ReadonlySet<Evaluator>
  /** See `ReplicaOptions`. */
  readonly fresh: boolean
  readonly onStatus: (status: RaftStatus) => void
  readonly onConfiguration: () => void
  readonly onFatal: (error: Error) => void
}

const tickMs = 5
const statusMs = 500
const keepMs = 1000
const watchMs = 1000
const expiryMs = 1000
/** In milliseconds. The last append is proven durable after one to two of these intervals without another append. */
const proveMs = 200
/** In milliseconds. If a part of a snapshot takes longer, the connection may be dead, and the part is asked for again. */
const snapshotMs = 10_000

export class ActiveNode {
  readonly replica: Replica
  readonly supervisor: StateSupervisor
  readonly diskMonitor: DiskMonitor
  readonly #options: ActiveNodeOptions
  /** The end of the log when this process began. */
  readonly #recoveredIndex: number
  #expiry: ExpiryProposer | undefined
  #trimmer: HistoryTrimmer | undefined
  #readExpiry: ReadExpiry | undefined
  readonly #tasks = new PeriodicTasks()

  constructor(options: ActiveNodeOptions) {
    this.#options = options
    this.replica = this.#makeReplica()
    this.#recoveredIndex = this.replica.status.lastIndex
    this.supervisor = this.#makeSupervisor()
    this.diskMonitor = this.#makeDiskMonitor()
  }

  start(): void {
    const { replica, supervisor } = this
    const { dependencies, members, load, router, state, hub, onFatal } = this.#options
    const { transport, logger } = dependencies
    const renew = (why: string) => this.#renew(why)
    members.follow(replica, new OwnLog({ self: transport.self, replica, renew, onFatal, logger }))
    supervisor.start()
    replica.start()
    this.#every(statusMs, () => {
      load.turn()
      this.diskMonitor.tick()
      router.keepStatus()
    })
    this.#every(keepMs, () => supervisor.tick())
    this.#every(keepMs, () => replica.machine?.maintain(this.#options.space))
    const { clock } = dependencies
    const expiry = new ExpiryProposer({ replica, clock, logger: dependencies.logger })
    this.#expiry = expiry
    this.#readExpiry = new ReadExpiry({ replica, clock })
    state.keepTime(this.#readExpiry)
    this.#every(expiryMs, () => void expiry.tick())
    const isFull = () => this.#options.space.refusal(true) !== undefined
    this.#trimmer = new HistoryTrimmer({ replica, isFull, clock, logger: dependencies.logger })
    this.#every(expiryMs, () => void this.#trimmer?.tick())
    const freeBytes = () => this.#options.space.quorumFreeBytes
    const historyBudget = new HistoryBudget({ replica, freeBytes, clock, logger: dependencies.logger })
    this.#every(expiryMs, () => void historyBudget.tick())
    this.#every(watchMs, () =>
      hub.tick({
        hasLeader: replica.raft.leader !== undefined,
        isClosed: this.#options.members.closedBecause !== undefined,
      }),
    )
    this.#every(proveMs, () => void replica.prove())
    const { term, identity } = replica.status
    dependencies.logger.info(
      { log: identity.id, start: identity.starts, term, lastApplied: replica.machine?.lastApplied },
      'taking part',
    )
    this.#warnOfDifferences()
    // Peers that have connected already must not wait for the next status to register this start.
    router.sendStatus()
  }

  /** Why this node takes part but does not serve from its own disk; undefined if it serves. */
  get closedBecause(): string | undefined {
    const { rebuilding, leader } = this.replica.status
    if (rebuilding !== undefined) {
      if (leader !== undefined)
        return this.supervisor.receiving ?? 'its new log is catching up, and is not admitted yet'
      return 'the cluster has not admitted its new log yet (that needs a quorum; without one, see `trivet recover`)'
    }
    return this.supervisor.closedBecause
  }

  /** See `NodeApi.clearExpired`. */
  async clearExpired(options: WaitOptions): Promise<void> {
    await this.#readExpiry?.clear(options)
  }

  async stop(): Promise<void> {
    this.replica.stop()
    await this.#expiry?.stop()
    await this.#trimmer?.stop()
    await this.supervisor.stop()
  }

  #warnOfDifferences(): void {
    const { settings, members, storage, dependencies } = this.#options
    const machine = storage.opened?.machine
    if (machine === undefined) return
    const differs = differences(settings, members.present, machine.catalog)
    if (differs.length === 0) return
    dependencies.logger.warn(
      `${differs.join(', ')} in the configuration file differ from the cluster's own state, which takes precedence: the file seeds a cluster ` +
        'once, at bootstrap',
    )
  }

  #every(ms: number, run: () => void): void {
    this.#tasks.add(ms, this.#options.dependencies.clock.monotonic(), run)
  }

  get #log() {
    const { storage } = this.#options
    const open = storage.log
    assert(open !== undefined, 'a founded node has a log')
    return open
  }

  #makeReplica(): Replica {
    const { settings, dependencies, storage, members, view, space, load, fresh, onFatal } = this.#options
    const { wal, hardState } = this.#log
    this.#logRepairs()
    return new Replica({
      load,
      onApplied: (commands) => this.#options.audit.applied(commands, this.#recoveredIndex),
      self: dependencies.transport.self,
      wal,
      machine: storage.opened?.machine,
      hardState,
      environment: dependencies.environment,
      clock: dependencies.clock,
      tickMs,
      onTick: () => {
        members.tick()
        this.#tasks.tick(dependencies.clock.monotonic())
      },
      isAwaited: () => members.isAwaited,
      disks: {
        isSick: (peer) => this.diskMonitor.isSick(peer),
        isFaster: (peer) => this.diskMonitor.isFaster(peer),
      },
      heartbeatMs: settings.heartbeatMs,
      electionMs: settings.electionMs,
      fresh,
      evaluators: this.#options.evaluators,
      send: (to, message) => dependencies.transport.send(to, message),
      clusterTime: (min) => view.time(members.present, min),
      onStatus: (status) => {
        this.#options.onStatus(status)
        void this.#expiry?.tick()
      },
      onConfiguration: () => {
        view.retain(members.present)
        members.configurationChanged()
        this.#options.onConfiguration()
        void this.#expiry?.tick()
      },
      rebuilding: storage.rebuilding && (storage.rebuilding.boot ?? byLog),
      isFull: () => space.refusal(true) !== undefined,
      onSnapshotNeeded: (index) => this.supervisor.need(index),
      install: (base) => this.supervisor.install(base),
      onRebuilt: () => void this.#rebuilt(),
      onFatal,
    })
  }

  #makeDiskMonitor(): DiskMonitor {
    const { settings, dependencies, members, view } = this.#options
    const { transport, clock, logger } = dependencies
    return new DiskMonitor({
      self: transport.self,
      replica: this.replica,
      status: (peer) => (transport.isConnected(peer) ? view.status(peer) : undefined),
      name: (peer) => members.name(peer),
      electionMs: settings.electionMs,
      clock,
      logger,
    })
  }

  #logRepairs(): void {
    const { dependencies, storage } = this.#options
    const { logger } = dependencies
    const { repaired } = this.#log.wal.recovered
    if (repaired.cutBytes > 0 || repaired.rewrittenEntries > 0) {
      logger.info(repaired, 'the last stop left unfinished appends; what was readable is durable now')
    }
    const { rebuilding } = storage
    const own = this.#log.wal.base.configuration.members.find(
      ({ peer }) => peer === dependencies.transport.self,
    )
    const isNewMember = rebuilding?.why === wasEmpty && own?.voter === false && own.log === undefined
    if (rebuilding?.hasEntries === true || rebuilding?.why === wasEmpty) {
      if (!isNewMember) logger.warn(`${rebuilding.why} ${goesOnAsLearner}`)
    } else if (rebuilding !== undefined) {
      logger.warn(
        rebuilding,
        'the log was lost: this node goes on as a learner, and votes again once it has caught up',
      )
    }
    for (const { what, why } of storage.recentRepairs) {
      if (what === 'state') {
        logger.error(
          { why },
          'the state is corrupt and being replaced: this node votes and acknowledges meanwhile, and does not serve',
        )
      }
    }
  }

  #makeSupervisor(): StateSupervisor {
    const { dependencies, storage, members, view, router, state, hub, onFatal } = this.#options
    const { transport, environment, clock, keepBytes, logger } = dependencies
    const { replica } = this
    const { self } = transport
    return new StateSupervisor({
      self,
      storage,
      replica,
      voters: () => replica.raft.log.voters,
      others: () =>
        members.newest.flatMap(({ peer }) => {
          const status = peer === self ? undefined : view.status(peer)
          return status === undefined || !transport.isConnected(peer) ? [] : [{ peer, status }]
        }),
      // A slow read replica must not fill the disks of the voters.
      recentlyApplied: () =>
        view.lastApplied(this.#options.space.isLow ? members.present.filter(({ readOnly }) => readOnly) : []),
      request: (peer, request) => transport.request(peer, request, { signal: clock.timeout(snapshotMs) }),
      name: (peer: MemberId) => members.name(peer),
      onState: (machine) => {
        state.show(machine)
        hub.show(machine)
        // Tell the others at once, because they may ask whether this node can be counted on as soon as it is ready.
        router.sendStatus()
      },
      onFatal,
      clock,
      environment,
      keysRead: () => this.#options.load.keysRead,
      // On a disk that is short of space, the log keeps only what the members that are heard still need.
      keepBytes: () => (this.#options.space.isLow ? 0 : keepBytes),
      logger,
    })
  }

  async #renew(why: string): Promise<void> {
    const { storage, router } = this.#options
    await storage.renew(why)
    this.replica.renewed()
    router.introduce()
    router.sendStatus()
  }

  async #rebuilt(): Promise<void> {
    const { storage, dependencies, onFatal } = this.#options
    try {
      await storage.rebuilt()
      this.#options.router.sendStatus()
      dependencies.logger.info('the cluster has admitted the new log of this node as a learner')
    } catch (error) {
      onFatal(error instanceof Error ? error : new Error(String(error)))
    }
  }
}
