// Evaluates programs on the thread that took them: those that only read, and all while the leader cannot, because it has no interpreter or
// a member has an earlier version. Programs with the same first key share a round. After a conflict the leader holds the keys of a round.

import type { Reservation } from '../../budget/reservation.ts'
import type { CommandResult, SettledResult } from '../../node/node-api.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { operationLimits } from '../../protocol/rest.ts'
import { supports } from '../../store/model/features.ts'
import { maxHeldKeys } from '../../store/model/holds.ts'
import { countOfType, type Effect, type EffectsCommand } from '../../store/model/programs.ts'
import type { Command, Operation, Outcome, TransactionCondition } from '../../store/model/types.ts'
import type { ProgramDependencies } from './dependencies.ts'
import { type Evaluated, Evaluation, type Task } from './evaluation.ts'
import { type ClaimingTask, KeyHolder, queueOf, type Release } from './key-holder.ts'
import { nameOf } from './key-view.ts'
import type { ProgramResponse } from './messages.ts'

/** The response counts if the outcome is `committed`. */
export type Attempt = {
  readonly outcome: Outcome
  readonly response: ProgramResponse | undefined
  /** Whether the leader held back other writes for it. */
  readonly wasHeld?: boolean
}

type Waiting = ClaimingTask & PromiseWithResolvers<Attempt> & { readonly needsHold: boolean }
type Round = readonly [Waiting, ...Waiting[]]

/** The commands for the first programs of a round, and how their results become those of the programs. */
type Commit = {
  readonly commands: readonly Command[]
  readonly settle: (results: readonly SettledResult<CommandResult>[]) => readonly SettledResult<Attempt>[]
}

/** An attempt gets at least this time, because the last one before a deadline would otherwise end with an unknown outcome. */
export const minCommitMs = 1000

const maxRoundTasks = 256
const maxGuessedKeys = 8

/**
 * Under a leader that holds no keys, a busy queue pauses for three rounds after one of this many. The thread nearest to the leader would
 * otherwise win every conflict.
 */
const roundsPerPause = 6
const maxPauseMs = 500

export class LocalEvaluator {
  readonly #dependencies: ProgramDependencies
  readonly #holder: KeyHolder
  readonly #queues = new Map<string, Waiting[]>()

  constructor(dependencies: ProgramDependencies) {
    this.#dependencies = dependencies
    this.#holder = new KeyHolder(dependencies)
  }

  /** Rejects like `Authorizer.authorize` and `NodeApi.execute`. */
  attempt(task: ClaimingTask, { hadConflict }: { readonly hadConflict: boolean }): Promise<Attempt> {
    const { isReadOnly } = task.request
    const needsHold = hadConflict || (!isReadOnly && this.#holder.isContended(task))
    const waiting = { ...task, ...Promise.withResolvers<Attempt>(), needsHold }
    if (isReadOnly || task.keys.length === 0) void this.#round(() => [waiting])
    else {
      const name = queueOf(task)
      const queue = this.#queues.get(name)
      if (queue === undefined) void this.#drain(name, [waiting])
      else queue.push(waiting)
    }
    return waiting.promise
  }

  async #drain(name: string, queue: Waiting[]): Promise<void> {
    const { clock, random } = this.#dependencies
    this.#queues.set(name, queue)
    for (let first = queue[0]; first !== undefined; first = queue[0]) {
      const startedAt = clock.monotonic()
      const settled = await this.#round(() => [first, ...queue.slice(1, maxRoundTasks)])
      const hasWon = settled.some((one) => 'value' in one && one.value.outcome.type === 'committed')
      const pauses =
        hasWon &&
        this.#holder.isUnavailable &&
        (queue.length > 1 || first.needsHold) &&
        random() * roundsPerPause < 1
      queue.splice(0, settled.length)
      // Meanwhile the programs that had a conflict come back.
      const pauseMs = pauses ? Math.min(maxPauseMs, 3 * (clock.monotonic() - startedAt)) : 0
      await (pauseMs === 0 ? clock.turn() : clock.sleep(pauseMs))
    }
    this.#queues.delete(name)
  }

  /** Settles the first of the waiting tasks, at least one. Never rejects. */
  async #round(waiting: () => Round): Promise<readonly SettledResult<Attempt>[]> {
    const { node, budget, clock } = this.#dependencies
    let tasks = waiting()
    const reservation = budget.programs.reservation(tasks[0].permit.tokenHash)
    let release: Release | undefined
    let commit: Commit
    try {
      checkWaiting(tasks[0], clock.monotonic())
      if (tasks.some(({ needsHold }) => needsHold)) release = await this.#holder.hold(tasks)
      tasks = waiting()
      checkWaiting(tasks[0], clock.monotonic())
      commit = await this.#evaluate(tasks, reservation)
    } catch (error) {
      commit = { commands: [], settle: () => [{ error }] }
    }
    const { commands, settle } = commit
    const sent = release === undefined ? commands : [...commands, release(commands.length)]
    const deadline = Math.max(clock.monotonic() + minCommitMs, ...tasks.map((task) => task.permit.deadline))
    const results =
      sent.length === 0
        ? []
        : await node.executeMany(sent, { deadline }).catch((error: unknown) => sent.map(() => ({ error })))
    reservation.close()
    const settled = settle(results.slice(0, commands.length))
    if (settled.some((one) => 'value' in one && one.value.outcome.type === 'conflict'))
      this.#holder.noteConflict(tasks[0])
    for (const [at, one] of settled.entries()) {
      if ('value' in one) tasks[at]?.resolve({ ...one.value, wasHeld: release !== undefined })
      else tasks[at]?.reject(one.error)
    }
    return settled
  }

  async #evaluate(tasks: Round, reservation: Reservation): Promise<Commit> {
    const { node, auth, interpreter, limits, clock } = this.#dependencies
    const [{ permit }] = tasks
    const { token } = await auth.confirm(permit)
    // With the grants of now, because apply never sees a program that only reads.
    const renew = (task: Task): Task => ({ ...task, permit: auth.recheck(task.permit) })
    const evaluation = new Evaluation([renew(tasks[0]), ...tasks.slice(1).map(renew)], {
      state: node.state,
      interpreter,
      limits,
      reservation,
      time: node.time,
      isLogTime: false,
      clock,
    })
    const evaluated = await evaluation.run()
    if (!evaluation.isAtomic || evaluated.some(({ effects }) => effects.steps.length > 0))
      return supports(node.commandVersion, 'programs')
        ? asEffects(evaluated)
        : asTransaction(evaluated, tasks)
    const hasChanged = auth.recheck(permit).token.principal !== token.principal
    const outcome: Outcome = hasChanged ? { type: 'conflict' } : { type: 'committed', revision: 0 }
    return { commands: [], settle: () => evaluated.map(({ response }) => ({ value: { outcome, response } })) }
  }
}

function checkWaiting({ permit }: Task, now: number): void {
  permit.signal?.throwIfAborted()
  if (now >= permit.deadline) throw contended()
}

function asEffects(evaluated: readonly Evaluated[]): Commit {
  return {
    commands: evaluated.map(({ effects }) => effects),
    settle: (results) =>
      results.map((one, at) =>
        'error' in one ? one : { value: { outcome: one.value.outcome, response: evaluated[at]?.response } },
      ),
  }
}

function asTransaction(evaluated: readonly Evaluated[], tasks: readonly Task[]): Commit {
  const { transaction, count } = merge(evaluated.map(({ effects }) => effects))
  const outcomeOf = (outcome: Outcome, effects: EffectsCommand, at: number): Outcome => {
    if (outcome.type !== 'transaction') return outcome
    if (!outcome.succeeded) return conflictOf(effects, tasks[at]?.keys ?? [])
    return { type: 'committed', revision: count === 1 && effects.steps.length > 0 ? outcome.revision : 0 }
  }
  return {
    commands: [transaction],
    settle: (results) =>
      results.flatMap((one) =>
        evaluated
          .slice(0, count)
          .map(({ effects, response }, at) =>
            'error' in one
              ? one
              : { value: { outcome: outcomeOf(one.value.outcome, effects, at), response } },
          ),
      ),
  }
}

/** A transaction does not say which condition failed. So this names a key that was not held, unless there are too many to try. */
function conflictOf({ expected }: EffectsCommand, declared: readonly Uint8Array[]): Outcome {
  const held = new Set(declared.slice(0, maxHeldKeys).map(nameOf))
  const others = [...expected].filter(({ key }) => !held.has(nameOf(key)))
  const key = others.length > maxGuessedKeys ? undefined : (others[0]?.key ?? declared[0])
  return key === undefined ? { type: 'conflict' } : { type: 'conflict', key }
}

export function contended(): TrivetError {
  return new TrivetError(
    'deadline-exceeded',
    'Other clients kept writing these keys, and the request had no effect: try again',
  )
}

/**
 * One transaction of version 5 for the first `count` programs, which have one token. That version cannot chain programs, so watchers see
 * only the last of several sets of a key. A set and a delete of one key are never merged.
 */
function merge(all: readonly EffectsCommand[]): { readonly transaction: Command; readonly count: number } {
  const { token = '', store = '' } = all[0] ?? {}
  const conditions: TransactionCondition[] = []
  const writes = new Map<string, Effect>()
  let count = 0
  for (const effects of all) {
    const refusal = refuseMerge(effects, conditions.length, writes)
    if (refusal !== undefined && count === 0) throw refusal
    if (refusal !== undefined) break
    for (const one of effects.expected) {
      if ((one.type === 'exists' || one.type === 'revision') && !writes.has(nameOf(one.key)))
        conditions.push({ ...one, store })
    }
    for (const step of effects.steps) for (const effect of step) writes.set(nameOf(effect.key), effect)
    count += 1
  }
  const then = Array.from(writes.values(), (effect): Operation => {
    if (effect.type === 'delete') return { ...effect, store }
    const { expires, ...set } = effect
    return { ...set, store, ttl: expires === undefined ? 'none' : { until: expires } }
  })
  return { transaction: { type: 'transaction', token, if: conditions, then, else: [] }, count }
}

function refuseMerge(
  { expected, steps }: EffectsCommand,
  conditions: number,
  writes: ReadonlyMap<string, Effect>,
): TrivetError | undefined {
  const limit = operationLimits.operations
  const own = new Map<string, Effect>()
  let isMixed = false
  for (const effect of steps.flatMap((step) => [...step])) {
    const name = nameOf(effect.key)
    isMixed ||= (own.get(name) ?? writes.get(name) ?? effect).type !== effect.type
    own.set(name, effect)
  }
  const until = 'until every member of the cluster is upgraded'
  if (countOfType(expected, 'listing') > 0)
    return new TrivetError('invalid-request', `An atomic request must not list keys ${until}`)
  if (conditions + expected.length > limit || writes.size + own.size > limit)
    return new TrivetError(
      'request-too-large',
      `One atomic request must use at most ${limit} keys ${until}`,
      { limit },
    )
  return isMixed
    ? new TrivetError('request-too-large', `These commands must be sent separately ${until}`)
    : undefined
}
