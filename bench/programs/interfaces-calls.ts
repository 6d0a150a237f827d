// The same calls through REST, the SDK and the Redis protocol, and their closest equivalents in etcd.

import assert from 'node:assert/strict'
import type { Redis } from 'ioredis'
import type { Client, Transaction } from '../../src/sdk/index.ts'
import type { Exchange } from '../systems/engine.ts'
import { each, putMany } from './all.ts'
import type { NodeClient } from './bulk.ts'
import { nextVersion, Order, pairsOf, type Row } from './interfaces-inputs.ts'
import type { EtcdClient } from './program.ts'

type Close = () => Promise<unknown>

/** The calls for many keys take up to 1,000. */
export type Calls = {
  set(row: Row): Promise<unknown>
  get(key: string): Promise<string | undefined>
  list(prefix: string): Promise<readonly Row[]>
  setMany(rows: readonly Row[]): Promise<unknown>
  getMany(keys: readonly string[]): Promise<readonly (string | undefined)[]>
  deleteMany(keys: readonly string[]): Promise<unknown>
  deleteRange(prefix: string): Promise<unknown>
  /** Lists the prefix, and writes the number of its keys to `key` unless the range has changed. */
  writeCount(range: { readonly prefix: string; readonly key: string }): Promise<unknown>
  revert(prefix: string, to: number): Promise<unknown>
  /** Puts each row on a lease of its own. Returns the function that revokes all those leases. */
  lease(rows: readonly Row[]): Promise<Close>
  setTyped(key: string, order: Order): Promise<unknown>
  updateTyped(key: string): Promise<unknown>
}

/** The calls `Name` through one interface. */
export type Interface<Name extends keyof Calls> = {
  readonly name: string
  readonly trivet: (node: NodeClient) => Pick<Calls, Name> | Promise<Pick<Calls, Name>>
  readonly etcd: (node: EtcdClient) => Pick<Calls, Exclude<Name, 'revert'>>
}

/** 0.8.0 has neither conditions on ranges nor quotas for tokens. */
export const isRelease080 = ({ system }: NodeClient): boolean => system === '0.8.0'

const encode = (text: string): string => Buffer.from(text).toString('base64')
const decode = (base64: string): string => Buffer.from(base64, 'base64').toString()

/** Programs without a client library keep a limited number of connections. */
const httpCallers = 23

async function leaseEach(
  rows: readonly Row[],
  callers: number,
  open: (row: Row) => Promise<Close>,
): Promise<Close> {
  const closers: Close[] = []
  await each(rows, callers, async (row) => closers.push(await open(row)))
  return () => each(closers, callers, (close) => close())
}

type HttpCall = Exclude<keyof Calls, 'setTyped' | 'updateTyped'>

const storePath = '/v1/stores/default'
const keyPath = (key: string): string => `${storePath}/keys/${encodeURI(key)}`
const prefixQuery = (prefix: string): string => `prefix=${encodeURIComponent(prefix)}`

type Listed = { readonly key: string; readonly value: string; readonly revision: number }

function restCalls(node: NodeClient): Pick<Calls, HttpCall> {
  const send = (method: Exchange['method'], path: string): Promise<string> =>
    node.send({ method, path, headers: { 'trivet-timeout': '30s' } })
  const put = ([key, text]: Row, query = ''): Promise<string> => {
    const headers = { 'content-type': 'application/json' }
    return node.send({ method: 'PUT', path: keyPath(key) + query, headers, body: Buffer.from(text) })
  }
  const transact = async (operations: readonly object[], conditions: readonly object[] = []) => {
    // biome-ignore lint/suspicious/noThenProperty: the REST API names the field.
    const done = await node.call('/v1/transactions', { if: conditions, then: operations })
    assert(done['succeeded'])
  }
  async function pages<Page>(method: 'GET' | 'POST', path: string): Promise<Page[]> {
    const all: (Page & { readonly cursor?: string })[] = [JSON.parse(await send(method, path))]
    for (let cursor = all[0]?.cursor; cursor !== undefined; cursor = all.at(-1)?.cursor)
      all.push(JSON.parse(await send(method, `${path}&cursor=${encodeURIComponent(cursor)}`)))
    return all
  }
  const list = (prefix: string): Promise<{ keys: Listed[]; revision: number }[]> =>
    pages('GET', `${storePath}/keys?values=true&${prefixQuery(prefix)}`)
  const store = 'default'
  return {
    set: put,
    get: (key) => send('GET', keyPath(key)),
    list: async (prefix) =>
      (await list(prefix)).flatMap(({ keys }) => keys.map(({ key, value }): Row => [key, decode(value)])),
    setMany: (rows) => transact(rows.map(([key, text]) => ({ op: 'set', store, key, text }))),
    getMany: async (keys) => {
      const operations = keys.map((key) => ({ op: 'get', store, key }))
      const { results }: { results: Listed[] } = Object(await node.call('/v1/batch', { operations }))
      return results.map(({ value }) => decode(value))
    },
    deleteMany: (keys) => transact(keys.map((key) => ({ op: 'delete', store, key }))),
    deleteRange: (prefix) => send('DELETE', `${storePath}/keys?${prefixQuery(prefix)}`),
    writeCount: async ({ prefix, key }) => {
      const all = await list(prefix)
      const listed = all.flatMap(({ keys }) => keys)
      const conditions = isRelease080(node)
        ? listed.map(({ key, revision }) => ({ store, key, revision }))
        : [{ store, prefix, count: listed.length, maxRevision: all[0]?.revision }]
      await transact([{ op: 'set', store, key, text: String(listed.length) }], conditions)
    },
    revert: (prefix, to) => pages('POST', `${storePath}/revert?${prefixQuery(prefix)}&to=${to}`),
    lease: (rows) =>
      leaseEach(rows, httpCallers, async (row) => {
        const { lease } = await node.call('/v1/leases', { ttl: '10m' })
        await put(row, `?lease=${lease}`)
        return () => send('DELETE', `/v1/leases/${lease}`)
      }),
  }
}

/** The first key after all keys of a prefix that ends in a slash. */
const endOf = (prefix: string): string => `${prefix.slice(0, -1)}0`

type GatewayRange = { readonly header: { readonly revision: string }; readonly kvs: readonly Listed[] }

function gatewayCalls({ call }: EtcdClient): Pick<Calls, Exclude<HttpCall, 'revert'>> {
  const rangeOf = (prefix: string) => ({ key: encode(prefix), range_end: encode(endOf(prefix)) })
  const putOf = ([key, text]: Row) => ({ key: encode(key), value: encode(text) })
  const read = async (range: object): Promise<GatewayRange> => Object(await call('/v3/kv/range', range))
  const textOf = ({ kvs: [found] }: GatewayRange): string | undefined => found && decode(found.value)
  return {
    set: (row) => call('/v3/kv/put', putOf(row)),
    get: async (key) => textOf(await read({ key: encode(key) })),
    list: async (prefix) =>
      (await read(rangeOf(prefix))).kvs.map(({ key, value }): Row => [decode(key), decode(value)]),
    setMany: (rows) => call('/v3/kv/txn', { success: rows.map((row) => ({ request_put: putOf(row) })) }),
    getMany: async (keys) => {
      const success = keys.map((key) => ({ request_range: { key: encode(key) } }))
      const done: { responses: { response_range: GatewayRange }[] } = Object(
        await call('/v3/kv/txn', { success }),
      )
      return done.responses.map((response) => textOf(response.response_range))
    },
    deleteMany: (keys) =>
      call('/v3/kv/txn', { success: keys.map((key) => ({ request_delete_range: { key: encode(key) } })) }),
    deleteRange: (prefix) => call('/v3/kv/deleterange', rangeOf(prefix)),
    writeCount: async ({ prefix, key }) => {
      const { header, kvs } = await read(rangeOf(prefix))
      const next = Number(header.revision) + 1
      await call('/v3/kv/txn', {
        compare: [{ ...rangeOf(prefix), target: 'MOD', result: 'LESS', mod_revision: next }],
        success: [{ request_put: putOf([key, String(kvs.length)]) }],
      })
    },
    lease: (rows) =>
      leaseEach(rows, httpCallers, async (row) => {
        const { ID } = await call('/v3/lease/grant', { TTL: 600 })
        await call('/v3/kv/put', { ...putOf(row), lease: ID })
        return () => call('/v3/lease/revoke', { ID })
      }),
  }
}

export const rest: Interface<HttpCall> = { name: 'rest', trivet: restCalls, etcd: gatewayCalls }

/** An embedded node has the calls of a client, but wants the name of a token with each. */
function hostOf({ client, embedded }: NodeClient): Pick<Client, 'transact' | 'lease'> {
  if (embedded === undefined) return client
  return {
    transact: (run) => embedded.transact(run, { as: 'admin' }),
    lease: (ttl) => embedded.lease(ttl, { as: 'admin' }),
  }
}

function sdkCalls(node: NodeClient): Calls {
  const { store } = node
  const host = hostOf(node)
  const orders = store.typed(Order)
  const decoder = new TextDecoder()
  const readRange = async (tx: Transaction, prefix: string): Promise<readonly unknown[]> =>
    isRelease080(node)
      ? tx.getMany(store, await Array.fromAsync(store.getKeys({ prefix })))
      : tx.getRange(store, { prefix })
  return {
    set: ([key, text]) => store.set(key, text),
    get: (key) => store.getText(key),
    list: (prefix) => Array.fromAsync(store.entries({ prefix }), (entry): Row => [entry.key, entry.text()]),
    setMany: (rows) => store.setMany(rows),
    getMany: async (keys) => (await store.getMany(keys)).map((value) => value && decoder.decode(value)),
    deleteMany: (keys) => store.deleteMany(keys),
    deleteRange: (prefix) => store.deleteRange({ prefix }),
    writeCount: ({ prefix, key }) =>
      host.transact(async (tx) => tx.set(store, key, String((await readRange(tx, prefix)).length))),
    revert: (prefix, to) => store.revert({ prefix, to }),
    lease: (rows) =>
      leaseEach(rows, rows.length, async ([key, text]) => {
        const lease = await host.lease('10m')
        await store.set(key, text, { lease })
        return () => lease.revoke()
      }),
    setTyped: (key, order) => orders.set(key, order),
    updateTyped: (key) => orders.update(key, (order) => order && nextVersion(order)),
  }
}

function etcd3Calls({ etcd }: EtcdClient): Omit<Calls, 'revert'> {
  return {
    set: ([key, text]) => etcd.put(key).value(text).exec(),
    get: async (key) => (await etcd.get(key).string()) ?? undefined,
    list: async (prefix) =>
      (await etcd.getAll().prefix(prefix).exec()).kvs.map(({ key, value }): Row => [`${key}`, `${value}`]),
    setMany: (rows) => putMany(etcd, pairsOf(rows)),
    getMany: async (keys) => {
      const success = keys.map((key) => ({ request_range: { key: Buffer.from(key) } }))
      const { responses } = await etcd.kv.txn({ success })
      return responses.map((response) => response.response_range.kvs[0]?.value.toString())
    },
    deleteMany: (keys) =>
      etcd.kv.txn({ success: keys.map((key) => ({ request_delete_range: { key: Buffer.from(key) } })) }),
    deleteRange: (prefix) => etcd.delete().prefix(prefix).exec(),
    writeCount: async ({ prefix, key }) => {
      const { header, kvs } = await etcd.getAll().prefix(prefix).exec()
      const range = { key: Buffer.from(prefix), range_end: Buffer.from(endOf(prefix)) }
      await etcd.kv.txn({
        compare: [{ ...range, target: 'Mod', result: 'Less', mod_revision: Number(header.revision) + 1 }],
        success: [{ request_put: { key: Buffer.from(key), value: Buffer.from(String(kvs.length)) } }],
      })
    },
    lease: (rows) =>
      leaseEach(rows, rows.length, async ([key, text]) => {
        const { ID } = await etcd.leaseClient.leaseGrant({ TTL: 600 })
        await etcd.put(key).value(text).lease(ID)
        return () => etcd.leaseClient.leaseRevoke({ ID })
      }),
    setTyped: (key, order) =>
      etcd
        .put(key)
        .value(JSON.stringify(Order.parse(order)))
        .exec(),
    updateTyped: (key) =>
      etcd.stm().transact(async (tx) => {
        const order = nextVersion(Order.parse(await tx.get(key).json()))
        await tx.put(key).value(JSON.stringify(Order.parse(order)))
      }),
  }
}

export const sdk: Interface<keyof Calls> = { name: 'sdk', trivet: sdkCalls, etcd: etcd3Calls }

type RedisCall = 'set' | 'get' | 'list' | 'setMany' | 'getMany' | 'deleteMany'

function redisCalls(redis: Redis): Pick<Calls, RedisCall> {
  const getMany = async (keys: readonly string[]): Promise<(string | undefined)[]> =>
    (await redis.mget([...keys])).map((text) => text ?? undefined)
  return {
    set: ([key, text]) => redis.set(key, text),
    get: async (key) => (await redis.get(key)) ?? undefined,
    list: async (prefix) => {
      const rows: Row[] = []
      for await (const keys of redis.scanStream({ match: `${prefix}*`, count: 730 })) {
        if (keys.length > 0) rows.push(...(await getMany(keys)).map((text, at): Row => [keys[at], `${text}`]))
      }
      return rows
    },
    setMany: (rows) => redis.mset(rows.flat()),
    getMany,
    deleteMany: (keys) => redis.del([...keys]),
  }
}

export const redis: Interface<RedisCall> = {
  name: 'redis',
  trivet: async (node) => redisCalls(await node.redis()),
  etcd: etcd3Calls,
}
