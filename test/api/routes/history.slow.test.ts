// Tests the history of a store on a real node: through REST on a client thread, and through the SDK, both
// remote and embedded.

import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { NodeBackend } from '../../../src/embedded/node-backend.ts'
import type { LocalNode } from '../../../src/node/node-api.ts'
import { type Client, connect, type Store } from '../../../src/sdk/index.ts'
import { StoreHandle } from '../../../src/sdk/store.ts'
import { LifecycleScope } from '../../../src/sdk/support/scope.ts'
import { createService } from '../../../src/service/service.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { all } from '../../store/history/model-comparison.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { ask } from '../../support/http-client.ts'
import { startSingleNode } from '../../support/real-node.ts'
import { serveRest } from '../../support/serve-node.ts'

const history = 3_600_000
const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
const users = ['ann', 'anna'] as const
type Name = keyof typeof secrets | (typeof users)[number]
const secretOf = (name: Name) => `${name}-secret-of-the-tests-0123456789`
const cleanup = new AsyncDisposableStack()
let node: LocalNode
let url: string

beforeAll(async () => {
  const ofUsers = users.map((id) => ({
    name: id,
    hash: hashOf(secretOf(id)),
    principal: { type: 'app', app: 'x', holder: { type: 'user', id } } as const,
  }))
  const stores = [
    { name: 'default' },
    { name: 'carts', history },
    { name: 'small', history, historyBytes: 1 },
  ]
  const found = await startSingleNode({
    ...bootstrapRecord,
    stores,
    tokens: [...bootstrapRecord.tokens, ...ofUsers],
  })
  cleanup.defer(found.close)
  node = found.node
  const api = await serveRest(node, { limits, threads: 1 })
  cleanup.defer(api.close)
  url = api.address.url
  await node.execute(
    { type: 'updateApp', token: hashOf(secrets.admin), app: 'x', changes: { history } },
    { deadline: performance.now() + 30_000 },
  )
})

afterAll(() => cleanup.disposeAsync())

const client = (name: Name): Client =>
  cleanup.use(connect({ endpoints: [url], token: secretOf(name), timeout: '30s' }))
const rest = (method: string, path: string, name: Name = 'admin') =>
  ask(url, method, `/v1/stores/${path}`, { token: secretOf(name) })
const textOf = (value: Uint8Array | undefined) => value && Buffer.from(value).toString()

const openers: Record<string, (as: Name, store?: string) => Store> = {
  remote: (as, store = 'carts') => client(as).store(store),
  embedded: (as, store = 'carts') =>
    new StoreHandle(
      store,
      new NodeBackend(createService({ node, limits }), { tokenName: as, callTimeoutMs: 30_000 }),
      new LifecycleScope(),
      0,
    ),
}

describe.each(Object.entries(openers))('a store that keeps history (client: %s)', (kind, open) => {
  test('reads keys, listings, grouped listings and counts at a past revision', async () => {
    const store = open('admin')
    const prefix = `${kind}/at/`
    const large = 'x'.repeat(2 ** 20)
    const pairs = Object.entries({ '../odd': 'o', a: 'a', 'b/1': large, 'b/2': large, 'b/3': large }).map(
      ([key, value]) => [prefix + key, value] as const,
    )
    const keys = pairs.map(([key]) => key)
    const { revision: at } = await store.setMany(pairs)
    await store.deleteRange({ prefix })
    await store.set(`${prefix}new`, '')
    expect((await store.getMany(keys, { at })).map(textOf)).toEqual(pairs.map(([, value]) => value))
    expect(await store.existsMany([`${prefix}a`, `${prefix}new`], { at })).toEqual([true, false])
    expect(await store.getText(`${prefix}b/1`, { at })).toBe(large)
    expect(await store.exists(`${prefix}a`, { at })).toBe(true)
    expect(await store.get(`${prefix}a`, { at: at - 1 })).toBeUndefined()
    expect((await all(store.entries({ prefix, at }))).map(({ key, value }) => [key, textOf(value)])).toEqual(
      pairs,
    )
    expect(await all(store.getKeys({ prefix, at, reverse: true }))).toEqual(keys.toReversed())
    expect(await all(store.children({ prefix, at, delimiter: '/' }))).toMatchObject([
      { prefix: `${prefix}../` },
      { key: `${prefix}a` },
      { prefix: `${prefix}b/` },
    ])
    expect(await store.count({ prefix, at })).toMatchObject({ count: 5, revision: at })
    const deleted = await all(store.changedKeys({ prefix, deleted: true, values: true }))
    expect(deleted.map(({ key, before }) => [key, textOf(before?.value)])).toEqual(pairs)
    expect(await all(store.history({ prefix, values: true }))).toHaveLength(11)
  })

  test('the history and a watch report who changed a key and when, and only an admin can purge the earlier values', async () => {
    const admin = open('admin')
    const cart = open('cart')
    const key = `${kind}/who`
    const { revision } = await admin.set(key, 'good')
    await cart.set(key, 'bad')
    const changes = await all(cart.history({ key, values: true }))
    expect(changes.map(({ by, before, after }) => [by, textOf(before?.value), textOf(after?.value)])).toEqual(
      [
        ['cart', 'good', 'bad'],
        ['admin', undefined, 'good'],
      ],
    )
    const time = changes[0]?.time
    expect(await cart.getText(key, { at: time })).toBe('bad')
    expect(await cart.getText(key, { at: new Date(Number(time) + 50) })).toBe('bad')
    for await (const event of cart.watch({ key, from: revision })) {
      if (event.type === 'progress') continue
      expect(event).toMatchObject({ type: 'set', by: 'cart', time })
      break
    }
    await expect(cart.purgeHistory(key)).rejects.toMatchObject({ code: 'access-denied' })
    expect(await admin.purgeHistory(key)).toEqual({ purged: 1 })
    const reads = await Promise.allSettled([key, 'absent'].map((one) => cart.get(one, { at: revision })))
    expect(reads).toMatchObject([{ reason: { code: 'compacted' } }, { status: 'fulfilled' }])
    expect(await all(cart.changedKeys({ key, from: revision }))).toMatchObject([
      { before: { purged: true }, current: { size: 3 } },
    ])
  })

  test("a token reads the history of only the keys that its grants cover, and an app's user only of their own keys", async () => {
    const tenant = open('tenant')
    const { revision: at } = await tenant.set('tenant/ä1', '')
    for (const read of [
      () => tenant.get('a', { at }),
      () => all(tenant.history()),
      () => all(tenant.changedKeys({ key: 'a' })),
      () => all(tenant.history({ key: 'a', prefix: 'tenant/ä' })),
    ])
      await expect(read()).rejects.toMatchObject({ code: 'access-denied' })
    expect(await all(tenant.history({ prefix: 'tenant/ä', limit: 1 }))).toMatchObject([{ revision: at }])
    for (const user of users) await open(user, 'self').set('k', user)
    for (const user of users) {
      const own = open(user, 'self')
      const { revision } = await own.delete('k')
      expect(await all(own.history({ from: at }))).toMatchObject([
        { key: 'k', by: user },
        { key: 'k', by: user },
      ])
      expect(await all(own.changedKeys())).toMatchObject([{ key: 'k', last: { by: user } }])
      expect((await all(own.entries({ at: revision - 1 }))).map(({ value }) => textOf(value))).toEqual([user])
    }
  })
})

describe('a purge in an app', () => {
  test("purging a key's history in a Mattermost app affects only one user, even for a key of maximum length", async () => {
    const key = 'oauth/'.padEnd(limits.keyBytes, 'k')
    for (const user of users)
      for (const value of ['leaked', 'rotated']) await client(user).store('self').set(key, value)
    const admin = client('admin')
    expect(await admin.purgeAppHistory({ app: 'x', bot: 'ann', key })).toEqual({ purged: 0 })
    expect(await admin.purgeAppHistory({ app: 'x', user: 'ann', key })).toEqual({ purged: 1 })
    const latestOf = async (user: Name) =>
      (await all(client(user).store('self').history({ key, values: true })))[0]
    expect(await latestOf('ann')).toMatchObject({ before: { purged: true }, after: { size: 7 } })
    expect(textOf((await latestOf('anna'))?.before?.value)).toBe('leaked')
    expect((await admin.audit({ limit: 1 })).entries).toMatchObject([
      { action: 'purge', token: 'admin', details: { app: 'x', user: 'ann', purged: 1 } },
    ])
  })

  test.each([
    ['x/history?key=k&user=ann', 'ann', 403],
    ['x/history?key=k', 'admin', 400],
    ['x/history?key=k&user=ann&bot=ann', 'admin', 400],
    ['x/history?user=ann', 'admin', 400],
    ['x/history?key=k&user=ann&cursor=AAAA', 'admin', 400],
    ['y/history?key=k&user=ann', 'admin', 404],
  ] as const)(
    "purging a key's history in a Mattermost app needs an admin token and a valid request: %s by %s",
    async (path, name, status) => {
      expect(await ask(url, 'DELETE', `/v1/apps/${path}`, { token: secretOf(name) })).toMatchObject({
        status,
      })
    },
  )
})

describe('history over REST', () => {
  test.each([
    ['carts/keys/a?at=999999', 400, 'latest revision'],
    ['carts/keys?at=2999-01-01T00:00:00Z', 400, 'must be in the past'],
    ['carts/keys/a?at=2026-01-01T10:00:00', 400, 'ambiguous'],
    ['carts/history?from=2026-01-01', 400, 'ambiguous'],
    ['carts/keys/a?at=2026-02-30T10:00:00Z', 400, 'must be a revision'],
    ['carts/keys/a?at=-1', 400, 'must be a revision'],
    ['carts/history?key=a&prefix=a', 400, 'together'],
    ['carts/changed-keys?cursor=AAAA', 400, 'previous page'],
    ['carts/keys/a?at=2001-01-01T10:00+01:00', 404, 'no such key'],
    ['default/keys/a?at=1', 410, 'keeps no history'],
  ])(
    'a read of past data gets an explanatory error if the request is invalid or the data does not exist: %s',
    async (path, status, words) => {
      expect(await rest('GET', path)).toMatchObject({
        status,
        json: { detail: expect.stringContaining(words) },
      })
    },
  )

  test('refuses a batch that writes at a past revision', async () => {
    const body = JSON.stringify({ operations: [{ op: 'set', store: 'carts', key: 'never', text: '' }] })
    const headers = { 'content-type': 'application/json' }
    expect((await ask(url, 'POST', '/v1/batch?at=1', { token: secrets.admin, body, headers })).status).toBe(
      400,
    )
    expect((await rest('GET', 'carts/keys/never')).status).toBe(404)
  })

  test("a listing's second page shows the keys as they were at the first page, if `at` names that page's revision", async () => {
    const store = client('admin').store('carts')
    await store.setMany([
      ['page/1', ''],
      ['page/2', ''],
    ])
    const { cursor, revision } = (await rest('GET', 'carts/keys?prefix=page/&limit=1')).json
    await store.delete('page/2')
    const { json } = await rest('GET', `carts/keys?prefix=page/&cursor=${cursor}&at=${revision}`)
    expect(json).toMatchObject({ keys: [{ key: 'page/2' }], revision })
  })

  test("after the leader has trimmed a store's history, the store reports the oldest revision that can be read", async () => {
    const { revision } = await client('admin').store('small').set('a', '')
    await eventually(async () =>
      expect((await rest('GET', 'small')).json).toMatchObject({
        historyFrom: { revision },
        historyUsedBytes: 0,
      }),
    )
    expect((await rest('GET', `small/keys/a?at=${revision - 1}`)).json).toMatchObject({
      code: 'compacted',
      revision,
    })
    expect((await rest('GET', `small/keys/a?at=${revision}`)).status).toBe(200)
  })
})

describe('a time before the history of a store', () => {
  const yesterday = new Date(Date.now() - 86_400_000)

  /**
   * Creates a store in a cluster that has had other writes. The store ends up with the key `kept` and a
   * deleted key `gone`.
   */
  async function created(
    name: string,
    settings: { history?: string; historyBytes?: number },
  ): Promise<Store> {
    const admin = client('admin')
    await admin.store('default').set('other', name)
    await admin.createStore({ name, ...settings })
    const store = admin.store(name)
    await store.setMany([
      ['gone', '1'],
      ['kept', '2'],
    ])
    await store.delete('gone')
    return store
  }

  test("a read at a time before a store was created finds no keys, if none of the store's history was trimmed", async () => {
    const store = await created('young', { history: '1h' })
    const deleted = await Array.fromAsync(store.changedKeys({ from: yesterday, deleted: true }))
    expect(deleted).toMatchObject([{ key: 'gone' }])
    expect(await Array.fromAsync(store.history({ from: '1d' }))).toHaveLength(3)
    expect(await Array.fromAsync(store.history({ from: '2d', to: '1d' }))).toEqual([])
    expect(await store.get('kept', { at: yesterday })).toBeUndefined()
    expect(await store.count({ at: yesterday })).toMatchObject({ count: 0 })
    expect(await Array.fromAsync(store.entries({ at: yesterday }))).toEqual([])
    // An earlier revision is refused, because it may belong to a dropped store whose keys the caller still
    // has.
    await expect(store.get('kept', { at: 0 })).rejects.toMatchObject({ code: 'compacted' })
  })

  test("reverting a store to a time before it was created is refused, unless only one token's changes are reverted", async () => {
    const store = await created('reverted', { history: '1h' })
    const refusal = await store.revert({ all: true, to: yesterday }).catch((error) => error)
    expect(refusal).toMatchObject({
      code: 'compacted',
      message: expect.stringContaining(`revision ${refusal.revision}`),
    })
    expect(await store.revert({ all: true, to: refusal.revision, dryRun: true })).toMatchObject({
      deleted: 1,
    })
    expect(await store.revert({ all: true, to: yesterday, by: 'admin' })).toMatchObject({ deleted: 1 })
  })

  test('a read at a time before the oldest kept history is refused, even for an empty store', async () => {
    const late = await created('late', {})
    await late.delete('kept')
    await client('admin').updateStore('late', { history: '1h' })
    const trimmed = await created('trimmed', { history: '1h', historyBytes: 1 })
    const { revision } = await trimmed.delete('kept')
    await eventually(async () =>
      expect((await rest('GET', 'trimmed')).json).toMatchObject({ historyFrom: { revision } }),
    )
    for (const store of [late, trimmed])
      await expect(
        Array.fromAsync(store.changedKeys({ from: yesterday, deleted: true })),
      ).rejects.toMatchObject({ code: 'compacted' })
  })
})
