// The tasks of the programs in `interfaces.ts`. Each is written once, and runs through any interface that has its calls.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { each } from './all.ts'
import type { NodeClient } from './bulk.ts'
import { type Calls, type Interface, isRelease080 } from './interfaces-calls.ts'
import { type Input, keysOf, pairsOf, type Row, rowsOf, updated } from './interfaces-inputs.ts'
import { type EtcdClient, groupsOf, type Later } from './program.ts'

/** The measured part of a program. */
type Run = () => Promise<unknown>

/** Runs before the measured time, and returns the part to measure. That part may resolve with a `Later`. */
type Prepare<Node> = (node: Node, input: Input) => Run | Promise<Run>

/** A task through one interface. */
export type Task = {
  readonly name: string
  /** The rows below `work/` before and after a run. By default there are none. */
  readonly before?: (input: Input) => readonly Row[]
  readonly after?: (input: Input) => readonly Row[]
  readonly trivet: Prepare<NodeClient>
  /** Absent if etcd has nothing like it. */
  readonly etcd?: Prepare<EtcdClient>
}

type SharedCall = Exclude<keyof Calls, 'revert'>

/** Defines a task that Trivet and etcd do with the same calls. */
function shared<Name extends SharedCall>(
  { name, ...rows }: Pick<Task, 'name' | 'before' | 'after'>,
  prepare: Prepare<Pick<Calls, Name>>,
): (through: Interface<Name>) => Task {
  return (through) => ({
    name: `${through.name}-${name}`,
    ...rows,
    trivet: async (node, input) => prepare(await through.trivet(node), input),
    etcd: (node, input) => prepare(through.etcd(node) as Pick<Calls, Name>, input),
  })
}

/** Calls `read` for one item after another, and compares the results after the measured time. */
function reading<T>(
  items: readonly T[],
  read: (item: T) => Promise<unknown>,
  expected: readonly unknown[],
): Run {
  return async (): Promise<Later> => {
    const found = await Array.fromAsync(items, read)
    return async () => assert.deepEqual(found, expected)
  }
}

const textsOf = (rows: readonly Row[]): string[] => rows.map(([, text]) => text)

/** The rows of each call for many keys. */
const groupsIn = ({ folders }: Input): (readonly Row[])[] =>
  folders().flatMap(({ rows }) => groupsOf(rows, 770))

export const set = shared<'set'>({ name: 'set', after: rowsOf }, (calls, input) => {
  const rows = rowsOf(input)
  return () => each(rows, 1, (row) => calls.set(row))
})

export const get = shared<'get'>({ name: 'get', before: rowsOf, after: rowsOf }, (calls, input) =>
  reading(keysOf(rowsOf(input)), (key) => calls.get(key), textsOf(rowsOf(input))),
)

export const list = shared<'list'>({ name: 'list', before: rowsOf, after: rowsOf }, (calls, { folders }) => {
  const expected = folders().map(({ rows }) => rows)
  return reading(folders(), ({ prefix }) => calls.list(prefix), expected)
})

export const setMany = shared<'setMany'>({ name: 'set-many', after: rowsOf }, (calls, input) => {
  const groups = groupsIn(input)
  return () => each(groups, 1, (rows) => calls.setMany(rows))
})

export const getMany = shared<'getMany'>(
  { name: 'get-many', before: rowsOf, after: rowsOf },
  (calls, input) =>
    reading(groupsIn(input).map(keysOf), (keys) => calls.getMany(keys), groupsIn(input).map(textsOf)),
)

export const deleteMany = shared<'deleteMany'>({ name: 'delete-many', before: rowsOf }, (calls, input) => {
  const groups = groupsIn(input).map(keysOf)
  return () => each(groups, 1, (keys) => calls.deleteMany(keys))
})

const countKeyOf = (prefix: string): string => `${prefix.slice(0, -1)}.count`

const withCounts = (input: Input): Row[] => [
  ...rowsOf(input),
  ...input.folders().map(({ prefix, rows }): Row => [countKeyOf(prefix), String(rows.length)]),
]

export const checkRange = shared<'writeCount'>(
  { name: 'check-range', before: rowsOf, after: withCounts },
  (calls, { folders }) =>
    () =>
      each(folders(), 1, ({ prefix }) => calls.writeCount({ prefix, key: countKeyOf(prefix) })),
)

export const openLeases = shared<'lease' | 'list'>({ name: 'open-leases' }, (calls, input) => {
  const rows = rowsOf(input)
  return async (): Promise<Later> => {
    const close = await calls.lease(rows)
    return async () => assert.deepEqual(await calls.list('work/').finally(close), rows)
  }
})

export const closeLeases = shared<'lease'>({ name: 'close-leases' }, (calls, input) =>
  calls.lease(rowsOf(input)),
)

export const typedSet = shared<'setTyped'>({ name: 'typed-set', after: rowsOf }, (calls, input) => {
  const orders = rowsOf(input).map(([key, text]) => ({ key, order: JSON.parse(text) }))
  return () => each(orders, 1, ({ key, order }) => calls.setTyped(key, order))
})

export const typedUpdate = shared<'updateTyped'>(
  { name: 'typed-update', before: rowsOf, after: (input) => updated(rowsOf(input)) },
  (calls, input) => () => each(keysOf(rowsOf(input)), 1, (key) => calls.updateTyped(key)),
)

/** An interface of Trivet, for the tasks that need no calls of etcd. */
export type TrivetInterface<Name extends keyof Calls> = Pick<Interface<Name>, 'name' | 'trivet'>

/** Deletes each folder while a lock in it is held. */
export function deleteRange(
  through: TrivetInterface<'deleteRange'> & Partial<Interface<'deleteRange'>>,
): Task {
  const deleting = (calls: Pick<Calls, 'deleteRange'>, { folders }: Input): Promise<void> =>
    each(folders(), 1, ({ prefix }) => calls.deleteRange(prefix))
  const { etcd } = through
  return {
    name: `${through.name}-delete-range`,
    before: rowsOf,
    trivet: async (node, input) => {
      const calls = await through.trivet(node)
      const locks = await Promise.all(
        input.folders().map(({ prefix }) => node.store.lock(`${prefix}editor`, { ttl: '10m' })),
      )
      return async (): Promise<Later> => {
        await deleting(calls, input)
        // The range deletes of 0.8.0 remove locks.
        return () => each(locks, 1, async (lock) => assert.equal(await lock.release(), !isRelease080(node)))
      }
    },
    ...(etcd && { etcd: (node, input) => () => deleting(etcd(node), input) }),
  }
}

/** Undoes the transactions that have overwritten all keys. */
export function revert(through: TrivetInterface<'revert'>): Task {
  return {
    name: `${through.name}-revert`,
    before: rowsOf,
    after: rowsOf,
    trivet: async (node, input) => {
      const calls = await through.trivet(node)
      const { revision } = await node.store.count({ prefix: 'work/' })
      await each(groupsIn(input), 3, (rows) => node.store.setMany(pairsOf(updated(rows))))
      return () => each(input.folders(), 1, ({ prefix }) => calls.revert(prefix, revision))
    },
  }
}

/** Like `setMany`, with a token that has a quota. On 0.8.0 the token has only its grant. */
export function underQuota(through: TrivetInterface<'setMany'>): Task {
  return {
    name: `${through.name}-quota`,
    after: rowsOf,
    trivet: async (node, input) => {
      const name = `tenant-${randomUUID()}`
      const { secret } = await node.client.mintToken({
        name,
        stores: [{ store: 'default', access: 'read-write', prefix: 'work/' }],
        ...(!isRelease080(node) && { quota: { maxKeys: 37_000, maxBytes: 77_000_000 } }),
      })
      const tenant = await node.as({ name, secret })
      const calls = await through.trivet(tenant)
      // The first write opens the connection and the session.
      await calls.setMany([['work/first', '1']])
      await node.store.delete('work/first')
      const groups = groupsIn(input)
      return async (): Promise<Later> => {
        await each(groups, 1, (rows) => calls.setMany(rows))
        return async () => {
          await tenant[Symbol.asyncDispose]()
          await node.client.revokeToken(name)
        }
      }
    },
  }
}
