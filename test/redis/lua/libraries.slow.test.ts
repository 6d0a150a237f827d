// Tests unmodified libraries that send Lua scripts.

import { Redis } from 'ioredis'
import { RedisStore } from 'rate-limit-redis'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import Redlock, { type CompatibleRedisClient } from 'redlock'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { FakeNode } from '../../support/fake-node.ts'
import { type ServedRedis, serveRedis } from '../../support/serve-node.ts'

let node: FakeNode
let server: ServedRedis
let client: Redis

beforeAll(async () => {
  node = await FakeNode.start(bootstrapRecord)
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  server = await serveRedis(node, { limits })
  client = new Redis({ port: server.port, username: 'default', password: secrets.admin })
})

afterAll(async () => {
  client.disconnect()
  await server.close()
  await node.close()
})

it('the library redlock acquires, extends and releases a lock', async () => {
  // The cast is needed because redlock's types describe another Redis client.
  const locks = new Redlock([client as unknown as CompatibleRedisClient], { retryCount: 0 })
  const lock = await locks.lock('lock', 10_000)
  await expect(locks.lock('lock', 10_000)).rejects.toThrow()
  expect(await client.pttl('lock')).toBeLessThanOrEqual(10_000)
  const longer = await lock.extend(60_000)
  expect(await client.pttl('lock')).toBeGreaterThan(10_000)
  await longer.unlock()
  expect(await client.exists('lock')).toBe(0)
})

it('rate-limiter-flexible counts points, and refuses a call beyond the limit', async () => {
  const limiter = new RateLimiterRedis({ storeClient: client, points: 2, duration: 60, keyPrefix: 'limit' })
  await limiter.consume('user')
  expect(await limiter.consume('user')).toMatchObject({ remainingPoints: 0 })
  const refusal: unknown = await limiter.consume('user').catch((error: unknown) => error)
  expect(refusal).toMatchObject({ consumedPoints: 3 })
  expect(await limiter.get('user')).toMatchObject({ consumedPoints: 3 })
  expect(await limiter.delete('user')).toBe(true)
})

it('rate-limiter-flexible sets a TTL on a counter that has none', async () => {
  const limiter = new RateLimiterRedis({ storeClient: client, points: 9, duration: 600 })
  await client.set(limiter.getKey('visitor'), 5)
  await limiter.consume('visitor')
  expect(await client.ttl(limiter.getKey('visitor'))).toBeGreaterThan(0)
})

it('redlock releases the remaining keys of a multi-key lock after one key was lost', async () => {
  const locks = new Redlock([client as unknown as CompatibleRedisClient], { retryCount: 0 })
  const lock = await locks.lock(['left', 'right'], 600_000)
  await client.del('left')
  await expect(lock.unlock()).rejects.toThrow()
  expect(await client.exists('right')).toBe(0)
})

it('rate-limit-redis increments, decrements and resets a counter', async () => {
  const store = new RedisStore({
    sendCommand: (command: string, ...args: string[]) => client.call(command, ...args) as Promise<never>,
  })
  await store.init({ windowMs: 60_000 } as Parameters<typeof store.init>[0])
  expect(await store.increment('address')).toMatchObject({ totalHits: 1 })
  expect(await store.increment('address')).toMatchObject({ totalHits: 2, resetTime: expect.any(Date) })
  await store.decrement('address')
  expect(await store.get('address')).toMatchObject({ totalHits: 1 })
  await store.resetKey('address')
  expect(await client.exists('rl:address')).toBe(0)
})
