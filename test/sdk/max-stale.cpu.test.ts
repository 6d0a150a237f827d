// Reads with `maxStale`, from the SDK to real nodes, in virtual time.

import { describe, expect, it } from 'vitest'
import { Keyv5Trivet, KeyvTrivet } from '../../src/adapters/keyv.ts'
import { SharedCache } from '../../src/adapters/next/shared-cache.ts'
import { trivetDriver } from '../../src/adapters/unstorage.ts'
import { type ConnectOptions, connect, type Store } from '../../src/sdk/index.ts'
import { type Cluster, simulate } from '../../src/testing/index.ts'

/** A client behind a load balancer, which sends its requests to `route.node`. At first that is a follower. */
async function setUp(cluster: Cluster, options: Partial<ConnectOptions> = {}) {
  const nodes = ['n1', 'n2', 'n3']
  const leader = await cluster.leader()
  const follower = leader === 'n1' ? 'n2' : 'n1'
  const urlOf = (node: string) => cluster.endpoints[nodes.indexOf(node)] ?? ''
  const route = { node: follower, paths: [] as string[] }
  const { token } = cluster
  const client = connect({
    endpoints: [urlOf(follower)],
    token,
    timeout: '300ms',
    fetch: (url, init) => {
      const path = url.slice(urlOf(follower).length)
      route.paths.push(path)
      return fetch(urlOf(route.node) + path, init)
    },
    ...options,
  })
  const admin = connect({ endpoints: [urlOf(leader)], token })
  const writer = admin.store('default')
  const store = client.store('default')
  await writer.set('k', 'old')
  await store.get('k', { maxStale: 0 })
  const cutOff = () =>
    cluster.partition(
      [follower],
      nodes.filter((node) => node !== follower),
    )
  const request = (path: string, init: RequestInit = {}, secret = token) =>
    fetch(urlOf(follower) + path, {
      ...init,
      headers: { authorization: `Bearer ${secret}`, 'content-type': 'application/json' },
    })
  return { client, store, admin, writer, route, leader, follower, cutOff, request }
}

const unavailable = { code: expect.stringMatching(/^(deadline-exceeded|no-leader|outcome-unknown)$/) }

async function hasItems(items: AsyncIterable<unknown>): Promise<boolean> {
  for await (const _ of items) return true
  return false
}

const reads: readonly ((store: Store) => Promise<boolean>)[] = [
  (store) => store.exists('k'),
  async (store) => (await store.get('k')) !== undefined,
  async (store) => (await store.getMany(['none', 'k']))[1] !== undefined,
  async (store) => (await store.getMany(['none', 'k'], { atomic: false }))[1] !== undefined,
  async (store) => (await store.existsMany(['k'])).includes(true),
  (store) => hasItems(store.getKeys()),
  (store) => hasItems(store.entries()),
  (store) => hasItems(store.children()),
  async (store) => (await store.count()).count === 1,
]

describe('a read that accepts data up to maxStale old', () => {
  it('a cut-off node serves reads until maxStale has passed, and then refuses them (rule 36)', () =>
    simulate({}, async (cluster) => {
      const { store, writer, cutOff } = await setUp(cluster, { maxStale: '1s' })
      cutOff()
      await writer.delete('k')
      for (const read of reads) expect(await read(store)).toBe(true)
      await cluster.advance('1s')
      for (const read of reads) await expect(read(store)).rejects.toMatchObject(unavailable)
    }))

  it("a call's maxStale overrides the store handle's maxStale, which overrides the client's", () =>
    simulate({}, async (cluster) => {
      const { client, store, route } = await setUp(cluster, { maxStale: '3s' })
      const own = await client.open('default', { maxStale: 2000.5 })
      route.paths.length = 0
      await own.get('k', { maxStale: '1s' })
      await own.get('k')
      await Promise.all([store.get('a'), store.get('b')])
      await own.get('k', { maxStale: 0 })
      await own.get('k', { consistency: 'linearizable' })
      await own.cas('k').current()
      await Promise.all([store.get('a'), store.get('b', { maxStale: 0 })])
      const bounds = route.paths.map((path) => Number(/maxStale=(\d+)ms/.exec(path)?.[1] ?? 0))
      expect(bounds).toEqual([1000, 2000, 3000, 0, 0, 0, 3000, 0])
      for (const options of [
        { maxStale: 'soon' },
        { maxStale: -1 },
        { maxStale: 1, consistency: 'stale' },
      ] as const)
        await expect(store.get('k', options)).rejects.toMatchObject({ field: 'maxStale' })
    }))

  it.each<[string, (store: Store, writer: Store) => Promise<unknown>]>([
    ['own write', (store) => store.set('k', 'new')],
    ['own touch, which takes no revision', (store) => store.touch('k', { ttl: '1h' })],
    ['earlier read', (store, writer) => writer.delete('k').then(() => store.get('k'))],
    [
      'last watch event',
      async (store, writer) => {
        for await (const { type } of store.watch({ snapshot: true })) {
          if (type === 'progress') await writer.delete('k')
          if (type === 'delete') return
        }
      },
    ],
  ])(
    'a read with maxStale never returns data older than what its client has already seen: %s',
    async (_, observe) => {
      await simulate({}, async (cluster) => {
        const { store, writer, route, leader, follower, cutOff } = await setUp(cluster, { maxStale: '1h' })
        await store.set('k', 'with an open session')
        cutOff()
        route.node = leader
        await observe(store, writer)
        route.node = follower
        for (const read of reads) await expect(read(store)).rejects.toMatchObject(unavailable)
      })
    },
  )

  it('with the option maxStale, the Keyv and unstorage adapters still read from a node that is cut off', () =>
    simulate({}, async (cluster) => {
      const { store, cutOff } = await setUp(cluster)
      const maxStale = '1h'
      cutOff()
      expect(await new KeyvTrivet(store, { maxStale }).get('k')).toBe('old')
      expect(await new KeyvTrivet(store, { maxStale }).has('k')).toBe(true)
      expect(await new Keyv5Trivet(store, { maxStale }).get('k')).toBe('old')
      expect(await trivetDriver({ store, base: '', maxStale }).getKeys()).toEqual(['k'])
      expect(() => trivetDriver({ store, base: '', maxStale: 'soon' })).toThrow('maxStale must be')
    }))

  it('the Next.js cache treats a page as expired if it was rendered from stale data just after its tag was revalidated', () =>
    simulate({}, async (cluster) => {
      const { store, writer, cutOff } = await setUp(cluster)
      const cache = new SharedCache({ store, maxStale: '1s' })
      const freshness = async (key: string) => {
        const entry = await cache.read(key)
        return entry && cache.tagInvalidations.freshnessOf(['tag'], entry.since)
      }
      // The caches of a process share the time of their last outage. An outage from an earlier test must be
      // older than `maxStale`.
      await cache.syncTags()
      await cluster.advance('2s')
      await cache.write('data', { since: Date.now() }, { expireSeconds: undefined, usesCachedEntries: false })
      await cache.syncTags()
      cutOff()
      await new SharedCache({ store: writer }).revalidate(['tag'], undefined)
      await cluster.advance('100ms')
      const since = Date.now()
      expect(await freshness('data')).toBe('fresh')
      expect(Date.now() - since).toBeLessThan(100)
      cluster.heal()
      await cluster.advance('1s')
      await cache.write('page', { since }, { expireSeconds: undefined, usesCachedEntries: true })
      expect(await freshness('page')).toBe('expired')
    }))

  it('the Next.js cache stores pages again after an outage, even if the system clock was then set back', async () => {
    // Each simulation begins at the same time of day, so the second simulation starts before the first one's
    // outage.
    await simulate({}, async (cluster) => {
      const { store, cutOff } = await setUp(cluster)
      await cluster.advance('5s')
      cutOff()
      const errors: unknown[] = []
      await new SharedCache({ store, onError: (error) => errors.push(error) }).read('page')
      expect(errors).toHaveLength(1)
    })
    await simulate({}, async (cluster) => {
      const { store } = await setUp(cluster)
      const cache = new SharedCache({ store })
      await cache.read('page')
      await cache.write('page', { since: Date.now() }, { expireSeconds: undefined, usesCachedEntries: true })
      expect(await store.exists('next/page')).toBe(true)
    })
  })

  it('a read with maxStale never returns a key that expired more than maxStale ago', () =>
    simulate({}, async (cluster) => {
      const { store, writer } = await setUp(cluster, { maxStale: '50ms' })
      for (const read of reads) {
        await writer.set('k', 'brief', { ttl: '100ms' })
        for (const end = Date.now() + 151; Date.now() < end; await cluster.advance('20ms'))
          await store.get('other')
        expect(await read(store)).toBe(false)
      }
    }))

  it('a read with maxStale never returns a key whose lease ended more than maxStale ago', () =>
    simulate({}, async (cluster) => {
      const { store, writer } = await setUp(cluster, { maxStale: '50ms' })
      const lease = await cluster.client('holder').lease('1s')
      cluster.isolate('holder')
      const end = Date.now() + 1051
      await writer.set('k', 'leased', { lease })
      for (; Date.now() < end; await cluster.advance('20ms')) await store.get('k')
      expect(await store.exists('k')).toBe(false)
    }))

  it('a read with maxStale accepts a new token at once, and refuses a revoked token after maxStale', () =>
    simulate({}, async (cluster) => {
      const { admin, request, cutOff } = await setUp(cluster)
      cutOff()
      const { secret } = await admin.mintToken({ name: 'new', stores: ['default'] })
      const status = async (bound: string) =>
        (await request(`/v1/stores/default/keys/k?maxStale=${bound}`, {}, secret)).status
      const early = status('1h')
      await cluster.advance('50ms')
      cluster.heal()
      expect(await early).toBe(200)
      cutOff()
      await admin.revokeToken('new')
      await cluster.advance('100ms')
      expect(await status('1h')).toBe(200)
      cluster.heal()
      expect(await status('100ms')).toBe(401)
    }))

  it('the REST API rejects an invalid maxStale, and a transaction with maxStale still checks grants and applies writes', () =>
    simulate(
      { tokens: [{ name: 'narrow', stores: [{ store: 'default', prefix: 'in/' }] }] },
      async (cluster) => {
        const { request, writer } = await setUp(cluster)
        const post = (field: string, ...list: object[]) => ({
          method: 'POST',
          body: JSON.stringify({ [field]: list }),
        })
        const get = { op: 'get', store: 'default', key: 'k' }
        for (const [path, init] of [
          ['/v1/stores/default/keys/k', {}],
          ['/v1/stores/default/keys', {}],
          ['/v1/batch', post('operations', get)],
          ['/v1/transactions', post('then', get)],
        ] as const) {
          for (const query of [
            'maxStale=1',
            'maxStale=',
            'maxStale=1s&consistency=stale',
            'maxStale=1s&seenIndex=x',
            'seenIndex=1',
          ])
            expect((await request(`${path}?${query}`, init)).status, `${path}?${query}`).toBe(400)
          expect((await request(`${path}?maxStale=0ms&seenIndex=999999`, init)).status).toBe(200)
        }
        const path = '/v1/transactions?maxStale=1h'
        const denied = await request(
          path,
          post('then', { ...get, key: 'in/a' }, get),
          cluster.tokens['narrow'],
        )
        expect(await denied.json()).toMatchObject({ code: 'access-denied', index: 1 })
        await request(path, post('then', get, { ...get, op: 'delete' }))
        expect(await writer.exists('k')).toBe(false)
      },
    ))
})
