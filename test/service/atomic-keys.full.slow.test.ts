// Tests `limits.atomicKeys` at its minimum. Every protocol accepts a request at the limit, and refuses one
// more key without any effect.

import { Redis } from 'ioredis'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { NodeBackend } from '../../src/embedded/node-backend.ts'
import { type Client, check, connect, op, type Store } from '../../src/sdk/index.ts'
import { TransactionBuilder } from '../../src/sdk/transactions/transaction.ts'
import { createService } from '../../src/service/service.ts'
import { hashSecret } from '../../src/service/tokens.ts'
import { serveRedis, serveRest } from '../support/serve-node.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { embeddedStore, type Server, secretOf } from './protocols.ts'

const limit = 1000
const limits = { keyBytes: 4096, valueBytes: 1024, atomicKeys: limit }
const token = secretOf('admin')

const limitMessage = /at most 1000 keys.*limits\.atomicKeys: .*raise that setting/
const rangeTooLarge = { code: 'range-too-large', limit, detail: expect.stringMatching(limitMessage) }

function keysOf(count: number, prefix = 'k/'): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at}`)
}

async function fill(store: Store, keys: readonly string[]): Promise<void> {
  await store.setMany(
    keys.map((key) => [key, 'v'] as const),
    { atomic: false },
  )
}

async function countOf(store: Store): Promise<number> {
  return (await store.count({})).count
}

let cluster: SimulatedCluster

beforeAll(async () => {
  const tokens = [{ name: 'admin', hash: hashSecret(token), principal: { type: 'admin' } }] as const
  cluster = await SimulatedCluster.start({
    seed: 1,
    bootstrapRecord: { tokens, heartbeatMs: 100, electionMs: 2000 },
  })
})

afterAll(() => cluster[Symbol.asyncDispose]())

describe.each([
  ['leader', 0, 'embedded'],
  ['follower', 2, 'REST'],
])('the limit on keys per atomic request, at the %s with %i worker threads', (role, threads, protocol) => {
  let server: Server
  let client: Client
  /** Each test has a store of its own. */
  let store: Store
  let stores = 0

  beforeAll(async () => {
    const leader = await cluster.leader()
    const node = cluster.node(cluster.ids.find((id) => (id === leader) === (role === 'leader')) ?? '')
    const rest = await serveRest(node, { limits, threads })
    const redis = await serveRedis(node, { limits, threads })
    // The leader evaluates the scripts of a follower only if the leader serves Redis too.
    const atLeader =
      role === 'leader' ? undefined : await serveRedis(cluster.node(leader), { limits, threads: 0 })
    server = { url: rest.address.url, redisPort: redis.port, service: createService({ node, limits }) }
    client = connect({ endpoints: [server.url], token, timeout: '30s' })
    return async () => {
      await client.close()
      await Promise.all([rest.close(), redis.close(), atLeader?.close()])
    }
  })

  beforeEach(async () => {
    const name = `${role}-${stores++}`
    await client.createStore({ name })
    store = client.store(name)
  })

  describe(protocol, () => {
    function ownStore(): Store {
      return protocol === 'REST' ? store : embeddedStore(server, { as: 'admin', store: store.name })
    }

    function transaction(): TransactionBuilder<[], []> {
      if (protocol === 'REST') return client.transaction()
      const backend = new NodeBackend(server.service, { tokenName: 'admin', callTimeoutMs: 30_000 })
      return new TransactionBuilder(() => backend, { conditions: [], onSuccess: [], onFailure: [] })
    }

    it('allows a range delete of exactly the limit, and refuses a range with one more key without changing anything', async () => {
      await fill(store, [...keysOf(limit), 'k/last', 'other'])
      const { revision } = await store.count({})
      await expect(ownStore().deleteRange({ prefix: 'k/' })).rejects.toMatchObject(rangeTooLarge)
      expect(await store.count({})).toMatchObject({ count: limit + 2, revision })
      expect(await ownStore().deleteRange({ prefix: 'k/', end: 'k/last' })).toMatchObject({ deleted: limit })
    })

    it('applies to the total of all prefixes that a transaction deletes, and counts keys under overlapping prefixes once', async () => {
      await fill(store, [...keysOf(limit - 1, 'a/'), 'b/', 'c/'])
      const deletes = (...prefixes: string[]) => prefixes.map((prefix) => op.deletePrefix(store.name, prefix))
      const tooMany = deletes('a/', 'b/', 'c/')
      await expect(
        transaction()
          .onSuccess(...tooMany)
          .commit(),
      ).rejects.toMatchObject(rangeTooLarge)
      await expect(
        transaction()
          .if(check.absent(store.name, 'b/'))
          .onFailure(...tooMany)
          .commit(),
      ).rejects.toMatchObject(rangeTooLarge)
      expect(await countOf(store)).toBe(limit + 1)
      await transaction()
        .onSuccess(...deletes('a/1', 'a/', 'b/', 'a/'))
        .onFailure(...deletes('a/', 'c/'))
        .commit()
      expect(await countOf(store)).toBe(1)
    })

    it('does not stop a range delete with atomic: false, which deletes a larger range in several parts', async () => {
      await ownStore().setMany(keysOf(limit).map((key) => [key, 'v'] as const))
      await fill(store, ['k/last'])
      const { revision } = await store.count({})
      const done = await ownStore().deleteRange({ prefix: 'k/' }, { atomic: false })
      expect(done.deleted).toBe(limit + 1)
      // The SDK deletes three ranges of up to half the limit. Deletes of single keys would take a revision
      // each.
      expect(done.revision).toBe(revision + 3)
      expect(await countOf(store)).toBe(0)
    })
  })

  describe('Redis', () => {
    let redis: Redis

    beforeEach(() => {
      redis = new Redis({ host: '127.0.0.1', port: server.redisPort, username: store.name, password: token })
      onTestFinished(() => redis.disconnect())
    })

    const pairsOf = (keys: readonly string[]) => keys.flatMap((key) => [key, 'v'])
    const loop = (body: string) => `for i = 1, tonumber(ARGV[1]) do ${body} end`

    it.each<[string, (count: number) => Promise<unknown>]>([
      ['MSET', (count) => redis.mset(pairsOf(keysOf(count)))],
      ['DEL', (count) => redis.del(keysOf(count))],
      ['MULTI', (count) => redis.multi(keysOf(count).map((key) => ['incr', key])).exec()],
      ['a script that writes', (count) => redis.eval(loop("redis.call('SET', i, 'v')"), 0, count)],
      ['a script that reads', (count) => redis.eval(loop("redis.call('EXISTS', i)"), 0, count)],
    ])(
      'a Redis request may touch exactly limits.atomicKeys keys, and is refused with one more key: %s',
      async (_name, send) => {
        await expect(send(limit + 1)).rejects.toThrow(limitMessage)
        expect(await countOf(store)).toBe(0)
        await send(limit)
      },
    )

    it('a Lua script fails if its KEYS command would list more keys than one atomic request may touch', async () => {
      const list = () => redis.eval("return #redis.call('KEYS', 'k/*')", 0)
      await fill(store, keysOf(limit))
      expect(await list()).toBe(limit)
      await fill(store, ['k/last'])
      await expect(list()).rejects.toThrow(limitMessage)
    })

    it('accepts a pipeline, an MGET and a FLUSHDB with more keys than the limit', async () => {
      const parts = ['a/', 'b/', 'c/'].map((prefix) => keysOf(limit / 2 + 1, prefix))
      const replies = await redis.pipeline(parts.map((keys) => ['mset', ...pairsOf(keys)])).exec()
      expect(replies).toEqual(parts.map(() => [null, 'OK']))
      expect(await redis.mget(parts.flat())).toEqual(parts.flat().map(() => 'v'))
      expect(await redis.flushdb()).toBe('OK')
      expect(await countOf(store)).toBe(0)
    })
  })
})

it('a lagging follower accepts a range delete that is within the key limit at the leader, although its own stale state has too many keys', async () => {
  const leader = await cluster.leader()
  const follower = cluster.ids.find((id) => id !== leader) ?? ''
  const storeAt = (id: string): Store => {
    const service = createService({ node: cluster.node(id), limits })
    return embeddedStore({ service }, { as: 'admin', store: 'default' })
  }
  await fill(storeAt(follower), keysOf(limit + 1))
  cluster.cutOneWay(leader, follower)
  await storeAt(leader).delete('k/0')
  const deleted = storeAt(follower).deleteRange({ prefix: 'k/' })
  cluster.network.heal()
  expect(await deleted).toMatchObject({ deleted: limit })
})
