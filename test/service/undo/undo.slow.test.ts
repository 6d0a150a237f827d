// Tests reverts and partial restores through the SDK, REST and the service, on three nodes in this process.

import { readFile } from 'node:fs/promises'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import type { BackupRow } from '../../../src/protocol/backup.ts'
import { noGrowth } from '../../../src/protocol/quota.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import {
  type Client,
  connect,
  type Fetch,
  type KeyAction,
  type NewToken,
  type Store,
} from '../../../src/sdk/index.ts'
import { createService } from '../../../src/service/service.ts'
import type { RevertRequest } from '../../../src/service/undo/revert-cursor.ts'
import { compareKeys, executeRewrites, planKeyRewrite } from '../../../src/service/undo/rewriter.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { encodeBackup } from '../../../src/store/snapshots/backup-format.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { hashOf } from '../../support/fake-node.ts'
import { ask } from '../../support/http-client.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'

const token = 'admin-secret-of-the-tests-0123456789'
const botToken = 'bot-secret-of-the-tests-0123456789'
const large = Buffer.alloc(1024 * 1024, Buffer.of(0, 255, 10))
const limits = { keyBytes: 4096, valueBytes: large.length, bodyBytes: 64 * 1024 }
const expires = new Date('2100-01-01T00:00:00Z')
const noChanges = { created: 0, overwritten: 0, deleted: 0, unchanged: 0, skipped: {} }

let nodes: RestCluster
let admin: Client
/** Each test gets a new store, opened as the admin (`store`) and as a second token (`bot`). */
let store: Store
let bot: Store
let stores = 0

beforeAll(async () => {
  const principal = { type: 'admin' } as const
  const tokens = [
    { name: 'admin', hash: hashOf(token), principal },
    { name: 'bot', hash: hashOf(botToken), principal },
  ]
  const bootstrapRecord = { stores: [{ name: 'default' }], tokens, valueBytes: large.length }
  nodes = await startRestCluster({ seed: 28, bootstrapRecord, api: { limits, threads: 0 } })
})

afterAll(() => nodes[Symbol.asyncDispose]())

beforeEach(async () => {
  const name = `store-${++stores}`
  admin = clientOf(token)
  await admin.createStore({ name, history: '1h' })
  store = admin.store(name)
  bot = clientOf(botToken).store(name)
})

function clientOf(secret: string, options: { fetch?: Fetch } = {}): Client {
  const endpoints = nodes.apis.map(({ address }) => address.url)
  const client = connect({ endpoints, token: secret, timeout: '60s', ...options })
  onTestFinished(() => client.close())
  return client
}

async function storeAs(definition: NewToken, name = store.name): Promise<Store> {
  return clientOf((await admin.mintToken(definition)).secret).store(name)
}

/** Returns all entries of a store, without their revisions. */
function contents(of = store) {
  return Array.fromAsync(of.entries(), ({ revision: _, value, ...entry }) => ({
    ...entry,
    value: Buffer.from(value).toString('base64'),
  }))
}

async function texts(of = store) {
  return Object.fromEntries(
    await Array.fromAsync(of.entries(), ({ key, value }) => [key, Buffer.from(value).toString()]),
  )
}

async function setAll(keys: string, value: string, into = store): Promise<number> {
  return (await into.setMany([...keys].map((key) => [key, value] as const))).revision
}

const manyEntries = Array.from({ length: 1100 }, (_, at) => [`k/${1000 + at}`, `${at}`] as const)

async function audited(action: 'revert' | 'partial-restore') {
  return (await admin.audit({ action, store: store.name })).entries
}

describe('a revert', () => {
  it('a revert restores values, content types and expiries, and can itself be repeated and reverted', async () => {
    await store.set('p/large', large, { contentType: 'image/png' })
    await store.set('p/expiry', '1', { expires })
    const { revision: to } = await store.setMany([
      ['p/empty', ''],
      ['p/same', '1'],
      ['p/type', '1'],
      ['p/../\ufeff', '1'],
    ])
    const good = await contents()
    await bot.deleteRange({ prefix: 'p/' })
    await bot.setMany([
      ['p/new', '1'],
      ['p/same', '1'],
      ['p/expiry', '1'],
      ['p/type', Buffer.from('1')],
    ])
    await bot.set('q', '1')
    await admin.updateStore(store.name, { ttl: '1d' })
    const bad = await contents()
    const counts = { ...noChanges, created: 3, overwritten: 2, deleted: 1, unchanged: 1 }
    // A `dryRun` in a second argument must write nothing either.
    await Reflect.apply(store.revert, store, [{ prefix: 'p/', to }, { dryRun: true }])
    expect(await store.revert({ prefix: 'p/', to, dryRun: true })).toMatchObject(counts)
    expect([await contents(), await audited('revert')]).toEqual([bad, []])
    const result = await store.revert({ prefix: 'p/', to })
    expect(result).toMatchObject(counts)
    expect(await contents()).toEqual([...good, bad.at(-1)])
    expect(await store.revert({ prefix: 'p/', to })).toMatchObject({ ...noChanges, unchanged: 7 })
    await store.revert({ prefix: 'p/', to: result.asOf })
    expect(await contents()).toEqual(bad)
  })

  it('a revert skips keys that changed after its dry run, including keys created and deleted again (rule 38)', async () => {
    const to = await setAll('abcd', 'good')
    await bot.deleteMany(['a', 'b'])
    await setAll('cd', 'bad', bot)
    const { asOf } = await store.revert({ all: true, to, dryRun: true })
    await setAll('abce', 'later', bot)
    await bot.delete('b')
    const seen: KeyAction[] = []
    const result = await store.revert({
      all: true,
      to,
      asOf,
      independentKeys: true,
      onProgress: (keys) => seen.push(...keys),
    })
    expect(result).toMatchObject({ overwritten: 1, skipped: { changed: 4 } })
    expect(seen[0]).toEqual({ key: 'a', action: 'skip', reason: 'changed', by: 'bot' })
    expect(await texts()).toEqual({ a: 'later', c: 'later', d: 'good', e: 'later' })
  })

  it.each([
    { areTied: false, skipped: 'abc', last: 'good' },
    { areTied: true, skipped: 'abcde', last: undefined },
  ])(
    'a revert does not overwrite a write that arrives while it is running (rule 38): tied keys: $areTied',
    async ({ areTied, skipped, last }) => {
      await setAll('ab', 'bad')
      const node = nodes.cluster.node('n1')
      const { auth, reads, writes, transactions, history, audit, budget } = createService({ node, limits })
      const target = { store: store.name, access: 'read-write' } as const
      const permit = await auth.authorize({
        tokenHash: hashOf(token),
        mode: 'read',
        target,
        deadline: performance.now() + 60_000,
      })
      const content = { value: Buffer.from('good'), contentType: 'text/plain', expires: undefined }
      const wanted = [...'abcde'].map((key) => ({
        key: Buffer.from(key),
        content: key === 'a' ? undefined : content,
      }))
      const context = { node, auth, limits, clock: realClock, reads, writes, transactions, history, audit }
      const reservation = budget.answers.reservation(permit.tokenHash)
      const compared = await compareKeys(context, permit, wanted, { includeExpired: false, reservation })
      await setAll('abc', 'later', bot)
      // This write simulates a delayed earlier attempt of the same revert.
      await store.set('d', 'good', { contentType: 'text/plain' })
      const plans = compared.map((one) => planKeyRewrite(permit, one))
      const operations = plans.flatMap(({ write }) => write?.operations ?? [])
      const write = { keys: compared, operations, growth: noGrowth }
      const tiedPlans = plans.map((plan) => ({ ...plan, write }))
      const done = await executeRewrites(context, permit, areTied ? tiedPlans : plans, reservation)
      expect(done.flatMap(({ key, reason }) => (reason === 'changed' ? key : []))).toEqual([...skipped])
      expect(done.at(-1)?.tiedTo).toBe(areTied ? 'a' : undefined)
      expect(await texts()).toEqual({ a: 'later', b: 'later', c: 'later', d: 'good', e: last })
    },
  )

  /**
   * Reverts one page with a timeout of 60 s, in a service of its own. `afterRead` runs after each read of changed
   * keys. Only those reads take time, as much as `readTimesMs` says.
   */
  async function revertPage(
    request: RevertRequest,
    {
      afterRead,
      beforeWrite,
      readTimesMs = [],
    }: { afterRead?: (keyCount: number) => unknown; beforeWrite?: () => unknown; readTimesMs?: number[] },
  ) {
    let now = realClock.monotonic()
    const clock = { ...realClock, monotonic: () => now }
    const { auth, history, writes, undo, budget } = createService({
      node: nodes.cluster.node('n1'),
      limits,
      clock,
    })
    const changedKeys = history.changedKeys.bind(history)
    history.changedKeys = async (...parameters) => {
      const page = await changedKeys(...parameters)
      await afterRead?.(page.keys.length)
      now += readTimesMs.shift() ?? 0
      return page
    }
    const executeCommands = writes.executeCommands.bind(writes)
    writes.executeCommands = async (...parameters) => {
      await beforeWrite?.()
      return executeCommands(...parameters)
    }
    const target = { store: store.name, access: 'read' } as const
    const permit = await auth.authorize({
      tokenHash: hashOf(token),
      mode: 'read',
      target,
      deadline: now + 60_000,
    })
    return undo.revert(permit, request, budget.answers.reservation(permit.tokenHash))
  }

  it('a revert is held back by a transaction that restores one key while the revert reads it (rule 38)', async () => {
    const to = String(await setAll('abc', '0'))
    await bot.setMany(Object.entries({ a: '1', b: '-1' }))
    const races = [() => store.setMany(Object.entries({ a: '0', c: '1' }))]
    const { keys } = await revertPage({ all: true, to, by: 'bot' }, { afterRead: () => races.pop()?.() })
    expect(await texts()).toEqual({ a: '0', b: '-1', c: '1' })
    expect(keys).toMatchObject([{ key: 'b', tie: 'tied', tiedTo: 'a' }])
  })

  it('a revert writes no key of a transaction whose last key changes just before the write (rule 38)', async () => {
    const to = String(await setAll('abc', 'good'))
    await setAll('abc', 'bad', bot)
    const { keys } = await revertPage({ all: true, to }, { beforeWrite: () => bot.set('c', 'later') })
    expect(await texts()).toEqual({ a: 'bad', b: 'bad', c: 'later' })
    expect(keys.map(({ tiedTo }) => tiedTo)).toEqual(['c', 'c', undefined])
  })

  it('the SDK does not revert at an older node, which would split transactions', async () => {
    const refusal = { code: 'invalid-request', field: 'independentKeys', detail: 'unknown parameter' }
    const olderNode: Fetch = async (url, init) =>
      String(url).includes('independentKeys')
        ? Response.json(refusal, { status: 400, headers: { 'Content-Type': 'application/problem+json' } })
        : fetch(url, init)
    const to = await setAll('ab', 'good')
    const client = clientOf(token, { fetch: olderNode })
    await expect(client.store(store.name).revert({ all: true, to })).rejects.toThrow(
      'connect to an upgraded node',
    )
  })

  it('a page of a revert searches no more transactions than it can write, or has time for', async () => {
    const request = { all: true, to: String(await setAll('a', '')), dryRun: true }
    for (let group = 10; group < 24; group += 1)
      await bot.setMany(Array.from({ length: 500 }, (_, at) => [`k/${1000 + at}/${group}`, ''] as const))
    let readCount = 0
    const { keys } = await revertPage(request, { afterRead: (keyCount) => (readCount += keyCount) })
    expect(keys).toHaveLength(8)
    expect(readCount).toBeLessThan(1000 + 2 * 8 * 500)
    expect((await revertPage(request, { readTimesMs: [0, 20_000] })).keys).toHaveLength(2)
  })

  it('a revert that cannot check a range delete in time names the way on before its deadline', async () => {
    await store.setMany(
      Array.from({ length: 2100 }, (_, at) => [`k/${at}`, ''] as const),
      { atomic: false },
    )
    const { revision } = await bot.deleteRange({ prefix: 'k/' })
    const page = revertPage({ all: true, to: String(revision - 1) }, { readTimesMs: [0, 55_000] })
    await expect(page).rejects.toMatchObject({
      code: 'range-too-large',
      message: expect.stringContaining('allow a longer timeout'),
    })
    expect((await store.count()).count).toBe(0)
  })

  it("a revert of one token's changes keeps the writes of every other token (rule 38)", async () => {
    const to = await setAll('abcde', 'first')
    await setAll('be', 'before')
    await setAll('abcdf', 'bad', bot)
    await setAll('cd', 'after')
    await setAll('ad', 'worse', bot)
    await setAll('gh', 'bad', bot)
    await setAll('gh', 'edited')
    await setAll('gh', 'worse', bot)
    await bot.deleteRange({ prefix: 'g' })
    await setAll('h', 'last')
    const seen: KeyAction[] = []
    const options = { all: true, to, by: 'bot', independentKeys: true }
    expect(await store.revert({ ...options, onProgress: (keys) => seen.push(...keys) })).toMatchObject({
      created: 1,
      overwritten: 3,
      deleted: 1,
      skipped: { changed: 2 },
    })
    expect(await texts()).toEqual({
      a: 'first',
      b: 'before',
      c: 'after',
      d: 'after',
      e: 'before',
      g: 'edited',
      h: 'last',
    })
    expect(seen.filter((one) => one.keepsEarlierChanges).map(({ key }) => key)).toEqual(['d', 'g'])
    expect(await store.revert(options)).toMatchObject({ ...noChanges, unchanged: 5, skipped: { changed: 2 } })
  })

  it('a revert skips leased keys, locks and purged values', async () => {
    await using lease = await admin.lease('1h')
    await store.set('was-leased', '1', { lease })
    const to = await setAll('ab', 'secret')
    await bot.deleteMany(['was-leased', 'a'])
    await store.set('b', 'new')
    await Promise.all([store.purgeHistory('a'), store.purgeHistory('b')])
    await store.set('is-leased', '1', { lease })
    await using _lock = await store.lock('job', { ttl: '1h' })
    const before = await texts()
    expect(await store.revert({ all: true, to })).toMatchObject({
      created: 0,
      skipped: { leased: 3, purged: 2 },
    })
    expect(await texts()).toEqual(before)
  })

  it("a revert restores a key's earlier expiry after a touch has changed its TTL or attached the key to a lease", async () => {
    const to = await setAll('abc', 'good')
    const good = await contents()
    const lease = await clientOf(botToken).lease('1h')
    await bot.touch('a', { expires: 1 })
    await bot.touch('b', { lease })
    await bot.touch('c', { ttl: '1h' })
    await lease.revoke()
    const authors = await Array.fromAsync(store.history({ from: to }), ({ by }) => by ?? [])
    expect(authors.flat()).toEqual(['bot', 'bot', 'bot'])
    await eventually(async () =>
      expect((await store.revert({ all: true, to, by: 'bot' })).skipped).toEqual({}),
    )
    expect(await contents()).toEqual(good)
  })

  it('a revert restores an expired value only with includeExpired', async () => {
    const { revision: to } = await store.set('a', 'good', { ttl: '1s' })
    await eventually(async () =>
      expect((await store.revert({ key: 'a', to })).skipped).toEqual({ expired: 1 }),
    )
    await eventually(async () =>
      expect((await store.revert({ key: 'a', to, includeExpired: true })).created).toBe(1),
    )
    expect(await store.getEntry('a')).not.toHaveProperty('expires')
  })

  it('a revert deletes a key, instead of restoring it, if its value at the target revision had expired or belonged to a lease', async () => {
    await using lease = await admin.lease('1h')
    await store.set('leased', 'good', { lease })
    await store.set('clock', '', { ttl: '1h' })
    const { revision: to } = await store.set('short', 'good', { expires: new Date(1000) })
    await bot.setMany([
      ['leased', 'good'],
      ['short', 'wrong'],
    ])
    expect(await store.revert({ all: true, to, by: 'bot' })).toMatchObject({ deleted: 2, skipped: {} })
    expect(await texts()).toEqual({ clock: '' })
  })

  it('a revert restores a key that was attached to a lease later, but skips a key that was already leased at the target revision', async () => {
    await using lease = await admin.lease('1h')
    await store.set('b', 'good', { lease })
    const to = await setAll('a', 'good')
    for (const key of 'ab') await store.set(key, 'wrong', { lease })
    expect(await store.revert({ all: true, to })).toMatchObject({ overwritten: 1, skipped: { changed: 1 } })
    await lease.revoke()
    expect(await texts()).toEqual({ a: 'good' })
  })

  it("a dry run of a large revert predicts how many keys would be skipped for exceeding the store's quota", async () => {
    for (const [at] of manyEntries.entries())
      if (at % 100 === 0) await store.setMany(manyEntries.slice(at, at + 100))
    const { revision } = await bot.deleteRange({ prefix: 'k/' })
    await admin.updateStore(store.name, { maxKeys: manyEntries.length - 1 })
    const options = { all: true, to: revision - 1, dryRun: true }
    expect((await store.revert(options)).skipped).toEqual({ 'quota-exceeded': manyEntries.length })
    expect(await store.revert({ ...options, independentKeys: true })).toMatchObject({
      created: manyEntries.length - 1,
      skipped: { 'quota-exceeded': 1 },
    })
  })

  it('a revert deletes keys first to stay within a quota, and reports the keys that do not fit', async () => {
    const to = await setAll('abc', 'good')
    await bot.deleteRange({ all: true })
    await setAll('yz', 'bad', bot)
    await admin.updateStore(store.name, { maxKeys: 2 })
    expect(await store.revert({ all: true, to, independentKeys: true })).toMatchObject({
      created: 2,
      deleted: 2,
      skipped: { 'quota-exceeded': 1 },
    })
  })

  it('a revert that is retried after lost responses writes and counts each key once', async () => {
    for (const [at] of manyEntries.entries())
      if (at % 100 === 0) await store.setMany(manyEntries.slice(at, at + 100))
    const { revision: asOf } = await bot.deleteRange({ prefix: 'k/' })
    let requests = 0
    const lossy: Fetch = async (url, init) => {
      const response = await fetch(url, init)
      if (!String(url).includes('/revert') || ++requests % 2 === 0) return response
      await response.arrayBuffer()
      return new Response('', { status: 502 })
    }
    const result = await clientOf(token, { fetch: lossy })
      .store(store.name)
      .revert({ prefix: 'k/', to: asOf - 1, asOf })
    expect(result).toEqual({ ...noChanges, created: manyEntries.length, to: asOf - 1, asOf })
    expect(await store.count()).toMatchObject({
      count: manyEntries.length,
      revision: asOf + manyEntries.length,
    })
    expect(await audited('revert')).toMatchObject([{ token: 'admin' }])
    const path = `/v1/stores/${store.name}/revert?prefix=k/&to=${asOf}`
    const { cursor } = JSON.parse((await ask(nodes.next(), 'POST', `${path}&dryRun=true`, { token })).text)
    expect((await ask(nodes.next(), 'POST', `${path}&cursor=${cursor}`, { token })).json).toMatchObject({
      code: 'invalid-cursor',
    })
  })

  it("a revert needs write access to the keys, and one user's revert in a Mattermost app leaves other users' keys alone", async () => {
    const to = await setAll('ab', 'good')
    await setAll('ab', 'bad')
    const reader = await storeAs({ name: 'reader', stores: [{ store: store.name, access: 'read' }] })
    const narrow = await storeAs({ name: 'narrow', stores: [{ store: store.name, prefix: 'a' }] })
    const denied = { code: 'access-denied' }
    await expect(reader.revert({ all: true, to })).rejects.toMatchObject(denied)
    await expect(narrow.revert({ all: true, to, dryRun: true })).rejects.toMatchObject(denied)
    expect((await reader.revert({ all: true, to, dryRun: true })).overwritten).toBe(2)
    await narrow.revert({ prefix: 'a', to, independentKeys: true })
    expect(await texts()).toEqual({ a: 'good', b: 'bad' })

    const ann = await storeAs({ name: 'ann', app: 'todo', user: 'ann' }, 'self')
    const bob = await storeAs({ name: 'bob', app: 'todo', user: 'bob' }, 'self')
    await admin.updateApp('todo', { history: '1h' })
    const first = await setAll('a', 'good', ann)
    for (const user of [ann, bob]) await setAll('ab', 'later', user)
    await ann.revert({ all: true, to: first })
    expect([await texts(ann), await texts(bob)]).toEqual([{ a: 'good' }, { a: 'later', b: 'later' }])
  })

  it('a revert refuses invalid parameters, and changes nothing', async () => {
    const to = await setAll('a', 'good')
    await setAll('a', 'bad')
    for (const [options, field] of [
      [{ to: to + 100 }, 'to'],
      [{ to: expires }, 'to'],
      [{ to: '2026-01-31T12:00' }, 'to'],
      [{ asOf: to + 100 }, 'asOf'],
      [{ by: '' }, 'by'],
      [{ prefix: '' }, 'prefix'],
      [{ prefix: [] }, 'prefix'],
      [{ prefix: ['a', ''] }, 'prefix'],
      [{ prefix: Array.from({ length: 65 }, (_, at) => `${at}/`) }, 'prefix'],
      [{ all: true }, 'prefix'],
    ] as const)
      await expect(store.revert({ prefix: 'a', to, ...options })).rejects.toMatchObject({
        code: 'invalid-request',
        field,
      })
    await expect(store.revert({ all: true, to: '3650d' })).rejects.toMatchObject({ code: 'compacted' })
    await expect(admin.store('default').revert({ all: true, to })).rejects.toMatchObject({
      code: 'compacted',
    })
    const withBody = { token, body: '{"dryRun":true}', headers: { 'content-type': 'application/json' } }
    expect(
      (await ask(nodes.next(), 'POST', `/v1/stores/${store.name}/revert?all=true&to=${to}`, withBody)).status,
    ).toBe(400)
    expect(await texts()).toEqual({ a: 'bad' })
  })
})

/** Returns the opening bytes and the frames of a backup of the test's store. */
function framesOf(entries: readonly (readonly [string, string | Buffer, Partial<BackupRow>?])[]) {
  async function* rows(): AsyncGenerator<BackupRow[]> {
    const usual = {
      store: 0,
      revision: 1,
      createdRevision: 1,
      expires: undefined,
      contentType: 'text/plain; charset=utf-8',
    }
    for (const [key, value, more] of entries)
      yield [{ ...usual, key: Buffer.from(key), value: Buffer.from(value), ...more }]
  }
  const saved = [{ name: store.name, keys: entries.length, bytes: 0 }]
  return Array.fromAsync(
    encodeBackup(
      { cluster: 'c', clusterId: 'c', revision: 1, time: asWallTime(1), stores: saved, tokens: [] },
      rows(),
    ),
  )
}

describe('a partial restore', () => {
  it.each(['0.1.0-first', '0.1.0'])(
    'a partial restore reads a prefix of one store from a backup of release %s',
    async (release) => {
      const backup = new Blob([
        await readFile(new URL(`../../compatibility/fixtures/${release}.backup`, import.meta.url)),
      ])
      await admin.updateStore(store.name, { ttl: '1d' })
      await expect(store.restore(backup)).rejects.toThrow('it has default, carts')
      await store.restore(backup, { from: 'carts', prefix: 'eu/' })
      expect(await contents()).toEqual([
        { key: 'eu/grüße', value: 'AP8K', contentType: 'image/png' },
        { key: 'eu/until', value: btoa('b'), contentType: 'text/plain; charset=utf-8', expires },
      ])
    },
  )

  it("a dry run of a large partial restore predicts how many keys would be skipped for exceeding the store's quota", async () => {
    const backup = Buffer.concat(await framesOf(manyEntries))
    await admin.updateStore(store.name, { maxKeys: manyEntries.length - 1 })
    expect(await store.restore(backup, { dryRun: true })).toMatchObject({
      created: manyEntries.length - 1,
      skipped: { 'quota-exceeded': 1 },
    })
  })

  it('a partial restore writes only the keys that differ, and with ifAbsent only the missing keys', async () => {
    const backup = Buffer.concat(
      await framesOf([
        ['', 'old'],
        ['a', 'old'],
        ['b', 'new'],
        ['c', 'old', { expires: 1 }],
        ['\ufeff', '', { contentType: 'odd' }],
      ]),
    )
    await setAll('abz', 'new')
    const plan = await store.restore(backup, { dryRun: true })
    expect(plan).toMatchObject({
      ...noChanges,
      created: 2,
      overwritten: 1,
      unchanged: 1,
      skipped: { expired: 1 },
    })
    expect(await store.restore(backup, { ifAbsent: true })).toMatchObject({
      created: 2,
      skipped: { exists: 1 },
    })
    expect(await texts()).toEqual({ '': 'old', a: 'new', b: 'new', z: 'new', '\ufeff': '' })
    expect(await store.restore(backup, { includeExpired: true })).toEqual({
      ...noChanges,
      created: 1,
      overwritten: 1,
      unchanged: 3,
    })
  })

  it('a partial restore with the asOf of its dry run skips the keys that were written since', async () => {
    const backup = Buffer.concat(await framesOf([...'abcd'].map((key) => [key, 'old'] as const)))
    await setAll('ab', 'seen')
    const { revision } = await store.set('c', 'old')
    const { asOf } = await store.restore(backup, { dryRun: true })
    expect(asOf).toBe(revision)
    await setAll('bcd', 'later')
    expect(await store.restore(backup, { asOf })).toEqual({
      ...noChanges,
      overwritten: 1,
      skipped: { changed: 3 },
    })
    expect(await texts()).toEqual({ a: 'old', b: 'later', c: 'later', d: 'later' })
    await expect(store.restore(backup, { asOf: revision + 100 })).rejects.toMatchObject({ field: 'asOf' })
  })

  it('a partial restore overwrites nothing if the node of its dry run has named no revision', async () => {
    const backup = Buffer.concat(await framesOf([['a', 'old']]))
    await store.set('a', 'new')
    const fetch = async () => Response.json({ keys: [], unchanged: 0 })
    const { asOf } = await clientOf(token, { fetch }).store(store.name).restore(backup, { dryRun: true })
    expect(await store.restore(backup, { asOf })).toEqual({ ...noChanges, skipped: { changed: 1 } })
  })

  it("a partial restore splits its requests to fit the node's limits, and makes one audit entry", async () => {
    const backup = Buffer.concat(await framesOf([...manyEntries, ['large', large]]))
    expect((await store.restore(backup)).created).toBe(manyEntries.length + 1)
    expect(large.equals((await store.get('large')) ?? Buffer.of())).toBe(true)
    expect(await audited('partial-restore')).toMatchObject([{ token: 'admin' }])
    await admin.createStore({ name: 'tiny', maxValueBytes: 1 })
    const counts = await admin.store('tiny').restore(backup, { from: store.name })
    expect(counts).toEqual({
      ...noChanges,
      created: 10,
      skipped: { 'value-too-large': manyEntries.length + 1 - 10 },
    })
  })

  it('a partial restore changes nothing if any part of the backup is corrupt (rule 38)', async () => {
    const frames = await framesOf([
      ['a', '1'],
      ['b', large],
      ['c', '1'],
    ])
    const whole = Buffer.concat(frames)
    const pick = (...order: number[]) => Buffer.concat(order.flatMap((at) => frames[at] ?? []))
    const corrupted = [
      whole.subarray(0, -1),
      whole.with(-1000, 1),
      pick(),
      pick(0, 1, 2, 3, 4),
      pick(0, 1, 2, 3, 5),
      pick(0, 1, 2, 3, 3, 5),
      pick(0, 1, 2, 3, 4, 5, 5),
    ]
    for (const backup of corrupted)
      await expect(store.restore(backup, { prefix: 'a' })).rejects.toThrow('incomplete or corrupt')
    expect(await texts()).toEqual({})
  })

  it('a partial restore refuses the whole request if one key is outside the prefix', async () => {
    const body = JSON.stringify({
      keys: ['a', 'b'].map((key) => ({ key, value: '', contentType: 'text/plain' })),
    })
    const response = await ask(nodes.next(), 'POST', `/v1/stores/${store.name}/restore?prefix=a`, {
      token,
      body,
      headers: { 'content-type': 'application/json' },
    })
    expect([response.json, await texts()]).toEqual([
      expect.objectContaining({ code: 'invalid-request', index: 1 }),
      {},
    ])
  })
})
