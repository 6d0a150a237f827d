// The writes and reads that the clients of a `SimulatedCluster` send directly to a node.

import type { BarrierOptions, CommandResult, NodeApi, WaitOptions } from '../../src/node/node-api.ts'
import type {
  Condition,
  FixedExpiry,
  Operation,
  RangeCondition,
  RequestId,
  TransactionCondition,
} from '../../src/store/model/commands.ts'
import type { Item } from '../../src/store/model/items.ts'
import type { Transaction } from '../../src/testing/linearizability/key-value.ts'

/** A change of keys in a store. */
export type Change = (KeyChange | Several) & { readonly requestId?: RequestId }

type KeyChange = Step & { readonly conditions?: readonly Condition[] }

type Several = {
  readonly type: 'transaction'
  /**
   * The steps of a transaction. They take effect atomically if the condition is met, and not at all
   * otherwise.
   */
  readonly steps: readonly (Step | { readonly type: 'get'; readonly key: string })[]
  readonly when?: { readonly key: string; readonly condition: Condition }
  readonly range?: Transaction['range']
}

type Step = { readonly key: string } & (
  | { readonly type: 'set'; readonly value: string; readonly ttl?: number | FixedExpiry }
  | { readonly type: 'delete' }
  | { readonly type: 'increment'; readonly by: number }
  | { readonly type: 'touch'; readonly ttl: number }
)

/** The store to access, and the hash of the token that authorizes the access. */
export type StoreAccess = { readonly token: string; readonly store: string }

/** Executes a change through a node, and resolves with its outcome. */
export function changeThrough(
  node: Pick<NodeApi, 'execute'>,
  change: Change,
  options: StoreAccess & WaitOptions,
): Promise<CommandResult> {
  const { token, store, ...wait } = options
  const { requestId } = change
  const repeat = requestId === undefined ? {} : { requestId }
  if (change.type === 'transaction') {
    const { steps, when, range } = change
    return node.execute(
      {
        type: 'transaction',
        token,
        if: [...(when ? [conditionAt(store, when)] : []), ...(range ? [rangeAt(store, range)] : [])],
        // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; nothing awaits a command.
        then: steps.map((step) => operationAt(store, step)),
        else: [],
        ...repeat,
      },
      wait,
    )
  }
  const { conditions = [] } = change
  const where = { token, store, key: Buffer.from(change.key), conditions, ...repeat } as const
  switch (change.type) {
    case 'set': {
      const lasting = change.ttl === undefined ? {} : { ttl: change.ttl }
      const value = Buffer.from(change.value)
      return node.execute({ ...where, type: 'set', value, contentType: 'text/plain', ...lasting }, wait)
    }
    case 'delete':
      return node.execute({ ...where, type: 'delete' }, wait)
    case 'increment':
      return node.execute({ ...where, type: 'increment', delta: BigInt(change.by) }, wait)
    case 'touch':
      return node.execute({ ...where, type: 'touch', ttl: change.ttl }, wait)
    default:
      throw new Error(`unknown change ${change satisfies never}`)
  }
}

function operationAt(store: string, step: Several['steps'][number]): Operation {
  const key = Buffer.from(step.key)
  switch (step.type) {
    case 'get':
    case 'delete':
      return { type: step.type, store, key }
    case 'set': {
      const lasting = step.ttl === undefined ? {} : { ttl: step.ttl }
      return {
        type: 'set',
        store,
        key,
        value: Buffer.from(step.value),
        contentType: 'text/plain',
        ...lasting,
      }
    }
    case 'increment':
      return { type: 'increment', store, key, delta: BigInt(step.by) }
    case 'touch':
      return { type: 'touch', store, key, ttl: step.ttl }
    default:
      throw new Error(`unknown step ${step satisfies never}`)
  }
}

function conditionAt(
  store: string,
  { key: name, condition }: NonNullable<Several['when']>,
): TransactionCondition {
  const key = Buffer.from(name)
  if (condition.type !== 'revision')
    return { type: 'exists', store, key, exists: condition.type === 'exists' }
  const [revision] = condition.revisions
  if (revision === undefined) throw new Error('a condition on a revision names one')
  return { type: 'revision', store, key, revision }
}

function rangeAt(store: string, { keys, count, maxVersion }: NonNullable<Several['range']>): RangeCondition {
  const bounds = {
    prefix: Buffer.alloc(0),
    start: Buffer.from(keys[0] ?? ''),
    end: Buffer.from(`${keys.at(-1)}\0`),
  }
  return { type: 'range', store, ...bounds, count, maxRevision: maxVersion }
}

/** A linearizable read through a node. */
export async function readThrough(
  node: NodeApi,
  key: string,
  { store, ...wait }: Omit<StoreAccess, 'token'> & BarrierOptions,
): Promise<Item | undefined> {
  await node.barrier(wait)
  return node.state.get(store, Buffer.from(key))
}
