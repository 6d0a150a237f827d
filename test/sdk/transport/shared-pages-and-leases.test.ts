// Concurrent pages and the calls of leases share requests, except at an older node.

import { describe, expect, it } from 'vitest'
import { connect, type Store } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { api, server, client, store } = await fakeStore()
const prefixes = ['a/', 'b/', '\ufeffc/'.padEnd(100, 'c')]

const fill = (value = 'v') =>
  api.store.setMany(prefixes.flatMap((prefix) => ['1', '2'].map((end) => ({ key: prefix + end, value }))))
const routes = () => server.seen.splice(0).map(({ method, path }) => `${method} ${path.replace(/\?.*/, '')}`)
const listAll = (from: Store, limit = 1) =>
  Promise.all(prefixes.map((prefix) => from.list({ prefix, limit })))
const pageRoute = 'GET /v1/stores/default/keys'

describe('pages', () => {
  it('concurrent pages share a request, and are the same as alone', async () => {
    await fill()
    const alone = []
    for (const prefix of prefixes) alone.push(await store.list({ prefix, limit: 1 }))
    expect(routes()).toEqual([pageRoute, pageRoute, pageRoute])
    expect(await listAll(store)).toEqual(alone)
    const keys = await Promise.all(
      prefixes.map((prefix) => Array.fromAsync(store.getKeys({ prefix, limit: 5 }))),
    )
    expect(keys).toEqual(prefixes.map((prefix) => [`${prefix}1`, `${prefix}2`]))
    expect(routes()).toEqual(['POST /v1/batch', 'POST /v1/batch'])
  })

  it('a page that is too large for its batch is requested again alone', async () => {
    await api.store.set('a/1', new Uint8Array(1536 * 1024))
    const pages = await listAll(store, 5)
    expect(pages.map(({ entries }) => entries[0]?.value.length)).toEqual([1536 * 1024, undefined, undefined])
    expect(routes()).toEqual(['POST /v1/batch', pageRoute])
  })

  it('an abort or a refusal ends only its own page', async () => {
    const aborter = new AbortController()
    const options = [{ signal: aborter.signal }, { cursor: 'x' }, {}]
    const pages = Promise.allSettled(options.map((fields) => store.list({ limit: 5, ...fields })))
    aborter.abort()
    expect(await pages).toMatchObject([
      { reason: { name: 'AbortError' } },
      { reason: { code: 'invalid-cursor' } },
      { value: { entries: [] } },
    ])
    expect(server.batches).toEqual([2])
  })

  it('a page shares no request with a page of another consistency', async () => {
    await Promise.all(
      [{}, {}, { consistency: 'stale' } as const].map((fields) => store.list({ limit: 5, ...fields })),
    )
    expect(server.seen.map(({ path }) => path).sort()).toEqual([
      '/v1/batch',
      expect.stringContaining('consistency=stale'),
    ])
  })
})

describe('leases', () => {
  it('registrations that begin and end together share their requests', async () => {
    await store.set('opens the session', '')
    const keys = Array.from({ length: 50 }, (_, n) => `online/${n}`)
    routes()
    const registrations = await Promise.all(keys.map((key) => store.register(key, 'here', { ttl: '1h' })))
    expect(await api.keys()).toHaveLength(51)
    await Promise.all(registrations.map((registration) => registration.close()))
    expect(await api.keys()).toHaveLength(1)
    expect(routes()).toEqual(Array(5).fill('POST /v1/batch'))
  })

  it('a grant whose response is lost creates one lease', async () => {
    server.faults.push({ type: 'cutAfter' })
    const leases = await Promise.all([client.lease('1h'), client.lease('1h')])
    expect((await api.client.leases()).map(({ lease }) => lease)).toEqual(leases.map(({ id }) => id).sort())
    await Promise.all(leases.map((lease) => lease.revoke()))
  })
})

it('an older node is asked once, and then gets each page and lease on its own route', async () => {
  await fill()
  let refusals = 0
  await using older = connect({
    endpoints: [server.url],
    token: 'secret',
    fetch: async (url, init) => {
      if (!(init?.body instanceof Uint8Array && Buffer.from(init.body).includes('packed')))
        return fetch(url, init)
      refusals += 1
      return Response.json({ status: 400, code: 'invalid-request', field: 'packed' }, { status: 400 })
    },
  })
  expect(await listAll(older.store('default'))).toEqual(await listAll(api.store))
  await Promise.all([older.lease('1h'), older.lease('1h')])
  expect([refusals, routes()]).toEqual([
    1,
    [pageRoute, pageRoute, pageRoute, 'POST /v1/leases', 'POST /v1/leases'],
  ])
})
