// Tests that a range delete spares locks by every way in, and what changes while an upgrade is held.

import { Redis } from 'ioredis'
import { createStorage } from 'unstorage'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { z } from 'zod'
import { KeyvTrivet } from '../../src/adapters/keyv.ts'
import { TrivetLevel } from '../../src/adapters/level.ts'
import { fastifySessions } from '../../src/adapters/session.ts'
import { trivetDriver } from '../../src/adapters/unstorage.ts'
import { type Client, connect, op, type Store } from '../../src/sdk/index.ts'
import { createService } from '../../src/service/service.ts'
import { hashSecret } from '../../src/service/tokens.ts'
import { previousCommandVersion } from '../../src/store/model/features.ts'
import { trivetHere } from '../support/cli-in-process.ts'
import { serveRedis, serveRest } from '../support/serve-node.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { embeddedStore, type Server, secretOf } from './protocols.ts'

const token = secretOf('admin')
const limits = { keyBytes: 4096, valueBytes: 1024, atomicKeys: 1000 }
const prefix = 'draft:'

let server: Server
let client: Client
let store: Store
let storeCount = 0

/** Serves a follower with client threads. */
function useCluster({ isHeld }: { readonly isHeld: boolean }): void {
  const resources = new AsyncDisposableStack()
  beforeAll(async () => {
    const tokens = [{ name: 'admin', hash: hashSecret(token), principal: { type: 'admin' } }] as const
    const cluster = resources.use(
      await SimulatedCluster.start({
        seed: 1,
        bootstrapRecord: { tokens, heartbeatMs: 100, electionMs: 2000 },
        ...(isHeld && { commandVersion: previousCommandVersion }),
      }),
    )
    const leader = await cluster.leader()
    const node = cluster.node(cluster.ids.find((id) => id !== leader) ?? '')
    const rest = await serveRest(node, { limits, threads: 2 })
    const redis = await serveRedis(node, { limits, threads: 2 })
    resources.defer(async () => void (await Promise.all([rest.close(), redis.close()])))
    server = { url: rest.address.url, redisPort: redis.port, service: createService({ node, limits }) }
    client = resources.use(connect({ endpoints: [server.url], token, timeout: '30s' }))
  })
  afterAll(() => resources.disposeAsync())
  beforeEach(async () => {
    const name = `store-${storeCount++}`
    await client.createStore({ name, history: '1h', historyBytes: 300_000 })
    store = client.store(name)
  })
}

function fill(count: number, keyPrefix = prefix, value = '1'): Promise<unknown> {
  return store.setMany(
    Array.from({ length: count }, (_, at) => [`${keyPrefix}${at}`, value] as const),
    { atomic: false },
  )
}

async function call(method: string, path: string, body?: object): Promise<unknown> {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  return (
    await fetch(server.url + path, { method, headers, body: body ? JSON.stringify(body) : null })
  ).json()
}

function redis(): Redis {
  const connection = new Redis({
    host: '127.0.0.1',
    port: server.redisPort,
    username: store.name,
    password: token,
  })
  onTestFinished(() => connection.disconnect())
  return connection
}

function trivet(line: string) {
  return trivetHere([...line.split(' '), '--store', store.name], {
    env: { TRIVET_TOKEN: token, TRIVET_ENDPOINTS: server.url },
  })
}

const typed = () => store.typed(z.number(), { prefix })
const level = () => new TrivetLevel({ client, store: store.name, prefix })
const counts = { deleted: 3, sparedLocks: 1 }

async function holdLock(): Promise<void> {
  await store.set(`${prefix}1/.lock/holder`, '', { ttl: '1h' })
}

async function keysLeft(): Promise<string[]> {
  return Array.fromAsync(store.getKeys())
}

describe('after the upgrade', () => {
  useCluster({ isHeld: false })

  it.each<[string, () => Promise<unknown>, unknown?]>([
    ['REST', () => call('DELETE', `/v1/stores/${store.name}/keys?prefix=${prefix}`), counts],
    [
      'a batch',
      () => call('POST', '/v1/batch', { operations: [{ op: 'deleteRange', store: store.name, all: true }] }),
      { results: [counts] },
    ],
    [
      'a transaction',
      () => client.transaction().onSuccess(op.deletePrefix(store, prefix)).commit(),
      { results: [counts] },
    ],
    ['the SDK', () => store.deleteRange({ prefix }), counts],
    ['a typed store', () => typed().deleteRange({ all: true }), counts],
    [
      'an embedded node',
      () => embeddedStore(server, { as: 'admin', store: store.name }).deleteRange({ prefix }),
      counts,
    ],
    ['FLUSHDB', () => redis().flushdb()],
    ['FLUSHALL in MULTI', () => redis().multi().flushall().exec()],
    ['a script', () => redis().eval("return redis.call('FLUSHDB')", 0)],
    [
      'trivet delete',
      () => trivet(`delete --prefix ${prefix} --yes`),
      { status: 0, stderr: expect.stringContaining('NAME/.lock/') },
    ],
    ['Keyv', () => Object.assign(new KeyvTrivet(store), { namespace: 'draft' }).clear()],
    ['unstorage', () => createStorage({ driver: trivetDriver({ store, base: 'draft' }) }).clear()],
    ['sessions', () => new Promise((resolve) => fastifySessions({ store, prefix }).clear(resolve))],
    ['Level', () => level().clear()],
    ['Level with bounds', () => level().clear({ gte: '0' })],
  ])('a range delete by %s spares a lock', async (_, deleteAll, result) => {
    await fill(2)
    await store.set(`${prefix}2/.lock/permanent`, '1')
    await holdLock()
    expect(await store.deleteRange({ prefix, dryRun: true })).toMatchObject(counts)
    expect({ result: await deleteAll() }).toMatchObject(result === undefined ? {} : { result })
    expect(await keysLeft()).toEqual([`${prefix}1/.lock/holder`])
  })

  it('a lock outlives a delete in parts, until its own prefix is deleted', async () => {
    await fill(1500)
    await using _lock = await store.lock(`${prefix}7`)
    expect(await store.deleteRange({ prefix }, { atomic: false })).toMatchObject({
      deleted: 1500,
      sparedLocks: expect.any(Number),
    })
    await expect(store.lock(`${prefix}7`, { wait: 0 })).rejects.toMatchObject({ code: 'condition-failed' })
    await store.deleteRange({ prefix: `${prefix}7/.lock/` })
    await using _next = await store.lock(`${prefix}7`, { wait: 0 })
  })

  it('a range delete stays within limits.atomicKeys although a write is ahead of it', async () => {
    await fill(900)
    const sets = Array.from({ length: 900 }, (_, at) => ({
      op: 'set',
      store: store.name,
      key: `${prefix}more/${at}`,
      text: '',
    }))
    const operations = [
      // biome-ignore lint/suspicious/noThenProperty: the API's name for it.
      { op: 'transaction', then: sets },
      { op: 'deleteRange', store: store.name, prefix },
    ]
    expect(await call('POST', '/v1/batch', { operations })).toMatchObject({
      results: [
        { succeeded: true },
        { code: 'range-too-large', limit: 1000, detail: expect.stringContaining('limits.atomicKeys') },
      ],
    })
  })

  it.each([
    ['one request', [prefix], 400, 1000],
    ['several parts', [prefix], 1800, 1],
    ['several prefixes', [prefix, 'other:'], 200, 1000],
  ])(
    'trivet delete refuses %s that the history cannot keep, before it deletes a key',
    async (_, prefixes, count, size) => {
      for (const one of prefixes) await fill(count, one, 'v'.repeat(size))
      const line = `delete --yes ${prefixes.map((one) => `--prefix ${one}`).join(' ')}`
      expect(await trivet(line)).toMatchObject({
        status: 1,
        stderr: expect.stringMatching(/could not be undone.*historyBytes, or pass --without-undo/),
      })
      expect(await keysLeft()).toHaveLength(count * prefixes.length)
      expect(await trivet(`${line} --without-undo`)).toMatchObject({ status: 0 })
      expect(await keysLeft()).toEqual([])
    },
  )

  it('keepHistory is honoured in a batch, by a typed store and by an embedded node', async () => {
    await fill(400, prefix, '1'.repeat(1000))
    const keepHistory = true
    const refusal = { code: 'quota-exceeded', field: 'keepHistory' }
    const operations = [{ op: 'deleteRange', store: store.name, prefix, keepHistory }]
    expect(await call('POST', '/v1/batch', { operations })).toMatchObject({ results: [refusal] })
    await expect(typed().deleteRange({ all: true, keepHistory })).rejects.toMatchObject(refusal)
    await expect(
      embeddedStore(server, { as: 'admin', store: store.name }).deleteRange({ prefix, keepHistory }),
    ).rejects.toMatchObject(refusal)
  })

  it('an idempotency key does not repeat the refusal of keepHistory for a delete without it', async () => {
    await fill(400, prefix, '1'.repeat(1000))
    const range = { prefix, idempotencyKey: 'cleanup' }
    await expect(store.deleteRange(range, { keepHistory: true })).rejects.toMatchObject({
      field: 'keepHistory',
    })
    await expect(store.deleteRange(range)).rejects.toMatchObject({ code: 'idempotency-key-reused' })
  })

  it('trivet delete --dry-run names the locks that would stay', async () => {
    await fill(1)
    await holdLock()
    expect((await trivet(`delete --prefix ${prefix} --dry-run`)).stdout).toMatch(
      /^delete +draft:0\nskip +draft:1\/.lock\/holder .*\nwould delete 1 key\n$/,
    )
  })
})

describe('under a hold', () => {
  useCluster({ isHeld: true })

  beforeEach(async () => {
    await fill(2)
    await holdLock()
  })

  it('a plain range delete removes locks, as the previous release does', async () => {
    expect(await store.deleteRange({ prefix })).toEqual({ revision: expect.any(Number), deleted: 3 })
  })

  it('a typed store still spares locks, and keeps its place between two writes', async () => {
    await Promise.all([typed().deleteRange({ all: true }), typed().set('later', 1)])
    expect(await keysLeft()).toEqual([`${prefix}1/.lock/holder`, `${prefix}later`])
  })

  it('keepHistory is refused, and trivet delete goes on without it', async () => {
    await expect(store.deleteRange({ prefix, keepHistory: true })).rejects.toMatchObject({
      code: 'invalid-request',
      field: 'keepHistory',
      outcome: 'none',
    })
    expect(await trivet(`delete --prefix ${prefix} --yes`)).toMatchObject({
      status: 0,
      stderr: expect.stringContaining('upgrade has not finished'),
    })
  })

  it('the node enforces limits.atomicKeys by its own count', async () => {
    await fill(1000)
    const refusal = { code: 'range-too-large', limit: 1000 }
    await expect(store.deleteRange({ prefix })).rejects.toMatchObject(refusal)
    await expect(
      client.transaction().onSuccess(op.deletePrefix(store, prefix)).commit(),
    ).rejects.toMatchObject(refusal)
  })
})
