// How a revert treats keys that were written together (rule 38), in virtual time.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Client, KeyAction, RevertOptions, Store } from '../../../src/sdk/index.ts'
import { VerdictCache } from '../../../src/service/undo/group-verdicts.ts'
import { simulate } from '../../../src/testing/index.ts'

type Scene = {
  readonly admin: Client
  /** The store as the admin, who reverts, and as the token whose writes are wrong. */
  readonly store: Store
  readonly bot: Store
  readonly botClient: Client
  readonly clientOf: (secret: string) => Client
}

function play(scene: (scene: Scene) => Promise<void>): () => Promise<void> {
  const stores = [{ name: 'kept', history: '1h' }, { name: 'plain' }]
  return async () => {
    await simulate({ nodes: 1, stores }, async (cluster) => {
      const admin = cluster.client('admin')
      const clientOf = (token: string) => cluster.client('app', { token })
      const botClient = clientOf((await admin.mintToken({ name: 'bot', stores: ['kept', 'plain'] })).secret)
      await scene({ admin, store: admin.store('kept'), bot: botClient.store('kept'), botClient, clientOf })
    })
  }
}

async function write(store: Store, keys: Iterable<string>, value: string | Buffer): Promise<number> {
  const entries = [...keys].map((key) => [key, value] as const)
  return (await store.setMany(entries, { atomic: entries.length <= 1000 })).revision
}

async function texts(store: Store): Promise<Record<string, string>> {
  const entries = Array.fromAsync(store.entries(), ({ key, value }) => [key, Buffer.from(value).toString()])
  return Object.fromEntries(await entries)
}

/** Reverts, and returns the result with the report of each key. */
async function revert(store: Store, options: RevertOptions) {
  const keys: KeyAction[] = []
  const onProgress: RevertOptions['onProgress'] = (page, counts) => {
    keys.push(...page)
    return options.onProgress?.(page, counts)
  }
  return { ...(await store.revert({ ...options, onProgress })), keys }
}

const numbered = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, at) => `${prefix}${String(at).padStart(6, '0')}`)

const held = (key: string, tie: string, tiedTo?: string) => ({
  key,
  action: 'skip',
  reason: 'changed',
  tie,
  tiedTo,
})

it(
  'keeps the index key of a booking that a customer has changed, unless the keys are independent',
  play(async ({ store, bot }) => {
    const to = await write(store, ['start'], '')
    await write(bot, ['by-id/first', 'by-seat/12'], 'booked')
    await write(store, ['by-id/first'], 'paid')
    for (const dryRun of [true, false])
      expect(await revert(store, { all: true, to, by: 'bot', dryRun })).toMatchObject({
        skipped: { changed: 1, tied: 1 },
        keys: [{ key: 'by-id/first', reason: 'changed' }, held('by-seat/12', 'tied', 'by-id/first')],
      })
    expect(await store.exists('by-seat/12')).toBe(true)
    expect((await store.revert({ all: true, to, by: 'bot', independentKeys: true })).deleted).toBe(1)
  }),
)

it(
  'skips a whole chain of transactions, and reverts the others in one revision each',
  play(async ({ store, bot }) => {
    const to = await write(store, 'abcdxyz', 'good')
    for (const keys of ['ab', 'cd', 'bc', 'xy', 'yz']) await write(bot, keys, 'bad')
    const last = await write(store, 'd', 'later')
    const { keys } = await revert(store, { all: true, to, by: 'bot' })
    expect(keys.slice(0, 3)).toEqual([...'abc'].map((key) => held(key, 'tied', 'd')))
    expect(Object.values(await texts(store)).join()).toBe('bad,bad,bad,later,good,good,good')
    expect((await store.count()).revision).toBe(last + 1)
  }),
)

it.each<[string, (scene: Scene) => Promise<unknown>]>([
  ['was purged', ({ store }) => store.purgeHistory('a')],
  ['has its earlier value by a later transaction', ({ store }) => write(store, 'az', 'good')],
  ['returns only to a later write', ({ store, bot }) => store.set('a', 'edited').then(() => bot.delete('a'))],
])('skips the partner of a key that %s', (_, spoil) =>
  play(async (scene) => {
    const to = await write(scene.store, 'ab', 'good')
    await write(scene.bot, 'ab', 'bad')
    await spoil(scene)
    for (const dryRun of [true, false]) {
      const { keys } = await revert(scene.store, { all: true, to, by: 'bot', dryRun })
      expect([keys.at(-1), await scene.store.getText('b')]).toEqual([held('b', 'tied', 'a'), 'bad'])
    }
  })(),
)

it(
  'reverts the rest of a transaction after one of its keys was put back by hand',
  play(async ({ store, bot }) => {
    const to = await write(store, 'ab', 'good')
    await write(bot, 'ab', 'bad')
    await store.set('a', 'good')
    expect(await store.revert({ all: true, to, by: 'bot' })).toMatchObject({ overwritten: 1, unchanged: 1 })
  }),
)

it(
  'is held back by a new leased key, but not by a deleted key that was leased or has expired since',
  play(async ({ admin, store, bot, botClient }) => {
    await store.set('gone/leased', '', { lease: await admin.lease('1h') })
    await store.set('gone/short', '', { ttl: '1s' })
    const to = await write(store, ['gone/plain'], 'good')
    await bot.deleteRange({ prefix: 'gone/' })
    const lease = await botClient.lease('1h')
    await botClient.transact((tx) => {
      tx.set('kept', 'new/leased', '', { lease })
      tx.set('kept', 'new/plain', '')
    })
    await delay(3000)
    expect(await store.revert({ all: true, to })).toMatchObject({
      created: 1,
      deleted: 0,
      skipped: { expired: 1, leased: 2, tied: 1 },
    })
  }),
)

it(
  'skips a transaction that reaches beyond its prefixes, and names the other key only to a token that may read it',
  play(async ({ admin, store, bot, clientOf }) => {
    const to = await write(store, ['a/1', 'b/1'], 'good')
    await write(bot, ['a/1', 'b/1'], 'bad')
    const { secret } = await admin.mintToken({ name: 'narrow', stores: [{ store: 'kept', prefix: 'a/' }] })
    const narrow = clientOf(secret).store('kept')
    expect((await revert(narrow, { prefix: 'a/', to })).keys).toEqual([held('a/1', 'outside')])
    await expect(narrow.revert({ prefix: ['a/', 'b/'], to })).rejects.toMatchObject({ code: 'access-denied' })
    expect((await revert(store, { key: 'a/1', to })).keys).toEqual([held('a/1', 'outside', 'b/1')])
    expect((await store.revert({ prefix: ['b/', 'a/', 'a/1'], to })).overwritten).toBe(2)
    expect(await texts(store)).toEqual({ 'a/1': 'good', 'b/1': 'good' })
    expect((await admin.audit({ action: 'revert' })).entries).toHaveLength(2)
  }),
)

it.each(['plain kept', 'kept plain', 'kept plain kept'])(
  'skips a transaction that has also written a store without history: %s',
  (order) =>
    play(async ({ store, botClient }) => {
      const stores = order.split(' ')
      const to = await write(store, ['start'], '')
      await botClient.transact((tx) => {
        for (const [at, name] of stores.entries()) tx.set(name, `${at}`, 'bad')
      })
      expect(await store.revert({ all: true, to })).toMatchObject({
        deleted: 0,
        skipped: { outside: stores.length - 1 },
      })
    })(),
)

it(
  'skips a whole transaction that does not fit into the quota, as its dry run predicts',
  play(async ({ admin, store, bot }) => {
    const to = await write(store, 'abcd', 'good')
    await bot.deleteMany(['a', 'c'])
    await bot.deleteMany(['b', 'd'])
    await admin.updateStore('kept', { maxKeys: 3 })
    for (const dryRun of [true, false])
      expect(await store.revert({ prefix: [...'abcd'], to, dryRun })).toMatchObject({
        created: 2,
        skipped: { 'quota-exceeded': 2 },
      })
    expect(await texts(store)).toEqual({ a: 'good', c: 'good' })
  }),
)

it(
  'leaves whole transactions after each page, although their keys are pages apart and fill several pages',
  play(async ({ store, bot }) => {
    const keys = numbered('k/', 6000)
    const to = await write(store, ['start'], '')
    for (let group = 0; group < 6; group += 1)
      await write(
        bot,
        keys.filter((_, at) => at % 6 === group),
        'bad',
      )
    await write(store, keys.slice(-1), 'later')
    const counts: number[] = []
    const onProgress = async () => counts.push((await store.count({ prefix: 'k/' })).count)
    const result = await revert(store, { all: true, to, by: 'bot', onProgress })
    expect(result).toMatchObject({ deleted: 5000, unchanged: 0, skipped: { changed: 1, tied: 999 } })
    expect(result.keys.map(({ key }) => key)).toEqual(keys)
    expect([...new Set(counts)]).toEqual([2000, 1000])
  }),
)

it(
  'follows transactions to keys that lie far apart, whether these were created, overwritten or deleted',
  play(async ({ store, bot }) => {
    const keys = numbered('z/', 2400)
    const to = await write(store, keys, 'good')
    const before = await texts(store)
    const scattered = keys.filter((_, at) => at % 8 === 0)
    await write(bot, ['a/1', 'z/001001+', ...scattered], 'bad')
    await bot.deleteMany(['a/1', ...scattered.slice(100, 200)])
    await bot.deleteRange({ prefix: 'z/00239' })
    for (let count = 0; count < 10; count += 1) await write(bot, ['a/2', 'z/002000'], `${count}`)
    // The first page has only the keys under `a/`.
    const onProgress = async () => expect(await texts(store)).toEqual(before)
    await store.revert({ prefix: ['a/', 'z/'], to, onProgress })
  }),
)

it.each([
  { count: 1000, bytes: 1, inSteps: undefined },
  { count: 1001, bytes: 1, inSteps: true },
  { count: 7, bytes: 1024 * 1024, inSteps: undefined },
  { count: 8, bytes: 1024 * 1024, inSteps: true },
])('reverts a delete of $count values of $bytes bytes with inSteps: $inSteps', ({ count, bytes, inSteps }) =>
  play(async ({ store, bot }) => {
    const entries = numbered('k/', count).map((key) => [key, Buffer.alloc(bytes)] as const)
    await store.setMany(entries, { atomic: false })
    const { revision } = await bot.deleteRange({ prefix: 'k/' })
    for (const dryRun of [true, false]) {
      const { keys } = await revert(store, { all: true, to: revision - 1, dryRun })
      expect(keys.map((key) => [key.action, key.inSteps])).toEqual(entries.map(() => ['create', inSteps]))
    }
    expect(await store.count()).toMatchObject({ count, revision: revision + (inSteps ? count : 1) })
  })(),
)

it(
  'writes no key of a large range delete if its last key has changed, before or after the plan',
  play(async ({ store, bot }) => {
    const keys = numbered('k/', 2500)
    const to = await write(store, keys, 'good')
    const { revision: asOf } = await bot.deleteRange({ prefix: 'k/' })
    await write(store, keys.slice(-1), 'mine')
    for (const options of [{ asOf }, { by: 'bot' }])
      expect(await store.revert({ all: true, to, ...options })).toMatchObject({
        created: 0,
        skipped: { changed: 1, tied: 2499 },
      })
  }),
)

it(
  'writes no key of a large group that exceeds the quota, or whose last key was purged',
  play(async ({ admin, store, bot }) => {
    for (const key of 'abcdefgh') await store.set(key, Buffer.alloc(1024 * 1024))
    const to = (await bot.deleteMany([...'abcdefgh'])).revision - 1
    await admin.updateStore('kept', { maxKeys: 7 })
    expect(await store.revert({ all: true, to })).toMatchObject({ skipped: { 'quota-exceeded': 8 } })
    await admin.updateStore('kept', { maxKeys: 8 })
    await store.purgeHistory('h')
    expect(await store.revert({ all: true, to })).toMatchObject({ skipped: { purged: 1, tied: 7 } })
  }),
)

it(
  'reverts a range delete that has spared a lock, and has met an expired key',
  play(async ({ store, bot }) => {
    await write(store, ['k/1', 'k/2'], 'good')
    await using _lock = await store.lock('k/1')
    await store.set('k/short', '', { ttl: '10ms' })
    await delay(20)
    const { revision } = await bot.deleteRange({ prefix: 'k/' })
    expect((await store.revert({ prefix: 'k/', to: revision - 1, by: 'bot' })).created).toBe(2)
  }),
)

it(
  'finishes a large group after an interruption, and names the key that has changed between its steps',
  play(async ({ store, bot }) => {
    const keys = numbered('k/', 2500)
    const to = await write(store, keys, 'good')
    const { revision: asOf } = await bot.deleteRange({ prefix: 'k/' })
    const onProgress = () => Promise.reject(new Error('hung up'))
    await expect(store.revert({ all: true, to, asOf, onProgress })).rejects.toThrow('hung up')
    await write(bot, keys.slice(-1), 'later')
    const result = await revert(store, { all: true, to, asOf })
    expect(result).toMatchObject({ created: 2499, skipped: { split: 1 } })
    expect(result.keys.at(-1)).toMatchObject({ reason: 'changed', tie: 'split' })
  }),
)

it('forgets the oldest verdicts of reverts that were never finished', () => {
  const cache = new VerdictCache()
  const verdictsOf = (count: number) =>
    new Map(Array.from({ length: count }, (_, revision) => [revision, { type: 'inSteps' }] as const))
  for (let run = 0; run <= 64; run += 1) cache.keep(`${run}`, verdictsOf(1))
  expect([cache.take('0').size, cache.take('1').size]).toEqual([0, 1])
  for (const run of ['older', 'newer']) cache.keep(run, verdictsOf(200_000))
  expect([cache.take('older').size, cache.take('newer').size]).toEqual([50_000, 200_000])
})
