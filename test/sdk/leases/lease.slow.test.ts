// Leases and quotas as applications see them: through the SDK in virtual time, and through Redis.

import { Redis } from 'ioredis'
import { describe, expect, it, onTestFinished } from 'vitest'
import { simulate, startCluster } from '../../../src/testing/index.ts'

describe('a lease', () => {
  it('a lease survives a leader change, and a partitioned holder is told of the loss before its keys expire (rule 34)', () =>
    simulate({ seed: 1 }, async (cluster) => {
      const owner = cluster.client('owner')
      const store = cluster.client().store('default')
      const lease = await owner.lease('6s')
      const { signal } = lease
      const { revision } = await owner
        .store('default')
        .setMany(['a', 'b'].map((key) => ({ key, value: 'v', lease })))
      await cluster.kill(await cluster.leader())
      await cluster.advance('13s')
      expect([signal.aborted, await store.getEntry('a')]).toMatchObject([false, { leased: true }])
      cluster.isolate('owner')
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
      expect([signal.reason.code, await store.exists('a')]).toEqual(['deadline-exceeded', true])
      const events = []
      for await (const event of store.watch({ from: revision }))
        if (event.type !== 'progress' && events.push(event) === 2) break
      expect(events).toMatchObject(['a', 'b'].map((key) => ({ type: 'expire', key, revision: revision + 1 })))
    }))

  it('no node returns a leased key once the lease has expired (rule 34)', () =>
    simulate({ seed: 1 }, async ({ endpoints, token }) => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
      for (const endpoint of endpoints) {
        const granted = await fetch(`${endpoint}/v1/leases`, {
          method: 'POST',
          headers,
          body: '{"ttl":"200ms"}',
        })
        const ended = new Promise((resolve) => setTimeout(resolve, 200))
        const { lease } = (await granted.json()) as { lease: string }
        const url = `${endpoint}/v1/stores/default/keys/k`
        expect((await fetch(`${url}?lease=${lease}`, { method: 'PUT', headers })).status).toBe(201)
        await ended
        expect((await fetch(url, { headers })).status).toBe(404)
      }
    }))

  it('a lease ends when its `await using` block exits, its client closes, or an admin revokes it', () =>
    simulate({ seed: 1, nodes: 1 }, async (cluster) => {
      const owner = cluster.client('owner')
      const admin = cluster.client()
      cluster.loseResponse('owner')
      const long = await owner.lease('365d')
      const revoked = await owner.lease('3s')
      {
        await using _ = await owner.lease('1h')
        expect(await admin.leases()).toHaveLength(3)
      }
      await admin.revokeLease(revoked.id)
      await cluster.advance('1500ms')
      expect([long.signal.aborted, revoked.signal.reason.code, await revoked.revoke()]).toEqual([
        false,
        'no-such-lease',
        false,
      ])
      expect(await admin.leases()).toMatchObject([{ lease: long.id }])
      await owner.close()
      expect([long.signal.reason.code, await admin.leases()]).toEqual(['invalid-store', []])
    }))
})

it("Redis APPEND and INCR keep a key's lease, and Redis writes that exceed the store's quota get an OOM error", async () => {
  await using cluster = await startCluster({
    nodes: 1,
    stores: [{ name: 'default', maxKeys: 2, maxBytes: 20 }],
  })
  const client = cluster.client('a', { timeout: '60s' })
  const redis = new Redis(cluster.redisUrl)
  onTestFinished(() => redis.disconnect())
  const lease = await client.lease('1h')
  await client.store('default').setMany(['a', 'b'].map((key) => ({ key, value: '1', lease })))
  await redis.multi().append('a', '1').set('b', '2').exec()
  await redis.incr('a')
  expect((await client.inspectLease(lease.id)).keys).toEqual([{ store: 'default', key: 'a' }])
  const long = 'x'.repeat(20)
  for (const command of [
    ['SET', 'c', '1'],
    ['INCR', 'c'],
    ['APPEND', 'a', long],
    ['EVAL', "redis.call('SET', 'c', 1)", '0'],
  ] as const)
    await expect(redis.call(command[0], command.slice(1))).rejects.toThrow(/^OOM .*quota/)
  await redis.rename('b', 'c')
  expect(await redis.pipeline().append('a', long).del('c').get('a').exec()).toMatchObject([
    [expect.any(Error)],
    [null, 1],
    [null, '12'],
  ])
})

describe.each([undefined, '60s'])('a cluster with a frozen node (client timeout: %s)', (timeout) => {
  it('a lease and a lock stay alive while each node freezes in turn (rule 34)', () =>
    simulate({ seed: 1 }, async (cluster) => {
      const owner = cluster.client('owner', timeout === undefined ? {} : { timeout })
      const held = [await owner.lease('5s'), await owner.store('default').lock('jobs', { ttl: '5s' })]
      for (const node of cluster.nodes) {
        cluster.pause(node)
        await cluster.advance('6s')
        cluster.resume(node)
        await cluster.advance('1s')
      }
      expect(held.map(({ signal }) => signal.reason)).toEqual([undefined, undefined])
    }))

  it('a new lease stays alive although its creation was delayed by a frozen node', () =>
    simulate({ seed: 1 }, async (cluster) => {
      const leader = await cluster.leader()
      cluster.pause(cluster.nodes.find((node) => node !== leader) ?? '')
      const clients = [1, 2, 3, 4, 5, 6].map((n) =>
        cluster.client(`c${n}`, timeout === undefined ? {} : { timeout }),
      )
      const leases = await Promise.all(clients.map((client) => client.lease('2s')))
      await cluster.advance('2s')
      expect(leases.filter(({ signal }) => signal.aborted)).toEqual([])
    }))
})
