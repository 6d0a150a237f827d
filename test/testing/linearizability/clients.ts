// Clients that use a cluster through all of its nodes, and record their calls and results.

import type { CommandResult } from '../../../src/node/node-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { Condition as StoreCondition } from '../../../src/store/model/commands.ts'
import type { Item } from '../../../src/store/model/items.ts'
import type { OperationResult, Outcome } from '../../../src/store/model/outcomes.ts'
import type { CallRequest, History, Invocation } from '../../../src/testing/linearizability/history.ts'
import type {
  Condition,
  KeyOperation,
  KeyResult,
  Operation,
  Result,
  Transaction,
  TransactionStep,
  Write,
} from '../../../src/testing/linearizability/key-value.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import type { Change } from '../../support/node-calls.ts'

/** A cluster whose nodes serve one store. A call rejects with "… has ended" if its node's process exits. */
export type Served = {
  readonly ids: readonly string[]
  readonly read: (
    node: string,
    key: string,
    deadlineMs: number,
    maxStale?: number,
  ) => Promise<Item | undefined>
  readonly change: (node: string, change: Change, deadlineMs: number) => Promise<CommandResult>
}

/**
 * Executes one operation through a node, and records it in the history. Resolves with its result, or with
 * undefined if it failed or its outcome is unknown.
 */
export async function use(
  { cluster, history }: { readonly cluster: Served; readonly history: History },
  what: CallRequest,
  deadlineMs: number,
): Promise<Result | undefined> {
  const invocation = history.invoke(what)
  try {
    const result = await perform(cluster, what, deadlineMs)
    invocation.ok(result)
    return result
  } catch (error) {
    note(invocation, what.operation, error)
    return undefined
  }
}

async function perform(
  cluster: Served,
  { node, operation, maxStale }: CallRequest,
  deadlineMs: number,
): Promise<Result> {
  if (operation.type === 'get') {
    const item = await cluster.read(node, operation.key, deadlineMs, maxStale)
    if (item === undefined) return { type: 'absent' }
    return { type: 'found', value: Buffer.from(item.value).toString(), version: item.revision }
  }
  if (operation.type === 'expire') throw new Error('no client asks for an expiry')
  const { outcome } = await cluster.change(node, changeOf(operation), deadlineMs)
  return resultOf(outcome)
}

/** Converts a write operation of the model into a change for the cluster. */
export function changeOf(operation: Write): Change {
  if (operation.type === 'transaction') {
    const { steps, when, range } = operation
    const guard = when === undefined ? {} : { when: { key: when.key, condition: asStored(when.condition) } }
    return { type: 'transaction', steps, range, ...guard }
  }
  if (operation.type !== 'set' && operation.type !== 'delete') return operation
  const { condition, ...change } = operation
  return { ...change, conditions: condition === undefined ? [] : [asStored(condition)] }
}

/**
 * Converts the outcome of a write into the model's result. Throws for outcomes that these clients must never
 * get.
 */
export function resultOf(outcome: Outcome): Result {
  switch (outcome.type) {
    case 'set':
      return { type: 'written', version: outcome.revision, created: outcome.created }
    case 'deleted':
      return { type: 'deleted', version: outcome.revision, existed: outcome.deleted }
    case 'incremented':
      return { type: 'counted', value: Number(outcome.value), version: outcome.revision }
    case 'touched':
      return { type: 'renewed', ...(outcome.revision === undefined ? {} : { version: outcome.revision }) }
    case 'transaction': {
      const { succeeded, revision, results } = outcome
      return succeeded
        ? { type: 'done', results: results.map((one) => partOf(one, revision)) }
        : { type: 'declined' }
    }
    case 'refused': {
      const { code, revision } = outcome
      if (code === 'no-such-key') return { type: 'absent' }
      if (code !== 'condition-failed' || revision === undefined) throw new Error(`refused: ${code}`)
      return { type: 'refused', version: revision }
    }
    default:
      throw new Error(`a client's write does not come to ${outcome.type}`)
  }
}

/**
 * The result of one step of a transaction with this revision. Undefined if the result says nothing about the
 * key.
 */
function partOf(result: OperationResult, version: number): KeyResult | undefined {
  switch (result.type) {
    case 'get':
      if (result.item === undefined) return { type: 'absent' }
      return {
        type: 'found',
        value: Buffer.from(result.item.value).toString(),
        version: result.item.revision,
      }
    case 'set':
      return { type: 'written', version, created: result.created }
    case 'deleted':
      return { type: 'deleted', version, existed: result.deleted }
    case 'incremented':
      return { type: 'counted', value: Number(result.value), version }
    case 'touched':
      return { type: 'renewed' }
    case 'recalled':
      return undefined
    default:
      throw new Error(`no step here results in ${result.type}`)
  }
}

function asStored(condition: Condition): StoreCondition {
  return condition.type === 'version'
    ? { type: 'revision', revisions: [condition.version] }
    : { type: condition.type }
}

/**
 * The error codes that guarantee that a call had no effect: the command entered no log, or nothing was read.
 * The checker relies on that.
 */
const without: ReadonlySet<string> = new Set([
  'no-leader',
  'not-ready',
  'overloaded',
  'shutting-down',
  'deadline-exceeded',
])

/** Records a failed call as `fail` or as unknown. Throws for an error that no client may get. */
export function note(invocation: Invocation, operation: Operation, error: unknown): void {
  const reason = error instanceof Error ? error.message : String(error)
  if (error instanceof TrivetError && without.has(error.code)) invocation.fail(error.code)
  else if (error instanceof TrivetError && error.code === 'outcome-unknown') invocation.info(error.code)
  else if (/ does not run$/.test(reason)) invocation.fail(reason)
  else if (/ has ended$/.test(reason)) {
    if (operation.type === 'get') invocation.fail(reason)
    else invocation.info(reason)
  } else throw error
}

/** The kinds of operations that the clients make. */
export type ClientBehaviour = {
  readonly keys: readonly string[]
  /** The keys that clients only increment and read. Default: none. */
  readonly counters?: readonly string[]
  /** The TTLs that clients choose from, in milliseconds. By default keys never expire. */
  readonly ttls?: readonly number[]
  /** Whether the store may keep a history. */
  readonly withHistory?: boolean
  /** Whether the clients sometimes change two or three keys in one transaction. */
  readonly transactions?: boolean
  /** Whether some transactions check the range of the first two keys. No other key may lie between these. */
  readonly ranges?: boolean
}

/**
 * Runs clients until `stop`, which resolves when the last response has arrived. The seed determines their
 * choices.
 */
export function runClients(
  target: { readonly cluster: Served; readonly history: History },
  options: ClientBehaviour & {
    readonly seed: number
    readonly clients: number
    /** The timeouts of the clients, in milliseconds. Each call picks one at random. */
    readonly timeoutsMs: readonly number[]
    /** The longest pause of a client between two calls, in milliseconds. */
    readonly thinkTimeMs: number
    readonly sleep: (ms: number) => Promise<void>
  },
): { readonly stop: () => Promise<void> } {
  const stopping = { now: false }
  const { timeoutsMs, thinkTimeMs, sleep } = options
  const running = Array.from({ length: options.clients }, async (_, at) => {
    const random = new Random(options.seed * 1000 + at)
    const client = `c${at + 1}`
    /** The last version of each key that this client has seen, for its conditional writes. */
    const seen = new Map<string, number>()
    let again: Operation | undefined
    for (let round = 1; !stopping.now; round++) {
      if (thinkTimeMs > 0) await sleep(random.next() * thinkTimeMs)
      const node = random.pick(target.cluster.ids)
      const operation = again ?? choose(random, options, { value: `${client}-${round}`, seen })
      const result = await use(target, { client, node, operation }, random.pick(timeoutsMs))
      // Some clients retry an unanswered call through another node. The retry counts as a new write, because
      // it carries no request id.
      again = result === undefined && random.happens(0.5) ? operation : undefined
      if (result === undefined) await sleep(1 + random.below(5))
      else if ('key' in operation && 'version' in result && result.version !== undefined)
        seen.set(operation.key, result.version)
    }
  })
  const all = Promise.all(running)
  // `stop` reports a client's error. Until then the error must not count as an unhandled rejection.
  all.catch(() => {})
  return {
    stop: async () => {
      stopping.now = true
      await all
    },
  }
}

/** Picks a random operation, and prefers those that can reveal bugs. */
export function choose(
  random: Random,
  behaviour: ClientBehaviour,
  { value, seen }: { readonly value: string; readonly seen: ReadonlyMap<string, number> },
): Operation {
  const { keys, counters = [], ttls = [], transactions = false, withHistory = false } = behaviour
  if (transactions && keys.length + counters.length > 1 && random.happens(0.2)) {
    return chooseSeveral(random, behaviour, { value, seen })
  }
  if (counters.length > 0 && random.happens(0.25)) {
    const key = random.pick(counters)
    return random.happens(0.7) ? { type: 'increment', key, by: 1 } : { type: 'get', key }
  }
  const key = random.pick(keys)
  if (ttls.length > 0 && random.happens(0.3))
    return { type: 'touch', key, ttl: random.pick(ttls), withHistory }
  const operation = chooseLasting(random, { key, value, seen: seen.get(key) })
  return operation.type === 'set' && ttls.length > 0 && random.happens(0.7)
    ? { ...operation, ttl: random.pick(ttls) }
    : operation
}

/** Picks a random transaction on two or three keys. */
function chooseSeveral(
  random: Random,
  { keys, counters = [], ranges = false }: ClientBehaviour,
  { value, seen }: { readonly value: string; readonly seen: ReadonlyMap<string, number> },
): Transaction {
  // Transactions always use the same three keys, because a history is harder to check the more keys its calls
  // connect.
  const joined = [...keys.slice(0, 2), ...counters.slice(0, 1)]
  const drawn = random.shuffled(joined).slice(0, random.pick([2, 2, 3]))
  const steps = drawn.map((key): TransactionStep => {
    if (counters.includes(key)) return { type: 'increment', key, by: 1 }
    const draw = random.next()
    if (draw < 0.25) return { type: 'get', key }
    return draw < 0.8 ? { type: 'set', key, value: `${value}-${key}` } : { type: 'delete', key }
  })
  if (ranges && random.happens(0.4)) {
    // The highest version that the client has seen is recent, so that often just one key is too new.
    const maxVersion = Math.max(0, ...seen.values())
    return {
      type: 'transaction',
      steps,
      range: { keys: keys.slice(0, 2), count: random.below(3), maxVersion },
    }
  }
  if (random.happens(0.5)) return { type: 'transaction', steps }
  const key = random.pick(keys.slice(0, 2))
  const version = seen.get(key)
  const condition: Condition =
    version === undefined || version === 0 || random.happens(0.3)
      ? { type: random.pick(['exists', 'absent']) }
      : { type: 'version', version }
  return { type: 'transaction', steps, when: { key, condition } }
}

function chooseLasting(
  random: Random,
  { key, value, seen }: { readonly key: string; readonly value: string; readonly seen: number | undefined },
): KeyOperation {
  const draw = random.next()
  if (draw < 0.4) return { type: 'get', key }
  if (draw < 0.6) return { type: 'set', key, value }
  if (draw < 0.68) return { type: 'delete', key }
  const onSeen: Condition = seen === undefined ? { type: 'exists' } : { type: 'version', version: seen }
  if (draw < 0.85) return { type: 'set', key, value, condition: onSeen }
  if (draw < 0.89) return { type: 'delete', key, condition: onSeen }
  return { type: 'set', key, value, condition: { type: random.happens(0.8) ? 'absent' : 'exists' } }
}
