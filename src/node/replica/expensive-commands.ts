// The commands of this node that keep apply busy for long, whether they end accepted or refused. They wait here for their turn, because in
// the log all later commands would wait behind them (`safety.md`, rule 22).

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { decodeCommand, typeOf } from '../../store/commands/commands.ts'
import { supports } from '../../store/model/features.ts'
import { maxHeldKeys } from '../../store/model/holds.ts'
import { teamOf } from '../../store/model/identity.ts'
import { formatLimits } from '../../store/model/limits.ts'
import { namespaceOf } from '../../store/model/namespaces.ts'
import type { Command, StoreStatus, Token } from '../../store/model/types.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import { maxRangesAhead } from '../model/peer-messages.ts'
import type { CommandResult, SettledResult, WaitOptions } from '../node-api.ts'
import type { ReplicaOptions } from './replica-options.ts'
import { EarliestDeadline, Waiter } from './waiters.ts'

type State = Pick<StateMachine, 'commandVersion'> & {
  readonly catalog: Pick<StateMachine['catalog'], 'token' | 'store' | 'visitedBytes'>
  readonly upkeep: Pick<
    StateMachine['upkeep'],
    'tombstones' | 'isWritingLarge' | 'isSlowToScan' | 'rangesOf' | 'readAhead' | 'keysOfLease'
  >
}

type Results = readonly SettledResult<CommandResult>[]

/** The commands of one call. One that could not be encoded is an error. */
type Commands = readonly (Uint8Array | TrivetError)[]

/** `work` is an estimate, as a share of what a node may have in the log. `scanned` has the stores of its ranges. */
type Cost = {
  readonly work: number
  /** Its ranges, if they may be large enough for a tombstone. */
  readonly large?: ReturnType<State['upkeep']['rangesOf']> | undefined
  readonly scanned?: ReadonlySet<number>
}

type WaitingCommand = Cost & {
  readonly team: string
  readonly waiter: Waiter<Results>
  /** In bytes. */
  readonly size: number
  readonly commands: Commands
  isReadAhead?: true
  readonly propose: () => Promise<Results>
}

type ExpensiveCommandsOptions = {
  readonly maxWaiting: number
  readonly maxBytes: number
  readonly machine: () => State | undefined
  readonly askOthers: ReplicaOptions['askOthers']
  readonly clock: Pick<Clock, 'monotonic' | 'after'>
}

/** The work that a node may have in the log: so many keys, bytes of values, or bytes of programs or tokens. A larger command goes alone. */
const inLog = {
  keys: formatLimits.smallRangeKeys,
  bytes: formatLimits.smallRangeBytes,
  programBytes: 2 ** 20,
  tokenBytes: 512 * formatLimits.smallRangeKeys,
}

/** A command without a range does not wait with less work, because a write of one key can be as much. */
const minWork = 1 / 8

/** Fewer writes in one call do not wait, because the SDK makes such batches of ordinary calls. */
const minWrites = 500

/** No tombstone is added to so many. It is far below the limit, at which a delete would block the log, because other nodes add some too. */
const maxTombstones = 4

/** After a command that went alone and took `min` milliseconds, the next one waits as long, up to `max`. So others get half of the time. */
const restMs = { min: 50, max: 1000 } as const

/** Large batches hold commands back for so many milliseconds at most, because other nodes and changes of tokens can cause them without end. */
const maxHeldMs = 10_000

/** Giving up a question closes the connection to a member that was not heard since, so it is left open for so many milliseconds more. */
const lateAnswerMs = 5000

/** Teams take turns. The commands have no number yet, so waiting here changes neither outcomes nor deduplication. */
export class ExpensiveCommands {
  readonly #options: ExpensiveCommandsOptions
  /** By team, in the order of their turns. No set is empty. */
  readonly #queues = new Map<string, Set<WaitingCommand>>()
  readonly #proposed = new Set<WaitingCommand>()
  readonly #deadlines = new EarliestDeadline()
  #waiting = 0
  #bytes = 0
  #restsUntil = Number.NEGATIVE_INFINITY
  /** When large batches first and last held a command back, since the last proposal. It outlasts the command, so that a retry gains by it. */
  #held: { readonly since: number; readonly last: number } | undefined
  #isReading = false

  constructor(options: ExpensiveCommandsOptions) {
    this.#options = options
  }

  get waiting(): number {
    return this.#waiting
  }

  /**
   * Returns undefined if the commands are cheap. Otherwise it calls `propose` at their turn, and settles like it. Each result
   * is `overloaded` if the deadline comes first, or if too much waits.
   */
  add(
    commands: Commands,
    propose: WaitingCommand['propose'],
    wait: WaitOptions,
  ): Promise<Results> | undefined {
    const { maxWaiting, maxBytes, machine } = this.#options
    const cost = costOf(commands, machine())
    if (cost === undefined) return undefined
    const size = commands.reduce((sum, one) => sum + (one instanceof Uint8Array ? one.length : 0), 0)
    const queue = this.#queues.get(cost.team) ?? new Set()
    // A team may always have one command here, so that no other team can keep it out.
    if (queue.size > 0 && (this.#waiting >= maxWaiting || this.#bytes + size > maxBytes))
      return Promise.resolve(refusals(commands, noTurn()))
    const waiter = new Waiter<Results>(wait, () => this.#remove(command))
    const work = Math.max(cost.work, size / inLog.bytes)
    const command = { ...cost, work, waiter, size, commands, propose }
    if (waiter.settled) return waiter.promise
    this.#queues.set(cost.team, queue.add(command))
    this.#waiting += 1
    this.#bytes += command.size
    this.#deadlines.note(waiter.deadline)
    this.#proposeNext()
    return waiter.promise
  }

  tick(now: number): void {
    if (this.#deadlines.due(now)) {
      for (const command of this.#all()) {
        if (command.waiter.deadline > now) this.#deadlines.note(command.waiter.deadline)
        else this.#refuse(command, noTurn())
      }
    }
    this.#proposeNext()
  }

  close(error: TrivetError): void {
    for (const command of this.#all()) this.#refuse(command, error)
  }

  #all(): readonly WaitingCommand[] {
    return [...this.#queues.values()].flatMap((queue) => [...queue])
  }

  #refuse(command: WaitingCommand, error: TrivetError): void {
    this.#remove(command)
    command.waiter.resolve(refusals(command.commands, error))
  }

  #remove(command: WaitingCommand): void {
    const queue = this.#queues.get(command.team)
    if (queue?.delete(command) !== true) return
    if (queue.size === 0) this.#queues.delete(command.team)
    this.#waiting -= 1
    this.#bytes -= command.size
  }

  #proposeNext(): void {
    const { machine, clock } = this.#options
    if (this.#waiting === 0) return
    const now = clock.monotonic()
    // It would wait for that batch at the head of the log. Other members may end theirs a little later.
    if (machine()?.upkeep.isWritingLarge) {
      const since = this.#held !== undefined && now - this.#held.last < maxHeldMs ? this.#held.since : now
      this.#held = { since, last: now }
      if (now + restMs.max <= since + maxHeldMs) this.#restsUntil = now + restMs.max
    }
    if (now < this.#restsUntil) return
    for (const [team, queue] of this.#queues) {
      const [first] = queue
      if (first === undefined || waitsForCollector(first, machine())) continue
      const work = [...this.#proposed].reduce((sum, one) => sum + one.work, first.work)
      if (this.#proposed.size > 0 && work > 1) return
      if (this.#waitsForReading(first)) continue
      this.#remove(first)
      this.#sendBack(team)
      void this.#propose(first)
    }
  }

  #sendBack(team: string): void {
    const queue = this.#queues.get(team)
    if (queue !== undefined && this.#queues.delete(team)) this.#queues.set(team, queue)
  }

  /** Never rejects. */
  async #propose(command: WaitingCommand): Promise<void> {
    const { clock } = this.#options
    this.#proposed.add(command)
    this.#held = undefined
    const begunAt = clock.monotonic()
    // A command whose client has gone or given up may still be in the log.
    let mayBeInLog = true
    try {
      const results = await command.propose()
      mayBeInLog = results.some(isUnknown)
      command.waiter.resolve(results)
    } catch (error) {
      command.waiter.reject(error)
    }
    this.#proposed.delete(command)
    const tookMs = mayBeInLog ? restMs.max : Math.min(clock.monotonic() - begunAt, restMs.max)
    if (command.work >= 1 && tookMs >= restMs.min) this.#restsUntil = clock.monotonic() + tookMs
    // Also behind the teams that have come meanwhile.
    this.#sendBack(command.team)
    this.#proposeNext()
  }

  /** Has all members read its ranges, for one command at a time. If the command's deadline comes first, its retry finds them read. */
  #waitsForReading(command: WaitingCommand): boolean {
    const { large: ranges = [], isReadAhead } = command
    const state = ranges.length === 0 || isReadAhead ? undefined : this.#options.machine()
    if (state === undefined || !supports(state.commandVersion, 'tombstones')) return false
    if (this.#isReading) return true
    this.#isReading = true
    void this.#readAhead(state, ranges).then(() => {
      this.#isReading = false
      command.isReadAhead = true
      // Or a team whose clients keep leaving would get all reads.
      if (command.waiter.settled) this.#sendBack(command.team)
      this.#proposeNext()
    })
    return true
  }

  /** Never rejects. The others may take twice as long as this member, so that one that hangs cannot prevent the command. */
  async #readAhead({ upkeep }: State, ranges: NonNullable<Cost['large']>): Promise<void> {
    const { askOthers, clock } = this.#options
    const [begunAt, late] = [clock.monotonic(), new AbortController()]
    let others: Promise<unknown> | undefined
    await upkeep.readAhead(ranges, () => {
      others = askOthers({ type: 'readAhead', ranges: [...ranges] }, late.signal)
    })
    if (others === undefined) return
    const [tookMs, waited] = [clock.monotonic() - begunAt, Promise.withResolvers<void>()]
    void others.then(clock.after(tookMs + lateAnswerMs, () => late.abort()))
    await Promise.race([others, waited.promise]).finally(clock.after(tookMs, waited.resolve))
  }
}

/** Undefined for cheap commands. Those that come together write single keys for one token. */
function costOf(commands: Commands, state: State | undefined): (Cost & { team: string }) | undefined {
  if (state === undefined || (commands.length > 1 && commands.length < minWrites)) return undefined
  const bytes = commands.find((one) => one instanceof Uint8Array)
  if (bytes === undefined || (commands.length === 1 && !mayBeExpensive(bytes))) return undefined
  const command = decodeCommand(bytes)
  const token = 'token' in command ? state.catalog.token(command.token) : undefined
  if (token === undefined) return undefined
  const cost = commands.length > 1 ? { work: commands.length / inLog.keys } : costOfOne(command, token, state)
  // Ranges have a queue of their own, because they may wait for the collector while the log is idle.
  if (cost.scanned?.size) return { ...cost, team: `ranges of ${teamOf(token)}` }
  return cost.work >= minWork ? { ...cost, team: teamOf(token) } : undefined
}

function mayBeExpensive(bytes: Uint8Array): boolean {
  const type = typeOf(bytes)
  if (type === 'evaluate') return bytes.length >= minWork * inLog.programBytes
  if (type === 'updateToken' || type === 'rotateToken' || type === 'revokeToken') return true
  return type === 'deleteRange' || type === 'transaction' || type === 'purgeHistory' || type === 'revokeLease'
}

/** A range counts as its whole store, and a named key as the average value of its store. */
function costOfOne(command: Command, { principal }: Token, state: State): Cost {
  if (command.type === 'updateToken' || command.type === 'rotateToken' || command.type === 'revokeToken')
    return { work: state.catalog.visitedBytes(command) / inLog.tokenBytes }
  if (command.type === 'revokeLease') return { work: state.upkeep.keysOfLease(command.lease) / inLog.keys }
  // It lists only its first keys. The others are in its request.
  if (command.type === 'evaluate')
    return { work: command.keys.length < maxHeldKeys ? 0 : command.request.length / inLog.programBytes }
  if (command.type !== 'transaction' && command.type !== 'deleteRange') return { work: 1 }
  const parts = command.type === 'transaction' ? [...command.if, ...command.then, ...command.else] : [command]
  const stores = new Map<string, StoreStatus | undefined>()
  const scanned = new Set<number>()
  let [ranges, values] = [0, 0]
  for (const part of parts) {
    if (!stores.has(part.store))
      stores.set(part.store, state.catalog.store(namespaceOf(principal, part.store)))
    const { number = 0, keys = 0, bytes = 0 } = stores.get(part.store) ?? {}
    if ('key' in part) values += bytes / Math.max(1, keys) / inLog.bytes
    else ranges += Math.max(minRangeWork(state), keys / inLog.keys, bytes / inLog.bytes)
    if (!('key' in part)) scanned.add(number)
  }
  const writes = parts.filter(
    ({ type }) => type === 'set' || type === 'delete' || type === 'increment',
  ).length
  const work = ranges + Math.max(values, writes < minWrites ? 0 : writes / inLog.keys)
  const large = ranges > 1 ? state.upkeep.rangesOf(command).slice(0, maxRangesAhead) : undefined
  return { work, large, scanned }
}

function waitsForCollector({ large, scanned = new Set() }: Cost, state: State | undefined): boolean {
  if (state === undefined || state.upkeep.tombstones === 0) return false
  const { upkeep } = state
  if (large !== undefined && upkeep.tombstones >= maxTombstones) return true
  return [...scanned].some((store) => upkeep.isSlowToScan(store))
}

/** A range may also have to pass over the rows that tombstones hide, which no store counts. */
function minRangeWork({ upkeep: { tombstones } }: State): number {
  return tombstones > 0 ? 1 : 1 / 64
}

function isUnknown(result: Results[number]): boolean {
  return 'error' in result && result.error instanceof TrivetError && result.error.code === 'outcome-unknown'
}

function refusals(commands: Commands, error: TrivetError): Results {
  return commands.map((one) => ({ error: one instanceof Uint8Array ? error : one }))
}

function noTurn(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node is busy with other large requests, so this one has no effect: try again in a few seconds',
  )
}
