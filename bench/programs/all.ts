// The ordinary programs, each for Trivet's SDK and for etcd. docs/internals/benchmarks.md describes them.

import assert from 'node:assert/strict'
import { on } from 'node:events'
import type { Etcd3 } from 'etcd3'
import type { Store } from '../../src/sdk/index.ts'
import { catalog, type Pair, type Program, pairs, thousands, times } from './program.ts'

/** Calls `step` for each item, with a limited number of calls in flight. */
export async function each<T>(
  items: readonly T[],
  callers: number,
  step: (item: T) => Promise<unknown>,
): Promise<void> {
  const remaining = items.values()
  await Promise.all(
    times(callers, async () => {
      for (const item of remaining) await step(item)
    }),
  )
}

async function repeat(count: number, step: () => Promise<unknown>): Promise<void> {
  for (let done = 0; done < count; done++) await step()
}

function numberPair(key: string, number: number): Pair {
  return [key, Buffer.from(String(number))]
}

/** etcd's `setMany`: one transaction without conditions. */
export function putMany(etcd: Etcd3, group: readonly Pair[], lease?: string): Promise<unknown> {
  return etcd.kv.txn({
    success: group.map(([key, value]) => ({
      request_put: { key: Buffer.from(key), value, ...(lease && { lease }) },
    })),
  })
}

async function setAndGet(store: Store, [key, value]: Pair): Promise<void> {
  await store.set(key, value)
  assert(value.equals((await store.get(key)) ?? Buffer.of()))
}

async function putAndGet(etcd: Etcd3, [key, value]: Pair): Promise<void> {
  await etcd.put(key).value(value)
  assert(value.equals((await etcd.get(key).buffer()) ?? Buffer.of()))
}

const items = (count: number): Pair[] => pairs('work/', count)

const bulkLoad: Program = {
  name: 'bulk-load',
  sizes: { local: 12_000, near: 12_000, far: 12_000, counted: 3000 },
  after: items,
  trivet: ({ leader }, size) =>
    Promise.all(thousands(items(size)).map((group) => leader.store.setMany(group))),
  etcd: ({ leader }, size) => Promise.all(thousands(items(size)).map((group) => putMany(leader.etcd, group))),
}

const folders = (count: number): string[] => times(count, (index) => `work/${index}/`)

const smallDeletes: Program = {
  name: 'small-deletes',
  sizes: { local: 64, near: 64, far: 64, counted: 64 },
  before: (size) => folders(size).flatMap((prefix) => pairs(prefix, 3)),
  after: () => [],
  trivet: ({ leader }, size) =>
    each(folders(size), 16, async (prefix) => {
      assert.equal((await leader.store.deleteRange({ prefix })).deleted, 3)
    }),
  etcd: ({ leader }, size) =>
    each(folders(size), 16, async (prefix) => {
      assert.equal((await leader.etcd.delete().prefix(prefix)).deleted, '3')
    }),
}

const replacement = (size: number): Pair[] => pairs('work/new/', (size * 3) / 8)

/** The size is the initial number of keys. */
const replacePrefix: Program = {
  name: 'replace-prefix',
  sizes: { local: 8000, near: 8000, far: 8000, counted: 1600 },
  before: items,
  after: replacement,
  deletesLargeRange: true,
  trivet: ({ leader }, size) =>
    repeat(2, async () => {
      await leader.store.deleteRange({ prefix: 'work/' })
      await Promise.all(thousands(replacement(size)).map((group) => leader.store.setMany(group)))
    }),
  etcd: ({ leader }, size) =>
    repeat(2, async () => {
      await leader.etcd.delete().prefix('work/')
      await Promise.all(thousands(replacement(size)).map((group) => putMany(leader.etcd, group)))
    }),
}

const accounts = times(8, (index) => ({ from: `work/${index}/from`, to: `work/${index}/to` }))

const transactions: Program = {
  name: 'transactions',
  sizes: { local: 15, near: 10, far: 5, counted: 5 },
  after: (size) => accounts.flatMap(({ from, to }) => [numberPair(from, -size), numberPair(to, size)]),
  trivet: ({ leader: { client, store } }, size) =>
    each(accounts, accounts.length, ({ from, to }) =>
      repeat(size, () =>
        client.transact(async (tx) => {
          const [source, target] = await Promise.all([tx.getText(store, from), tx.getText(store, to)])
          tx.set(store, from, String(Number(source ?? 0) - 1))
          tx.set(store, to, String(Number(target ?? 0) + 1))
        }),
      ),
    ),
  etcd: ({ leader }, size) =>
    each(accounts, accounts.length, ({ from, to }) =>
      repeat(size, () =>
        leader.etcd.stm().transact(async (tx) => {
          const [source, target] = await Promise.all([tx.get(from).number(), tx.get(to).number()])
          await tx.put(from).value((source ?? 0) - 1)
          await tx.put(to).value((target ?? 0) + 1)
        }),
      ),
    ),
}

const contendedUpdate: Program = {
  name: 'contended-update',
  sizes: { local: 18, near: 9, far: 3, counted: 3 },
  after: (size) => [numberPair('work/counter', 3 * size)],
  trivet: ({ all }, size) =>
    each(all, all.length, ({ store }) =>
      repeat(size, () => store.update('work/counter', (entry) => String(Number(entry?.text() ?? 0) + 1))),
    ),
  etcd: ({ all }, size) =>
    each(all, all.length, ({ etcd }) =>
      repeat(size, () =>
        etcd.stm({ retries: Number.POSITIVE_INFINITY }).transact(async (tx) => {
          const count = await tx.get('work/counter').number()
          await tx.put('work/counter').value((count ?? 0) + 1)
        }),
      ),
    ),
}

/** Each holder writes the number of holders so far. Two holders at once would write the same number. */
const lockHandover: Program = {
  name: 'lock-handover',
  sizes: { local: 9, near: 5, far: 2, counted: 2 },
  after: (size) => [numberPair('work/holders', 3 * size)],
  trivet: ({ all }, size) => {
    let holders = 0
    return each(all, all.length, ({ store }) =>
      repeat(size, async () => {
        const lock = await store.lock('work/lock')
        const number = holders + 1
        await store.set('work/holders', String(number))
        holders = number
        assert(await lock.release())
      }),
    )
  },
  etcd: ({ all }, size) => {
    let holders = 0
    return each(all, all.length, async ({ etcd, call }) => {
      const { ID: lease } = await etcd.leaseClient.leaseGrant({ TTL: 3600 })
      await repeat(size, async () => {
        const { key } = await call('/v3/lock/lock', { name: btoa('work/lock'), lease })
        const number = holders + 1
        await etcd.put('work/holders').value(number)
        holders = number
        await call('/v3/lock/unlock', { key })
      })
    })
  },
}

const listing: Program = {
  name: 'listing',
  sizes: { local: 4, near: 4, far: 4, counted: 1 },
  after: () => [],
  trivet: ({ leader }, size) =>
    repeat(size, async () => {
      const entries = await Array.fromAsync(leader.store.entries({ prefix: 'catalog/' }))
      assert.equal(entries.length, catalog.length)
    }),
  etcd: ({ leader }, size) =>
    repeat(size, async () => {
      const { kvs } = await leader.etcd.getAll().prefix('catalog/').exec()
      assert.equal(kvs.length, catalog.length)
    }),
}

const mirror: Program = {
  name: 'mirror',
  sizes: { local: 3, near: 3, far: 3, counted: 1 },
  after: () => [],
  trivet: ({ follower }, size) =>
    repeat(size, async () => {
      await using copy = await follower.store.mirror({ prefix: 'catalog/' })
      assert.equal(copy.size, catalog.length)
    }),
  etcd: ({ follower: { etcd } }, size) =>
    repeat(size, async () => {
      const { kvs, header } = await etcd.getAll().prefix('catalog/').exec()
      const copy = new Map(kvs.map(({ key, value }) => [key.toString(), value]))
      const next = String(Number(header.revision) + 1)
      const watcher = await etcd.watch().prefix('catalog/').startRevision(next).create()
      assert.equal(copy.size, catalog.length)
      await watcher.cancel()
    }),
}

const watch: Program = {
  name: 'watch',
  sizes: { local: 60, near: 40, far: 10, counted: 4 },
  after: items,
  trivet: async ({ leader, follower }, size) => {
    const events = follower.store.watch({ prefix: 'work/', snapshot: true })[Symbol.asyncIterator]()
    const next = async (type: string): Promise<void> => {
      while ((await events.next()).value.type !== type);
    }
    // The first progress event marks the end of the snapshot.
    await next('progress')
    await each(items(size), 1, ([key, value]) => Promise.all([leader.store.set(key, value), next('set')]))
    await events.return?.()
  },
  etcd: async ({ leader, follower }, size) => {
    const { header } = await follower.etcd.getAll().prefix('work/').exec()
    const next = String(Number(header.revision) + 1)
    const watcher = await follower.etcd.watch().prefix('work/').startRevision(next).create()
    const events = on(watcher, 'put')
    await each(items(size), 1, ([key, value]) =>
      Promise.all([leader.etcd.put(key).value(value), events.next()]),
    )
    await watcher.cancel()
  },
}

const callerAtLeader: Program = {
  name: 'caller-at-leader',
  sizes: { local: 80, near: 30, far: 6, counted: 4 },
  after: items,
  trivet: ({ leader }, size) => each(items(size), 1, (pair) => setAndGet(leader.store, pair)),
  etcd: ({ leader }, size) => each(items(size), 1, (pair) => putAndGet(leader.etcd, pair)),
}

const callerAtFollower: Program = {
  name: 'caller-at-follower',
  sizes: { local: 60, near: 20, far: 4, counted: 4 },
  after: items,
  trivet: ({ follower }, size) => each(items(size), 1, (pair) => setAndGet(follower.store, pair)),
  etcd: ({ follower }, size) => each(items(size), 1, (pair) => putAndGet(follower.etcd, pair)),
}

const manyCallers: Program = {
  name: 'many-callers',
  sizes: { local: 12, near: 10, far: 5, counted: 3 },
  after: (size) => items(64 * size),
  trivet: ({ leader }, size) => each(items(64 * size), 64, (pair) => setAndGet(leader.store, pair)),
  etcd: ({ leader }, size) => each(items(64 * size), 64, (pair) => putAndGet(leader.etcd, pair)),
}

const newClient: Program = {
  name: 'new-client',
  sizes: { local: 24, near: 12, far: 5, counted: 4 },
  after: items,
  trivet: ({ connect }, size) =>
    each(items(size), 1, async (pair) => {
      const { client, store } = connect()
      await setAndGet(store, pair).finally(() => client.close())
    }),
  etcd: ({ connect }, size) =>
    each(items(size), 1, async (pair) => {
      const { etcd } = connect()
      await putAndGet(etcd, pair).finally(() => etcd.close())
    }),
}

const files = (count: number): Pair[] => pairs('work/', count, 2 ** 20)

const largeValues: Program = {
  name: 'large-values',
  sizes: { local: 8, near: 8, far: 8, counted: 4 },
  after: files,
  trivet: ({ leader }, size) => each(files(size), 4, ([key, value]) => leader.store.set(key, value)),
  etcd: ({ leader }, size) =>
    each(files(size), 4, ([key, value]) => leader.etcd.put(key).value(value).exec()),
}

const sharedPair = numberPair('work/shared', 1)

/** Concurrent transactions each set a record of their own, and one key that they all share. */
const sharedKeyAt = (role: 'leader' | 'follower'): Program => ({
  name: `shared-key-at-${role}`,
  sizes: { local: 192, near: 192, far: 64, counted: 32 },
  after: (size) => [...items(size), sharedPair],
  trivet: (clients, size) => each(items(size), 32, (pair) => clients[role].store.setMany([pair, sharedPair])),
  etcd: (clients, size) => each(items(size), 32, (pair) => putMany(clients[role].etcd, [pair, sharedPair])),
})

/** The prefix of a key and its nine neighbours. */
const decadeOf = (key: string): string => key.slice(0, -1)

const saveAndList: Program = {
  name: 'save-and-list',
  sizes: { local: 60, near: 30, far: 6, counted: 4 },
  after: items,
  trivet: ({ leader: { store } }, size) =>
    each(items(size), 1, async ([key, value]) => {
      await store.set(key, value)
      assert.equal((await Array.fromAsync(store.entries({ prefix: decadeOf(key) }))).at(-1)?.key, key)
    }),
  etcd: ({ leader: { etcd } }, size) =>
    each(items(size), 1, async ([key, value]) => {
      await etcd.put(key).value(value)
      assert.equal(String((await etcd.getAll().prefix(decadeOf(key)).exec()).kvs.at(-1)?.key), key)
    }),
}

const decades = (count: number): string[] => times(count, (index) => decadeOf(catalog[10 * index]?.[0] ?? ''))

const smallPages: Program = {
  name: 'small-pages',
  sizes: { local: 320, near: 320, far: 160, counted: 32 },
  after: () => [],
  trivet: ({ leader }, size) =>
    each(decades(size), 32, async (prefix) => {
      assert.equal((await leader.store.list({ prefix, limit: 20 })).entries.length, 10)
    }),
  etcd: ({ leader }, size) =>
    each(decades(size), 32, async (prefix) => {
      assert.equal((await leader.etcd.getAll().prefix(prefix).limit(20).exec()).kvs.length, 10)
    }),
}

const getMany: Program = {
  name: 'get-many',
  sizes: { local: 100, near: 50, far: 10, counted: 4 },
  after: () => [],
  trivet: ({ leader }, size) =>
    each(decades(size), 1, async (prefix) => {
      assert((await leader.store.getMany(times(10, (digit) => prefix + digit))).every(Boolean))
    }),
  etcd: ({ leader }, size) =>
    each(decades(size), 1, async (prefix) => {
      const success = times(10, (digit) => ({ request_range: { key: Buffer.from(prefix + digit) } }))
      const { responses } = await leader.etcd.kv.txn({ success })
      assert(responses.every((response) => response.response_range.kvs.length === 1))
    }),
}

/** The waiting jobs follow `finishedJobs`, which were deleted when the store aged. */
const waitingJobs = (count: number): Pair[] => pairs('work/queue/1', count)

const queueHead: Program = {
  name: 'queue-head',
  sizes: { local: 60, near: 30, far: 6, counted: 4 },
  before: waitingJobs,
  after: () => [],
  trivet: ({ leader: { store } }, size) =>
    each(waitingJobs(size), 1, async ([key]) => {
      assert.equal((await store.list({ prefix: 'work/queue/', limit: 1 })).entries[0]?.key, key)
      await store.delete(key)
    }),
  etcd: ({ leader: { etcd } }, size) =>
    each(waitingJobs(size), 1, async ([key]) => {
      assert.equal(String((await etcd.getAll().prefix('work/queue/').limit(1).exec()).kvs[0]?.key), key)
      await etcd.delete().key(key)
    }),
}

export const programs: readonly Program[] = [
  bulkLoad,
  smallDeletes,
  replacePrefix,
  transactions,
  contendedUpdate,
  lockHandover,
  listing,
  mirror,
  watch,
  callerAtLeader,
  callerAtFollower,
  manyCallers,
  newClient,
  largeValues,
  sharedKeyAt('leader'),
  sharedKeyAt('follower'),
  saveAndList,
  smallPages,
  getMany,
  queueHead,
]
