// Runs one contract against the test clusters of both `simulate` and `startCluster`, and tests the features
// that only `startCluster` has.

import { execFileSync } from 'node:child_process'
import { Redis } from 'ioredis'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Cluster, type ClusterOptions, simulate, startCluster } from '../../../src/testing/index.ts'

type Mode = (options: ClusterOptions, test: (cluster: Cluster) => Promise<void>) => Promise<unknown>

const inRealTime: Mode = async (options, test) => {
  await using cluster = await startCluster(options)
  await test(cluster)
}

const storeOf = (cluster: Cluster, name?: string, timeout = '30s') =>
  cluster.client(name, { timeout }).store('default')

/** Sends one request to a node, without retries. */
const send = ({ endpoints, nodes, token }: Cluster, node: string, init: RequestInit = {}, query = '') =>
  fetch(`${endpoints[nodes.indexOf(node)]}/v1/stores/default/keys/k${query}`, {
    ...init,
    headers: { authorization: `Bearer ${token}` },
  })

describe.each<[string, Mode]>([
  ['simulate', simulate],
  ['startCluster', inRealTime],
])('a test cluster from %s', (_name, run) => {
  it('a test cluster keeps a value of 1 MiB through kills and restarts', () =>
    run({}, async (cluster) => {
      const store = storeOf(cluster)
      const value = 'v'.repeat(2 ** 20)
      const leader = await cluster.leader()
      await cluster.kill(leader)
      await expect(send(cluster, leader)).rejects.toMatchObject({ cause: { code: 'ECONNREFUSED' } })
      await store.set('k', value)
      expect(await cluster.leader()).not.toBe(leader)
      await cluster.restart(leader)
      expect((await (await send(cluster, leader)).text()) === value).toBe(true)
      for (const node of cluster.nodes) await cluster.kill(node)
      await cluster.restart('n1')
      cluster.heal()
      await cluster.ready()
      expect((await store.getText('k')) === value).toBe(true)
    }))

  it('a paused node answers its requests only after it resumes', () =>
    run({ nodes: 1 }, async (cluster) => {
      cluster.pause('n1')
      const response = send(cluster, 'n1')
      expect(await Promise.race([response, cluster.advance(100)])).toBeUndefined()
      cluster.resume('n1')
      expect((await response).status).toBe(404)
    }))

  it('a test cluster can partition nodes and clients', () =>
    run({}, async (cluster) => {
      const a = storeOf(cluster, 'a', '200ms')
      const b = storeOf(cluster, 'b')
      const c = storeOf(cluster, 'c', '200ms')
      const leader = await cluster.leader()
      cluster.partition(
        [leader, 'a'],
        cluster.nodes.filter((node) => node !== leader),
      )
      cluster.isolate('c')
      expect(await cluster.leader()).not.toBe(leader)
      await Promise.all([expect(a.get('k')).rejects.toThrow(), expect(c.get('k')).rejects.toThrow()])
      cluster.heal()
      await cluster.ready()
      await b.set('k', 'v')
      expect(await storeOf(cluster, 'c').getText('k')).toBe('v')
    }))

  it('a test cluster can delay requests and responses', () =>
    run({ nodes: 1 }, async (cluster) => {
      cluster.delay('client', '100ms')
      const start = cluster.now()
      await send(cluster, 'n1')
      expect(cluster.now() - start).toBeGreaterThan(190)
    }))

  it('a write takes effect even though the test cluster drops its response', () =>
    run({ nodes: 1 }, async (cluster) => {
      cluster.loseResponse()
      expect((await send(cluster, 'n1')).status).toBe(404)
      await expect(send(cluster, 'n1', { method: 'PUT', body: '1' })).rejects.toThrow('fetch failed')
      const store = storeOf(cluster, 'a')
      cluster.loseResponse('a')
      await store.increment('k')
      expect(await store.getText('k')).toBe('2')
    }))

  it('a test cluster refuses writes while most disks are full', () =>
    run({}, async (cluster) => {
      await Promise.all([cluster.fillDisk('n1'), cluster.fillDisk('n2')])
      expect((await send(cluster, 'n3', { method: 'PUT', body: 'v' })).status).toBe(507)
      cluster.heal()
      await cluster.ready()
      await storeOf(cluster).set('k', 'v')
    }))

  it('a time jump expires keys, locks and tokens, and notifies watchers', () =>
    run({ stores: ['carts'], tokens: [{ name: 'app', stores: ['carts'], ttl: '30m' }] }, async (cluster) => {
      const store = storeOf(cluster)
      const carts = cluster.client('app', { token: cluster.tokens['app'], timeout: '30s' }).store('carts')
      await carts.set('k', 'v')
      await store.set('short', 'v', { ttl: '1h' })
      await store.set('long', 'v', { ttl: '62m' })
      const lock = await store.lock('job', { ttl: '10m' })
      const events = store.watch({ prefix: 'short', snapshot: true })[Symbol.asyncIterator]()
      await events.next()
      await cluster.jump('1h')
      expect([await store.getText('short'), await store.getText('long')]).toEqual([undefined, 'v'])
      await expect(carts.get('k')).rejects.toMatchObject({ code: 'unauthenticated' })
      await (await store.lock('job', { wait: 0 })).release()
      expect(await lock.release()).toBe(false)
      while ((await events.next()).value.type !== 'expire');
      await events.return?.()
    }))

  it('a test cluster injects random faults until it is healed', () =>
    run({ faults: ['kill'] }, async (cluster) => {
      await cluster.advance(250)
      cluster.heal()
      expect(cluster.story()[0]?.text).toMatch(/^kill .* \(random fault 1\)$/)
      await cluster.ready()
      for (const node of cluster.nodes) expect((await send(cluster, node)).status).toBe(404)
    }))

  it('a test cluster rejects invalid options and calls with an explanation', async () => {
    const nothing = async () => {}
    await expect(run({ fault: true } as never, nothing)).rejects.toThrow('An option must be one of')
    await expect(run({ nodes: 0 }, nothing)).rejects.toThrow('nodes must be an integer from 1 to 9')
    await expect(run({ nodes: 1, stores: ['No name'] }, nothing)).rejects.toThrow(/name/)
    let escaped: Cluster | undefined
    await run({ nodes: 1 }, async (cluster) => {
      escaped = cluster
      expect(() => cluster.isolate(cluster.client('a') as never)).toThrow('must be the name')
      expect(() => cluster.isolate('b')).toThrow('(n1, client, a)')
      expect(() => cluster.pause('a')).toThrow('which is a client')
      expect(() => cluster.client('n1')).toThrow('names no node')
      expect(() => cluster.partition('n1' as never)).toThrow('arrays')
      await expect(cluster.kill(Promise.resolve('n1') as never)).rejects.toThrow('must be awaited')
      await expect(cluster.jump('1 hour')).rejects.toThrow("such as '5s'")
    })
    expect(() => escaped?.heal()).toThrow(/only inside the run|is closed/)
  })
})

it('a test cluster is ready only when every node has a write that a follower has answered (rule 40)', () =>
  simulate({}, async (cluster) => {
    const leader = await cluster.leader()
    const [near = '', far = ''] = cluster.nodes.filter((node) => node !== leader)
    cluster.delay(leader, '50ms')
    await send(cluster, near, { method: 'PUT', body: 'v' })
    await cluster.ready()
    expect((await send(cluster, far, {}, '?consistency=stale')).status).toBe(200)
  }))

describe('startCluster', () => {
  it('Redis clients of the test cluster see its time jumps and dropped responses, and a second cluster is unaffected', async () => {
    await using cluster = await startCluster()
    await using other = await startCluster({ nodes: 1 })
    const open = (url: string) => {
      const redis = new Redis(url)
      onTestFinished(() => redis.disconnect())
      return redis.on('error', () => {})
    }
    const redis = open(cluster.addresses('a').redisUrl)
    const otherRedis = open(other.redisUrl)
    for (const client of [redis, otherRedis]) await client.set('k', 'v', 'EX', 7200)
    await cluster.jump('1h')
    const hours = [
      await redis.ttl('k'),
      await redis.eval("return redis.call('TTL', KEYS[1])", 1, 'k'),
      await otherRedis.ttl('k'),
    ]
    expect(hours.map((seconds) => Math.round(Number(seconds) / 3600))).toEqual([1, 1, 2])
    cluster.loseResponse('a')
    // ioredis resends the command after the lost response, so the increment counts twice.
    expect(await redis.incr('n')).toBe(2)
  })

  it("the cluster keeps answering another process while the test's thread is blocked, and stops listening when it is closed", async () => {
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())
    const cluster = await startCluster({ nodes: 1 })
    const url = `${cluster.endpoints[0]}/readyz`
    const program = `fetch('${url}').then(({ status }) => process.stdout.write(String(status)))`
    expect(execFileSync(process.execPath, ['-e', program], { encoding: 'utf8' })).toBe('200')
    vi.useRealTimers()
    await Promise.all([
      expect(cluster.advance('1h')).rejects.toThrow('is closed'),
      cluster.close(),
      cluster.close(),
    ])
    await expect(fetch(url)).rejects.toThrow('fetch failed')
  })
})
