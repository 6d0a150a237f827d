// A fair queue for expensive commands, such as range deletes, whose work can far exceed their size. In the
// log they would delay all later writes. So a node keeps only a bounded amount of such work in the log, and
// further commands wait in this queue (`safety.md`, rule 22).
//
// The queue consists of lanes, which are served round-robin. A lane holds one team's commands of one type. A
// team is a tenant, and a subject is one logged-in user of a team.
//
// A `FairQueue` would not do, because it forgets a group as soon as no item waits. A lane keeps its place
// until its admitted command is applied.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import {
  admissionWorkLimit,
  type CommandCost,
  type CommandCosts,
  mayBeExpensive,
  unknownCost,
} from '../../store/command-costs.ts'
import { decodeCommand } from '../../store/commands/commands.ts'
import { teamOf } from '../../store/model/identity.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import type { WaitOptions } from '../node-api.ts'
import { type CommandResults, failAll, isOutcomeUnknown } from '../writes/calls.ts'

type AdmissionState = {
  readonly catalog: Pick<StateMachine['catalog'], 'token'>
  readonly costs: Pick<CommandCosts, 'isCheap' | 'measure' | 'isShortOfTombstones'>
}

type AdmissionQueueOptions = {
  /**
   * The queue holds at most `maxWaiting` commands, with at most `maxBytes` in total. Even a full queue
   * accepts one command of each type from each team (tenant), so that no team can lock out the others.
   */
  readonly maxWaiting: number
  readonly maxBytes: number
  /** Returns the state machine, or undefined while the state is lost. */
  readonly machine: () => AdmissionState | undefined
  /**
   * Makes the members read large ranges into their caches before the range delete enters the log. Never
   * rejects.
   */
  readonly prefetch: (ranges: CommandCost['largeDeletedRanges']) => Promise<void>
  /**
   * Resolves when this node has applied the commands that it has proposed so far, or has stopped waiting for
   * them. Never rejects.
   */
  readonly waitUntilApplied: () => Promise<void>
  readonly clock: Pick<Clock, 'monotonic'>
}

/**
 * An encoded command that needs admission. `teamLaneName` names the queue for its team and its type of
 * command.
 */
export type ExpensiveCommand = {
  readonly bytes: Uint8Array
  /** The next expensive commands of the same call. As many as fit into the limit are admitted with it. */
  readonly laterCommands?: readonly Uint8Array[]
  readonly teamLaneName: string
  /**
   * The logged-in user (subject) that sent the command, if its login rule limits each user to a `share` of
   * the team's resources.
   */
  readonly loginSubject?: string | undefined
}

/**
 * The queue of one team's commands of one type. Each type has its own lane, so that an admin can revoke a
 * token without waiting behind that token's range deletes. A lane exists while it has waiting or admitted
 * commands.
 */
type TeamLane = {
  readonly name: string
  /**
   * The waiting commands, oldest first. The queue measures the cost of only the first, so that no work is
   * spent on commands that end up refused.
   */
  readonly waitingCommands: Set<QueuedCommand>
  /** The total estimated work of this lane's commands that are admitted but not applied yet. */
  admittedWork: number
  isMeasuringCost: boolean
}

type QueuedCommand = {
  teamLane: TeamLane
  /** The command, and the later expensive commands of its call. `bytes` is their total size. */
  readonly commands: readonly Uint8Array[]
  readonly bytes: number
  /** How many of `commands` are admitted together. `cost` is the sum for these. */
  admittedCount: number
  /**
   * The logged-in user that sent the command. Undefined for other tokens, and for a command that waits in the
   * overflow lane behind that user's earlier command.
   */
  readonly loginSubject: string | undefined
  readonly propose: (admittedCount: number) => Promise<CommandResults>
  readonly waiter: Waiter<CommandResults>
  readonly arrivedAt: number
  /** The monotonic time at which the command is refused if it has not been proposed. */
  refuseAt: number
  cost: CommandCost | undefined
}

/**
 * Each lane (a tenant's queue for one type of command) may always have this much estimated work in the log,
 * even if the shared limit is reached. So a tenant's small commands need not wait for the large commands of
 * other tenants.
 */
const guaranteedWorkPerLane = admissionWorkLimit / 10

/**
 * The smallest and the largest fraction of its timeout for which a command may wait in the queue. The command
 * needs the remaining time to commit. If it timed out in the log instead, its client would not learn the
 * outcome.
 */
const waitFractionOfTimeout = { min: 0.1, max: 0.5 } as const

/**
 * Each range delete leaves a tombstone until its rows are removed. While there are too many tombstones, large
 * range deletes wait in separate queues (lanes), whose names have this prefix.
 */
const tombstoneWaitLanePrefix = 'parked '

/**
 * The name prefix of a team's second queue (its overflow lane), which keeps one busy user from delaying the
 * team's other users. Each logged-in user may have one command in the team's main lane, and the user's
 * further commands wait in the overflow lane. One lane per user would be unfair between teams, because a team
 * with more users would be served more often.
 */
const overflowLanePrefix = 'further '

/**
 * How long the duration of the last large command serves as the estimate for the next ones, in milliseconds.
 */
const durationEstimateTtlMs = 10_000

/**
 * Lets expensive commands enter the log only while the estimated work of those already in it is below
 * `admissionWorkLimit`. Each team (tenant) has one queue (lane) per type of command, and the lanes are served
 * round-robin. A command gets its sequence number only after admission, so waiting does not affect
 * deduplication.
 */
export class AdmissionQueue {
  readonly #options: AdmissionQueueOptions
  /** The lanes (one queue per team and type of command) by name, in the order in which they are served. */
  readonly #teamLanesByName = new Map<string, TeamLane>()
  /** The commands that are not proposed yet: those that wait, and those whose ranges are being prefetched. */
  readonly #unproposedCommands = new Set<QueuedCommand>()
  /**
   * The logged-in users that already have a command in their team's main lane. Their further commands go to
   * the overflow lane.
   */
  readonly #usersQueuedInMainLane = new Set<string>()
  readonly #deadlines = new EarliestDeadline()
  #unproposedBytes = 0
  /**
   * The estimated work of all teams' commands that are admitted but not applied yet. Admission stops when
   * this sum reaches `admissionWorkLimit`. Small commands within `guaranteedWorkPerLane` are not counted.
   */
  #workCountedAgainstLimit = 0
  /**
   * How long the last large command took from its admission to its outcome, in milliseconds, and when it
   * ended.
   */
  #lastLargeCommand = { durationMs: 0, endedAt: 0 }

  constructor(options: AdmissionQueueOptions) {
    this.#options = options
  }

  get waitingCount(): number {
    return this.#unproposedCommands.size
  }

  /**
   * Decides whether a command is expensive, and if so, in which lane of the queue it waits. Returns undefined
   * for a cheap command, which needs no admission. With `mayBeCheap` false,
   * even a small cost needs admission.
   */
  classify(bytes: Uint8Array, mayBeCheap = true): ExpensiveCommand | undefined {
    const state = this.#options.machine()
    if (state === undefined || !mayBeExpensive(bytes)) return undefined
    const command = decodeCommand(bytes)
    const token = 'token' in command ? state.catalog.token(command.token) : undefined
    // A command with an unknown token is cheap, because apply refuses it without reading any rows.
    if (token === undefined || (mayBeCheap && state.costs.isCheap(command))) return undefined
    const loginSubject = token.share === undefined ? undefined : token.name
    return { bytes, teamLaneName: `${command.type} of ${teamOf(token)}`, loginSubject }
  }

  /**
   * Queues a command, calls `propose` when it is admitted, and settles with that result. If the command cannot
   * be admitted in time, there is one `overloaded` for it, and one for each later command that is refused too.
   */
  add(
    command: ExpensiveCommand,
    propose: QueuedCommand['propose'],
    wait: WaitOptions,
  ): Promise<CommandResults> {
    const commands = [command.bytes, ...(command.laterCommands ?? [])]
    const bytes = commands.reduce((sum, { length }) => sum + length, 0)
    const userHasQueuedCommand =
      command.loginSubject !== undefined && this.#usersQueuedInMainLane.has(command.loginSubject)
    const loginSubject = userHasQueuedCommand ? undefined : command.loginSubject
    const laneName = userHasQueuedCommand
      ? `${overflowLanePrefix}${command.teamLaneName}`
      : command.teamLaneName
    const arrivedAt = this.#options.clock.monotonic()
    const maxWaitMs = this.#maxWaitMs(arrivedAt, wait.deadline)
    const teamLane = this.#laneNamed(laneName)
    const [oldestCommand] = teamLane.waitingCommands
    // Refuse at once if the queue is full, or if the commands ahead have already waited so long that this
    // command would probably time out.
    if (
      oldestCommand !== undefined &&
      (arrivedAt - oldestCommand.arrivedAt > maxWaitMs / 2 || this.#isFull(bytes, userHasQueuedCommand))
    )
      return Promise.resolve(failAll(commands, overloadedError()))
    const waiter = new Waiter<CommandResults>(wait, () => this.#remove(queuedCommand))
    if (waiter.isSettled) return waiter.promise
    const refuseAt = arrivedAt + maxWaitMs
    const queuedCommand: QueuedCommand = {
      teamLane,
      commands,
      bytes,
      admittedCount: 0,
      loginSubject,
      propose,
      waiter,
      arrivedAt,
      refuseAt,
      cost: undefined,
    }
    this.#teamLanesByName.set(laneName, teamLane)
    teamLane.waitingCommands.add(queuedCommand)
    this.#unproposedCommands.add(queuedCommand)
    if (loginSubject !== undefined) this.#usersQueuedInMainLane.add(loginSubject)
    this.#unproposedBytes += bytes
    this.#deadlines.add(refuseAt)
    this.#advanceLane(teamLane)
    return waiter.promise
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    if (this.#deadlines.mayHavePassed(now)) {
      for (const queuedCommand of this.#unproposedCommands) {
        if (queuedCommand.refuseAt > now) this.#deadlines.add(queuedCommand.refuseAt)
        else this.#refuse(queuedCommand, overloadedError())
      }
    }
    if (this.#unproposedCommands.size > 0) this.#advanceAllLanes()
  }

  /** Refuses all commands that are not proposed yet. */
  close(error: TrivetError): void {
    for (const queuedCommand of this.#unproposedCommands) this.#refuse(queuedCommand, error)
  }

  #laneNamed(laneName: string): TeamLane {
    return (
      this.#teamLanesByName.get(laneName) ?? {
        name: laneName,
        waitingCommands: new Set(),
        admittedWork: 0,
        isMeasuringCost: false,
      }
    )
  }

  #maxWaitMs(now: number, deadline: number): number {
    const { durationMs, endedAt } = this.#lastLargeCommand
    const timeoutMs = deadline - now
    const timeLeftForWaitingMs = timeoutMs - (now - endedAt < durationEstimateTtlMs ? 1.5 * durationMs : 0)
    return Math.max(
      waitFractionOfTimeout.min * timeoutMs,
      Math.min(waitFractionOfTimeout.max * timeoutMs, timeLeftForWaitingMs),
    )
  }

  /**
   * Whether the queue is full. The further commands of users who already have a waiting command may fill only
   * half of the queue, so that other users still find space.
   */
  #isFull(bytes: number, userHasQueuedCommand: boolean): boolean {
    const { maxWaiting, maxBytes } = this.#options
    const usableQueueFraction = userHasQueuedCommand ? 0.5 : 1
    return (
      this.#unproposedCommands.size >= usableQueueFraction * maxWaiting ||
      this.#unproposedBytes + bytes > usableQueueFraction * maxBytes
    )
  }

  #refuse(queuedCommand: QueuedCommand, error: TrivetError, count = queuedCommand.commands.length): void {
    this.#remove(queuedCommand)
    queuedCommand.waiter.resolve(failAll(queuedCommand.commands.slice(0, count), error))
  }

  #remove(queuedCommand: QueuedCommand): void {
    if (!this.#unproposedCommands.delete(queuedCommand)) return
    if (queuedCommand.loginSubject !== undefined)
      this.#usersQueuedInMainLane.delete(queuedCommand.loginSubject)
    this.#unproposedBytes -= queuedCommand.bytes
    queuedCommand.teamLane.waitingCommands.delete(queuedCommand)
    this.#forgetIfIdle(queuedCommand.teamLane)
  }

  #forgetIfIdle({ name: laneName, waitingCommands, admittedWork, isMeasuringCost }: TeamLane): void {
    if (waitingCommands.size === 0 && admittedWork === 0 && !isMeasuringCost)
      this.#teamLanesByName.delete(laneName)
  }

  #advanceAllLanes(): void {
    for (const teamLane of [...this.#teamLanesByName.values()]) this.#advanceLane(teamLane)
  }

  /**
   * Admits the oldest commands of one lane while the limits on work allow it. Then starts measuring the cost
   * of the next command.
   */
  #advanceLane(teamLane: TeamLane): void {
    for (const queuedCommand of teamLane.waitingCommands) {
      const { cost } = queuedCommand
      if (cost === undefined) {
        if (!teamLane.isMeasuringCost) void this.#measureCost(queuedCommand)
        return
      }
      if (cost.largeDeletedRanges.length > 0 && this.#options.machine()?.costs.isShortOfTombstones === true) {
        if (teamLane.name.startsWith(tombstoneWaitLanePrefix)) return
        // The small deletes of the same call must not wait for garbage collection.
        if (queuedCommand.commands.length > 1) this.#refuse(queuedCommand, overloadedError(), 1)
        else this.#moveToTombstoneWaitLane(queuedCommand)
      } else if (
        this.#workCountedAgainstLimit < admissionWorkLimit ||
        teamLane.admittedWork + cost.work <= guaranteedWorkPerLane
      )
        void this.#admit(queuedCommand, cost)
      else return
    }
  }

  /**
   * Moves a large range delete out of its team's queue into a separate queue (lane). Too many earlier range
   * deletes still await garbage collection, so this delete must wait. The team's smaller range deletes can
   * pass it meanwhile.
   */
  #moveToTombstoneWaitLane(queuedCommand: QueuedCommand): void {
    const { teamLane } = queuedCommand
    const { maxWaiting, maxBytes } = this.#options
    const laneName = `${tombstoneWaitLanePrefix}${teamLane.name}`
    // Enforce the queue's size limits when a command changes lanes. `add` lets one command into an empty lane
    // even if the whole queue is full. Moving that command away empties its lane again, so a team could
    // otherwise repeat this and queue commands without bound.
    const isQueueOverLimit = this.#unproposedCommands.size > maxWaiting || this.#unproposedBytes > maxBytes
    if (isQueueOverLimit && this.#laneNamed(laneName).waitingCommands.size > 0) {
      this.#refuse(queuedCommand, overloadedError())
      return
    }
    queuedCommand.teamLane = this.#laneNamed(laneName)
    queuedCommand.teamLane.waitingCommands.add(queuedCommand)
    this.#teamLanesByName.set(queuedCommand.teamLane.name, queuedCommand.teamLane)
    teamLane.waitingCommands.delete(queuedCommand)
    this.#forgetIfIdle(teamLane)
  }

  /**
   * Measures the cost of a waiting command, and then tries to admit the commands of its lane. Never rejects.
   */
  async #measureCost(queuedCommand: QueuedCommand): Promise<void> {
    const { teamLane } = queuedCommand
    teamLane.isMeasuringCost = true
    try {
      queuedCommand.cost = await this.#sumCosts(queuedCommand)
    } catch (error) {
      this.#remove(queuedCommand)
      queuedCommand.waiter.reject(error)
    }
    teamLane.isMeasuringCost = false
    this.#advanceLane(teamLane)
    this.#forgetIfIdle(teamLane)
  }

  /** Adds up the costs of a call's first commands, until they reach the limit. A large delete goes alone. */
  async #sumCosts(queuedCommand: QueuedCommand): Promise<CommandCost> {
    let work = 0
    for (const bytes of queuedCommand.commands) {
      const cost = (await this.#options.machine()?.costs.measure(decodeCommand(bytes))) ?? unknownCost
      const isLargeDelete = cost.largeDeletedRanges.length > 0
      if (isLargeDelete && queuedCommand.admittedCount > 0) break
      queuedCommand.admittedCount++
      if (isLargeDelete) return cost
      work += cost.work
      if (work >= admissionWorkLimit || queuedCommand.waiter.isSettled) break
    }
    return { work, largeDeletedRanges: [] }
  }

  /**
   * Prefetches and proposes an admitted command. Its work counts until it is applied, even if its client has
   * disconnected by then. Never rejects.
   */
  async #admit(queuedCommand: QueuedCommand, cost: CommandCost): Promise<void> {
    const { clock, prefetch } = this.#options
    const { teamLane, waiter } = queuedCommand
    const admittedAt = clock.monotonic()
    // Count at least one unit of work. A lane without waiting commands and without admitted work counts as
    // idle, and would be removed while this command is still in the log.
    const estimatedWork = Math.max(1, cost.work)
    // Small commands within `guaranteedWorkPerLane` do not count against the limit that all teams share.
    // Otherwise many teams with small commands could starve a larger command.
    const countedWork = teamLane.admittedWork + estimatedWork <= guaranteedWorkPerLane ? 0 : estimatedWork
    teamLane.waitingCommands.delete(queuedCommand)
    teamLane.admittedWork += estimatedWork
    this.#workCountedAgainstLimit += countedWork
    if (cost.largeDeletedRanges.length > 0) {
      queuedCommand.refuseAt = waiter.deadline
      await prefetch(cost.largeDeletedRanges)
    }
    if (!waiter.isSettled) await this.#propose(queuedCommand)
    const endedAt = clock.monotonic()
    if (estimatedWork >= admissionWorkLimit)
      this.#lastLargeCommand = { durationMs: endedAt - admittedAt, endedAt }
    teamLane.admittedWork -= estimatedWork
    this.#workCountedAgainstLimit -= countedWork
    // Round-robin: move this lane behind all other lanes, including those that were created while its command
    // ran.
    this.#teamLanesByName.delete(teamLane.name)
    this.#teamLanesByName.set(teamLane.name, teamLane)
    this.#forgetIfIdle(teamLane)
    this.#advanceAllLanes()
  }

  async #propose(queuedCommand: QueuedCommand): Promise<void> {
    this.#remove(queuedCommand)
    try {
      const results = await queuedCommand.propose(queuedCommand.admittedCount)
      queuedCommand.waiter.resolve(results)
      if (!results.some(isOutcomeUnknown)) return
    } catch (error) {
      queuedCommand.waiter.reject(error)
    }
    // The command may still be in the log, so keep counting its work. Otherwise clients that disconnect or
    // have short timeouts could fill the log.
    await this.#options.waitUntilApplied()
  }
}

export function overloadedError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node is busy with other large requests, so this one has no effect: try again in a few seconds',
  )
}
