// The commands of this node that keep apply busy for long, whether they end accepted or refused. They wait here for their turn, because in
// the log all later commands would wait behind them (`safety.md`, rule 22).

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { decodeCommand, typeOf } from '../../store/commands/commands.ts'
import { teamOf } from '../../store/model/identity.ts'
import { formatLimits } from '../../store/model/limits.ts'
import { namespaceOf } from '../../store/model/namespaces.ts'
import type { CommandOf, StoreStatus } from '../../store/model/types.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { CommandResult, SettledResult, WaitOptions } from '../node-api.ts'
import { EarliestDeadline, Waiter } from './waiters.ts'

type State = {
  readonly catalog: Pick<StateMachine['catalog'], 'token' | 'store'>
  readonly upkeep: Pick<StateMachine['upkeep'], 'tombstones' | 'isSlowToScan'>
}

type Results = readonly SettledResult<CommandResult>[]

/** `work` is an estimate, as a share of what a node may have in the log. `scanned` has the stores of its ranges. */
type Cost = {
  readonly team: string
  readonly work: number
  readonly mayLeaveTombstone: boolean
  readonly scanned: ReadonlySet<number>
}

type WaitingCommand = Cost & {
  readonly waiter: Waiter<Results>
  /** In bytes. */
  readonly size: number
  readonly propose: () => Promise<Results>
}

type ExpensiveCommandsOptions = {
  readonly maxWaiting: number
  readonly maxBytes: number
  readonly machine: () => State | undefined
  readonly clock: Pick<Clock, 'monotonic'>
}

/** The work that a node may have in the log: so many keys of ranges, or bytes of stored values. A larger command goes alone. */
const inLog = { keys: formatLimits.smallRangeKeys, bytes: formatLimits.smallRangeBytes } as const

/** A transaction without a prefix does not wait with less work, because a write of one key can be as much. */
const minWork = 1 / 8

/** No tombstone is added to so many. It is far below the limit, at which a delete would block the log, because other nodes add some too. */
const maxTombstones = 4

/** After a command that went alone and took `min` milliseconds, the next one waits as long, up to `max`. So others get half of the time. */
const restMs = { min: 50, max: 1000 } as const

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

  constructor(options: ExpensiveCommandsOptions) {
    this.#options = options
  }

  get waiting(): number {
    return this.#waiting
  }

  /**
   * Returns undefined if the encoded command is cheap. Otherwise it calls `propose` at the command's turn, and settles like it. The result
   * is `overloaded` if the deadline comes first, or if too much waits.
   */
  add(
    bytes: Uint8Array,
    propose: WaitingCommand['propose'],
    wait: WaitOptions,
  ): Promise<Results> | undefined {
    const { maxWaiting, maxBytes, machine } = this.#options
    const cost = costOf(bytes, machine())
    if (cost === undefined) return undefined
    const queue = this.#queues.get(cost.team) ?? new Set()
    // A team may always have one command here, so that no other team can keep it out.
    if (queue.size > 0 && (this.#waiting >= maxWaiting || this.#bytes + bytes.length > maxBytes))
      return Promise.resolve([{ error: noTurn() }])
    const waiter = new Waiter<Results>(wait, () => this.#remove(command))
    const command = { ...cost, waiter, size: bytes.length, propose }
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
    command.waiter.resolve([{ error }])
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
    if (this.#waiting === 0 || clock.monotonic() < this.#restsUntil) return
    for (const [team, queue] of this.#queues) {
      const [first] = queue
      if (first === undefined || waitsForCollector(first, machine())) continue
      const work = [...this.#proposed].reduce((sum, one) => sum + one.work, first.work)
      if (this.#proposed.size > 0 && work > 1) return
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
    const begunAt = clock.monotonic()
    this.#proposed.add(command)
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
}

/** Undefined for a cheap command. A range counts as its whole store, and a named key as the average value of its store. */
function costOf(bytes: Uint8Array, state: State | undefined): Cost | undefined {
  const type = typeOf(bytes)
  if (state === undefined || (type !== 'deleteRange' && type !== 'transaction' && type !== 'purgeHistory'))
    return undefined
  const command = decodeCommand(bytes) as CommandOf<typeof type>
  const token = state.catalog.token(command.token)
  if (token === undefined) return undefined
  const team = teamOf(token)
  const scanned = new Set<number>()
  if (command.type === 'purgeHistory') return { team, work: 1, mayLeaveTombstone: false, scanned }
  const parts = command.type === 'transaction' ? [...command.if, ...command.then, ...command.else] : [command]
  const stores = new Map<string, StoreStatus | undefined>()
  let [ranges, values] = [0, 0]
  for (const part of parts) {
    if (!stores.has(part.store))
      stores.set(part.store, state.catalog.store(namespaceOf(token.principal, part.store)))
    const { number = 0, keys = 0, bytes = 0 } = stores.get(part.store) ?? {}
    if ('key' in part) values += bytes / Math.max(1, keys) / inLog.bytes
    else ranges += Math.max(minRangeWork(state), keys / inLog.keys, bytes / inLog.bytes)
    if (!('key' in part)) scanned.add(number)
  }
  if (ranges === 0 && values < minWork) return undefined
  return { team, work: ranges + values, mayLeaveTombstone: ranges > 1, scanned }
}

function waitsForCollector({ mayLeaveTombstone, scanned }: Cost, state: State | undefined): boolean {
  if (state === undefined || state.upkeep.tombstones === 0) return false
  const { upkeep } = state
  if (mayLeaveTombstone && upkeep.tombstones >= maxTombstones) return true
  return [...scanned].some((store) => upkeep.isSlowToScan(store))
}

/** A range may also have to pass over the rows that tombstones hide, which no store counts. */
function minRangeWork({ upkeep: { tombstones } }: State): number {
  return tombstones > 0 ? 1 : 1 / 64
}

function isUnknown(result: Results[number]): boolean {
  return 'error' in result && result.error instanceof TrivetError && result.error.code === 'outcome-unknown'
}

function noTurn(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node is busy with other range deletes or large transactions, so the request has no effect: try again in a few seconds',
  )
}
