// One chaos run: bootstraps a cluster, starts the clients, injects one fault after another, and checks the
// results at the end.

import { once } from 'node:events'
import { rmSync, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { spaceThresholds } from '../../node/monitoring/free-space.ts'
import { messageOf } from '../../protocol/errors.ts'
import { freeBytesOf } from '../../store/disk/real-disk.ts'
import { History } from '../linearizability/history.ts'
import { checkInThread } from './checks/check-thread.ts'
import { overloadNotes } from './checks/conclusion.ts'
import { CpuWaitMeter } from './checks/cpu-wait.ts'
import { findLeaks, type NodeResources, resourcesOf } from './checks/leaks.ts'
import { RoleObserver } from './checks/observer.ts'
import { fetchAllReplicaContents } from './checks/replicas.ts'
import { excuseInterference, interferencePollMs, UserAccess } from './checks/user-access.ts'
import {
  formatMiB,
  isWriteResult,
  maxWriteGapMs,
  type RunFindings,
  type StepRecord,
} from './checks/verdict.ts'
import { MemoryAndRepairMonitor } from './checks/vitals.ts'
import { AbortingClients } from './clients/aborting-clients.ts'
import { Auditor } from './clients/auditor.ts'
import { ClientLoops } from './clients/client-loops.ts'
import { startLeaseClients } from './clients/leases.ts'
import { startOrderClients } from './clients/ordered-writes.ts'
import { ListingAndWatchClients } from './clients/readers.ts'
import { type UnexpectedResponse, Workload } from './clients/workload.ts'
import { buildDiskHook } from './cluster/disk-control.ts'
import { hasProcfs, host } from './cluster/local-nodes.ts'
import { type Crash, ProcessCluster } from './cluster/process-cluster.ts'
import { startRedisBalancer } from './cluster/redis-balancer.ts'
import { FaultTargets, type InjectedFault, type PlannedFault } from './faults/fault.ts'
import { faultNamed, leaveHealthyMajority } from './faults/faults.ts'
import { type FaultStep, generateSchedule } from './faults/schedule.ts'
import { describeSkipped, selectFaults } from './faults/selection.ts'
import { type ClientGroup, type Profile, profileOf } from './profiles.ts'
import type { ChaosOutcome, RunListener, RunOptions } from './types.ts'
import { type CommandRecord, runCommand } from './user-command.ts'

/** The run was stopped before its clients had started, so there is nothing to check. */
export class StoppedAtStartError extends Error {}

/** The run could not be carried out, so it says nothing about Trivet's guarantees. */
export class RunFailedError extends Error {}

/** How long a stopped run may still use its cluster, and then search its history. */
const stopGraceMs = { cluster: 4000, search: 2000 }

type FinalFindings = Pick<RunFindings, 'replicas' | 'leaks' | 'finalCheckError' | 'isCutShort'>

/** The deadline for all nodes to serve clients again after a fault has ended, in seconds. */
const recoverySeconds = 60

/** How long one fault may hold up the other fault of its step. A stall in that time still shows. */
const maxOverlapMs = maxWriteGapMs + 2000

/** The deadline for the nodes to release the resources of disconnected clients, in seconds. */
const resourceReleaseSeconds = 20

/**
 * A node logs this message after a false alarm: it suspected corruption, but a second read found the data
 * intact.
 */
const falseAlarmMessage = 'suspected corruption was not confirmed'

/**
 * Matches a node's log line about a client thread that has exited. The node keeps running, but no injected
 * fault explains such an exit.
 */
const threadEndedPattern = /^\S+ error .*thread.* has (ended|failed)/

/**
 * Matches a node's log line about an internal error. The log is checked, because a client that has
 * disconnected never sees the error response.
 */
const internalErrorPattern = /^\S+ error a (request|stream|stream of keys|command of a Redis client) failed/

/**
 * Performs one chaos run and returns its outcome, including any violations. Rejects only for failures that no
 * fault can explain, such as a cluster that never starts.
 */
export async function runChaos(options: RunOptions, listener: RunListener): Promise<ChaosOutcome> {
  const { nodes, seed, main, threads, signal } = options
  const [spaceNote] = lowSpaceNotes()
  if (spaceNote !== undefined) throw new RunFailedError(spaceNote)
  listener.onPhase(`starting ${nodes} nodes`)
  // The disk hook is built only if a fault needs it, because it intercepts every disk call of the nodes.
  const needsDiskHook =
    options.faults === 'all' || options.faults.some((name) => faultNamed(name).needsDiskHook)
  using diskHook = needsDiskHook ? await buildDiskHook() : undefined
  if (signal?.aborted === true) throw new StoppedAtStartError()
  const { names: faultNames, skipped } = selectFaults(options.faults, {
    diskHookUnavailableReason: diskHook?.unavailableReason,
    hasProcfs,
    keepsEndpoints: profileOf(options).keepsEndpoints,
  })
  for (const group of skipped) listener.log(describeSkipped(group))
  if (!hasProcfs) listener.log('skipped the checks of memory and descriptors: they need /proc')
  await using cluster = await ProcessCluster.create({
    nodes,
    threads,
    main,
    faults: { seed, diskHookPath: diskHook?.path },
  })
  cluster.nodeFlags = options.nodeFlags ?? []
  // Keep the nodes' data and logs if the run ends with an exception. They are deleted below if the run
  // passes.
  cluster.keepsFiles = true
  using _cleanup = onExit(() => {
    cluster.killNow()
    diskHook?.[Symbol.dispose]()
    // The process exits during an aborted run if the user presses Ctrl-C a second time. Then nobody will
    // examine the files, so delete them.
    if (options.signal?.aborted === true)
      rmSync(cluster.directory, { recursive: true, force: true, maxRetries: 3 })
  })
  const run = new ChaosRun(cluster, options, listener)
  const startedAt = new Date()
  using cpuWaitMeter = new CpuWaitMeter(cluster)
  const { findings, durationMs } = await run.execute(faultNames).catch((error: unknown) => {
    if (error instanceof StoppedAtStartError) {
      cluster.keepsFiles = false
      throw error
    }
    const lines = [
      messageOf(error),
      ...lowSpaceNotes(),
      ...overloadNotes(cpuWaitMeter.read()),
      `Data and logs of the nodes: ${cluster.directory}`,
    ]
    throw new RunFailedError(lines.join('\n'), { cause: error })
  })
  const cpuWait = cpuWaitMeter.read()
  for (const note of lowSpaceNotes()) listener.log(note)
  const checkMs = Math.max(profileOf(options).checkMs, durationMs / 2)
  listener.onPhase(`checking the history, for at most ${Math.round(checkMs / 1000)} s`)
  await cluster[Symbol.asyncDispose]()
  const failedChecks = await checkInThread(
    findings,
    Promise.race([delay(checkMs, undefined, { ref: false }), afterAbort(signal, stopGraceMs.search)]),
  )
  const violations = excuseInterference(failedChecks, run.userAccess.interference)
  const { events, steps, replicas, listingsAndWatches, repairs, peakMemoryBytes } = findings
  const isWorthExamining = violations.some(({ type }) => type !== 'undecided')
  const keepsFiles = isWorthExamining || process.env['TRIVET_TEST_KEEP'] !== undefined
  if (!keepsFiles) rmSync(cluster.directory, { recursive: true, force: true, maxRetries: 3 })
  return {
    options,
    faults: faultNames,
    skippedFaults: skipped,
    command: run.userCommandRecord,
    nodes: [...new Set(run.observer.roleChanges.map(({ node }) => node))].toSorted(compareNodeIds),
    startedAt,
    durationMs,
    events,
    steps,
    roleChanges: run.observer.roleChanges,
    violations,
    ...cpuWait,
    replicas,
    listingsAndWatches,
    repairs,
    peakMemoryBytes,
    abandonedRequestCount: run.abortingClients.abandonedCount,
    keptDirectory: keepsFiles ? cluster.directory : undefined,
  }
}

/** One note if the nodes' disk is so full that they refuse writes, and otherwise none. */
function lowSpaceNotes(): readonly string[] {
  const freeBytes = freeBytesOf(statfsSync(tmpdir()))
  if (freeBytes >= spaceThresholds.low) return []
  return [
    `${tmpdir()} has ${formatMiB(freeBytes)} free, but nodes refuse writes below ${formatMiB(spaceThresholds.low)}: set TMPDIR to a directory with more disk space.`,
  ]
}

/** Resolves `ms` milliseconds after the signal has aborted, and never without a signal. */
async function afterAbort(signal: AbortSignal | undefined, ms: number): Promise<undefined> {
  if (signal?.aborted !== true) await once(signal ?? new EventTarget(), 'abort')
  return delay(ms, undefined, { ref: false })
}

function onExit(cleanUp: () => void): Disposable {
  process.once('exit', cleanUp)
  return { [Symbol.dispose]: () => void process.off('exit', cleanUp) }
}

/** Orders node ids numerically, so that `n2` comes before `n10`. */
function compareNodeIds(one: string, other: string): number {
  return one.localeCompare(other, 'en', { numeric: true })
}

class ChaosRun {
  userCommandRecord: CommandRecord | undefined
  readonly userAccess: UserAccess
  readonly observer: RoleObserver
  readonly abortingClients: AbortingClients
  readonly #cluster: ProcessCluster
  readonly #options: RunOptions
  readonly #profile: Profile
  readonly #listener: RunListener
  /** The zero point of the run's clock. It is reset when the clients start. */
  #startTime = performance.now()
  readonly #history = new History(() => this.#now())
  readonly #workload: Workload
  readonly #clientLoops: ClientLoops
  readonly #readers: ListingAndWatchClients
  readonly #memoryAndRepairMonitor: MemoryAndRepairMonitor
  readonly #steps: StepRecord[] = []
  readonly #crashes: (Crash & { readonly time: number })[] = []
  readonly #loggedErrors: UnexpectedResponse[] = []
  readonly #commandEnded = new AbortController()
  #currentFault: string | undefined
  /** The step that has begun, but from which the nodes have not yet recovered. */
  #openStep: Pick<StepRecord, 'number' | 'startedAtMs' | 'injections'> | undefined
  #clientsStoppedAtMs: number | undefined
  #hasEnded = false

  constructor(cluster: ProcessCluster, options: RunOptions, listener: RunListener) {
    this.#cluster = cluster
    this.#options = options
    this.#profile = profileOf(options)
    this.#listener = listener
    const now = () => this.#now()
    this.userAccess = new UserAccess(cluster)
    this.observer = new RoleObserver(cluster, now)
    const { seed, clients, rate } = options
    const { largeKeyScale, pauseFactor } = this.#profile
    this.#workload = new Workload(cluster, this.#history, { seed, clients, rate, largeKeyScale, now })
    this.#clientLoops = new ClientLoops({ seed, now, pauseFactor })
    this.#readers = new ListingAndWatchClients(cluster, () => this.#workload.highestAcknowledgedRevision)
    this.abortingClients = new AbortingClients(cluster)
    this.#memoryAndRepairMonitor = new MemoryAndRepairMonitor(cluster, now)
    cluster.beforeProcessEnd = () => this.#memoryAndRepairMonitor.sample()
    cluster.onOutputLine = (node, line) => {
      if (line.includes(falseAlarmMessage)) this.#memoryAndRepairMonitor.recordFalseAlarm(node, line)
      if (internalErrorPattern.test(line)) this.#loggedErrors.push({ time: now(), client: node, text: line })
      if (threadEndedPattern.test(line))
        cluster.onCrash({ node, exitDescription: 'lost a client thread', output: line })
    }
    cluster.onCrash = (crash) => {
      listener.log(`${crash.node} ${crash.exitDescription}`)
      this.#crashes.push({ ...crash, time: this.#now() })
    }
  }

  async execute(
    faultNames: readonly string[],
  ): Promise<{ readonly findings: RunFindings; readonly durationMs: number }> {
    const { command, seconds, signal } = this.#options
    const initialResources = await Promise.race([this.#startCluster(), afterAbort(signal, 0)])
    if (initialResources === undefined) throw new StoppedAtStartError()
    using _sampling = setInterval(() => this.#memoryAndRepairMonitor.sample(), 250)
    const plannedEndMs = this.#now() + seconds * 1000
    this.#startClients(plannedEndMs)
    const commandEnd = command === undefined ? Promise.resolve() : this.#runCommand(command)
    const finalFindings = await Promise.race([
      Promise.all([this.#injectFaults(faultNames, plannedEndMs), commandEnd]).then(() =>
        this.#finish(initialResources),
      ),
      // A fault or a recovery can wait for a minute, so a stopped run abandons it.
      commandEnd.then(() => afterAbort(signal, stopGraceMs.cluster)),
    ])
    this.#hasEnded = true
    const stopping = Promise.all([this.observer.stop(), this.#workload.stop(), this.#clientLoops.stop()])
    await Promise.race([stopping, afterAbort(signal, 0)])
    // The findings of an abandoned run are copied, because its last calls go on changing them.
    const findings =
      finalFindings === undefined
        ? structuredClone(this.#findings({ replicas: [], leaks: [], isCutShort: true }))
        : this.#findings(finalFindings)
    return { findings, durationMs: this.#clientsStoppedAtMs ?? this.#now() }
  }

  /** Resolves with the resources of a node that has had no clients yet. */
  async #startCluster(): Promise<NodeResources> {
    const cluster = this.#cluster
    for (const id of cluster.ids) cluster.start(id)
    await cluster.waitUntilAllServe(recoverySeconds)
    const initialResources = await resourcesOf(cluster, 'n1')
    await this.userAccess.open()
    this.#startTime = performance.now()
    if (this.#profile.clientGroups.includes('readers')) {
      this.#listener.onPhase('writing the first keys')
      await this.#workload.writeLargeKeys()
    }
    return initialResources
  }

  #startClients(plannedEndMs: number): void {
    const cluster = this.#cluster
    const loops = this.#clientLoops
    this.observer.start(this.#profile.rolePollMs)
    this.#workload.start()
    const startByGroup: Record<ClientGroup, () => void> = {
      leases: () => startLeaseClients(cluster, loops),
      'ordered-writes': () => startOrderClients(cluster, loops),
      readers: () => this.#readers.start(loops),
      auditor: () => new Auditor(cluster).start(loops),
      aborting: () => this.abortingClients.start(loops),
    }
    for (const group of this.#profile.clientGroups) startByGroup[group]()
    loops.add('interference', interferencePollMs / this.#profile.pauseFactor, ({ signal }) =>
      this.userAccess.findInterference(signal),
    )
    const { token, tokenPath } = this.userAccess
    this.#listener.onClientsStarted({
      dashboard: { url: cluster.url('n1'), token, tokenPath },
      now: () => this.#now(),
      plannedEndMs,
      events: this.#history.events,
      roles: this.observer.currentRoles,
      steps: this.#steps,
      describeCurrentFault: () => this.#currentFault,
    })
  }

  async #finish(initialResources: NodeResources): Promise<FinalFindings | undefined> {
    await Promise.all([this.#workload.stop(), this.#clientLoops.stop()])
    if (this.#hasEnded) return undefined
    this.#clientsStoppedAtMs = this.#now()
    // A cluster that cannot answer this fails the final checks too, which say more.
    await this.userAccess
      .close()
      .catch((error: unknown) =>
        this.#listener.log(`could not close the dashboard's access: ${messageOf(error)}`),
      )
    this.#listener.onPhase('reading everything through every node')
    return this.#runFinalChecks(initialResources)
  }

  #findings(finalFindings: FinalFindings): RunFindings {
    // An abandoned step is included, because its fault may explain a repair.
    const openSteps =
      this.#openStep === undefined || this.#openStep.injections.length === 0
        ? []
        : [{ ...this.#openStep, healedAtMs: this.#now(), recoveredAtMs: undefined }]
    this.#memoryAndRepairMonitor.sample()
    const { repairs, peakMemoryBytes } = this.#memoryAndRepairMonitor
    const { listings, watches } = this.#readers
    const { splitBrains } = this.observer
    return {
      events: this.#history.events,
      steps: [...this.#steps, ...openSteps],
      unexpectedResponses: [
        ...this.#workload.unexpectedResponses,
        ...this.#clientLoops.unexpectedResponses,
        ...this.#loggedErrors,
      ],
      listingsAndWatches: { listings, watches, abandonedWrites: this.abortingClients.abandonedWrites },
      repairs,
      peakMemoryBytes,
      crashes: this.#crashes,
      splitBrains,
      ...finalFindings,
    }
  }

  /**
   * Executes the steps of the schedule until the time is up. It stops early if the cluster does not recover
   * from a step, because further steps would show nothing new.
   */
  async #injectFaults(faultNames: readonly string[], faultDeadline: number): Promise<void> {
    const { seed, seconds, heavy } = this.#options
    const { faultFreeShare } = this.#profile
    const faultFreeEndMs = Math.min(15_000, seconds * 1000 * faultFreeShare)
    for (const step of faultNames.length === 0 ? [] : generateSchedule({ seed, faults: faultNames, heavy })) {
      if (
        !step.isFixedFirstStep &&
        this.#now() + step.pauseBeforeMs + step.faultMs > faultDeadline - faultFreeEndMs
      )
        break
      if (!(await this.#wait(step.pauseBeforeMs))) return
      const stepRecord = await this.#runStep(step)
      this.#openStep = undefined
      this.#steps.push(stepRecord)
      if (stepRecord.failure !== undefined) return
      if (this.#options.isEnough?.(this.#steps)) {
        await this.#wait(faultFreeEndMs)
        return
      }
    }
    await this.#wait(Math.max(faultFreeEndMs, faultDeadline - this.#now()))
  }

  async #runCommand(command: readonly string[]): Promise<void> {
    const cluster = this.#cluster
    await using redisBalancer = await startRedisBalancer(() =>
      cluster.ids.filter((id) => cluster.state(id) === 'up').map((id) => cluster.node(id).redisPort),
    )
    const { token } = this.userAccess
    const redisUrl = `redis://default:${token}@${host}:${redisBalancer.port}`
    const env = {
      TRIVET_ENDPOINTS: cluster.urls.join(','),
      TRIVET_TOKEN: token,
      TRIVET_REDIS_URL: redisUrl,
      REDIS_URL: redisUrl,
    }
    this.userCommandRecord = await runCommand(command, {
      env,
      now: () => this.#now(),
      signal: this.#options.signal,
    })
    this.#commandEnded.abort()
  }

  async #runStep(step: FaultStep): Promise<StepRecord> {
    this.#memoryAndRepairMonitor.sample()
    const startedAtMs = this.#now()
    const injectedFaults: InjectedFault[] = []
    const injections: StepRecord['injections'][number][] = []
    this.#openStep = { number: step.number, startedAtMs, injections }
    let failure: string | undefined
    try {
      for (const injection of step.injections) {
        this.#currentFault = injection.fault
        const injectedFault = await this.#beginInjection(injection, injectedFaults)
        injectedFaults.push(injectedFault)
        const { fault } = injection
        injections.push({
          fault,
          description: injectedFault.description,
          nodes: injectedFault.nodes,
          corruption: injectedFault.corruption,
          staysAvailable: leaveHealthyMajority(
            [...injections, { fault, ...injectedFault }],
            this.#cluster.ids.length,
          ),
        })
        this.#currentFault = injections.map((one) => `${one.fault}: ${one.description}`).join(' with ')
        this.#listener.log(`${step.number}. ${fault}: ${injectedFault.description}`)
      }
      await this.#wait(step.faultMs)
      if (injections.every(({ staysAvailable }) => staysAvailable)) await this.#waitForWrite()
      for (const { waitForReaction } of injectedFaults) await waitForReaction?.()
    } catch (error) {
      failure = `${step.injections.map(({ fault }) => fault).join(' with ')}: ${String(error)}`
    }
    const healedAtMs = this.#now()
    this.#currentFault = 'recovering'
    for (const { heal } of injectedFaults) {
      try {
        await heal()
      } catch (error) {
        failure ??= `it could not be healed: ${String(error)}`
      }
    }
    const recoveryFailure = await this.#cluster
      .waitUntilAllServe(recoverySeconds)
      .then(() => undefined, messageOf)
    this.#currentFault = undefined
    failure ??= recoveryFailure
    const recoveredAtMs = recoveryFailure === undefined ? this.#now() : undefined
    const stepRecord = { number: step.number, startedAtMs, healedAtMs, recoveredAtMs, injections }
    return failure === undefined ? stepRecord : { ...stepRecord, failure }
  }

  /** Keeps the faults until the next write succeeds or is overdue, because healing them would hide a stall. */
  async #waitForWrite(): Promise<void> {
    const lastWriteAtMs = () =>
      this.#history.events.findLast((event) => event.type === 'ok' && isWriteResult(event.result))?.time ?? 0
    const before = lastWriteAtMs()
    const deadline = Math.max(before, this.#openStep?.startedAtMs ?? 0) + maxWriteGapMs
    while (lastWriteAtMs() === before && this.#now() <= deadline) if (!(await this.#wait(50))) return
  }

  /** Heals the `earlier` faults if they hold this one up, as a thin link does with a node that catches up. */
  async #beginInjection(injection: PlannedFault, earlier: readonly InjectedFault[]): Promise<InjectedFault> {
    const targets = await FaultTargets.choose(this.#cluster, injection)
    const begun = faultNamed(injection.fault).begin(targets)
    if (earlier.length === 0) return begun
    const inTime = await Promise.race([begun, delay(maxOverlapMs, undefined, { ref: false })])
    if (inTime !== undefined) return inTime
    for (const { heal } of earlier) await heal()
    const fault = await begun
    return {
      ...fault,
      description: `${fault.description} (the other fault ended after ${maxOverlapMs / 1000} s)`,
    }
  }

  async #runFinalChecks(initialResources: NodeResources): Promise<FinalFindings> {
    try {
      // If the cluster has already missed the deadline for a recovery, it gets only a short wait.
      const hasUnrecoveredStep = this.#steps.some(({ recoveredAtMs }) => recoveredAtMs === undefined)
      await this.#cluster.waitUntilAllServe(hasUnrecoveredStep ? 5 : recoverySeconds)
      await this.#workload.readAllKeys()
      const replicas = await fetchAllReplicaContents(this.#cluster, 10)
      return { replicas, leaks: await findLeaks(this.#cluster, initialResources, resourceReleaseSeconds) }
    } catch (error) {
      return {
        replicas: [],
        leaks: [],
        finalCheckError: `In the end: ${messageOf(error)}`,
      }
    }
  }

  /** Waits for `ms` milliseconds. Returns false at once if the run is aborted or the user's command exits. */
  async #wait(ms: number): Promise<boolean> {
    const signal = AbortSignal.any([this.#commandEnded.signal, this.#options.signal ?? []].flat())
    try {
      await delay(Math.max(0, ms), undefined, { signal })
      return true
    } catch {
      // The wait was aborted, so the run proceeds to its final checks.
      return false
    }
  }

  #now(): number {
    return performance.now() - this.#startTime
  }
}
