// An adapter keeps or refuses its `ttl` and namespace, and clears a whole store only if it is told to.

import { createRequire } from 'node:module'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import { Keyv5Trivet, KeyvTrivet } from '../../src/adapters/keyv.ts'
import { SharedCache } from '../../src/adapters/next/shared-cache.ts'
import { RateLimiterTrivet } from '../../src/adapters/rate-limiter.ts'
import { fastifySessions } from '../../src/adapters/session.ts'
import { trivetDriver } from '../../src/adapters/unstorage.ts'
import { fakeStore } from '../support/fake-cluster.ts'
import { temporalDuration } from '../support/temporal.ts'

const require = createRequire(import.meta.url)
const { Keyv } = require('keyv')
const { Keyv: Keyv5 } = require('keyv5')
const { createStorage } = require('unstorage')

const { api, store } = await fakeStore()
const hourMs = 3_600_000
const invalidTtls = [Number.NaN, 'soon', '', () => hourMs, new Date()]

describe.each<[string, number, (ttl: never) => Promise<unknown>]>([
  ['sessions', hourMs, (ttl) => promisify(fastifySessions({ store, ttl }).set)('id', {})],
  ['unstorage', 3600, (ttl) => trivetDriver({ store, base: 'app', ttl }).setItem('k', '')],
  ['an item of unstorage', 3600, (ttl) => trivetDriver({ store, base: 'app' }).setItem('k', '', { ttl })],
  [
    'Keyv 5',
    hourMs,
    (ttl) => new Keyv5({ store: new Keyv5Trivet(store), throwOnErrors: true }).set('k', 1, ttl),
  ],
])('the ttl of %s', (_, hourInUnit, write) => {
  it.each([hourInUnit, String(hourInUnit), '1h', temporalDuration('PT1H')])('is kept as %s', async (ttl) => {
    await write(ttl as never)
    const [entry] = await Array.fromAsync(store.entries())
    expect((Number(entry?.expires) - Date.now()) / hourMs).toBeCloseTo(1, 1)
  })

  it('is refused if it is no duration', async () => {
    for (const ttl of invalidTtls)
      await expect(async () => write(ttl as never)).rejects.toMatchObject({ field: 'ttl' })
    expect(await api.keys()).toEqual([])
  })
})

it('the entries and revalidations of Next.js get their ttl as a number', () => {
  for (const ttl of [hourMs, String(hourMs), '1h'])
    expect(new SharedCache({ store, ttl }).entryTtlMs).toBe(hourMs)
  for (const ttl of invalidTtls)
    expect(() => new SharedCache({ store, ttl: ttl as never })).toThrow('ttl must be')
})

it('a session with an invalid date, and a block of NaN seconds, do not last for ever', async () => {
  const cookie = { expires: new Date(Number.NaN) }
  await expect(promisify(fastifySessions({ store }).set)('id', { cookie })).rejects.toThrow('it is NaN')
  const limiter = new RateLimiterTrivet({ storeClient: store, points: 1, duration: 1 })
  await expect(limiter.block('ann', Number.NaN)).rejects.toThrow('it is NaN')
  expect(await api.keys()).toEqual([])
})

it('Keyv clears a store without a namespace only if the adapter owns it', async () => {
  await store.set('config', '')
  const errors: unknown[] = []
  const keyv = new Keyv({ store: new KeyvTrivet(store) })
  keyv.on('error', (error: unknown) => errors.push(error))
  await keyv.clear()
  expect(errors).toMatchObject([{ message: expect.stringContaining('ownsStore') }])
  await expect(new Keyv5Trivet(store).clear()).rejects.toThrow('ownsStore')
  expect(await api.keys()).toEqual(['config'])
  await new Keyv({ store: new KeyvTrivet(store, { ownsStore: true }) }).clear()
  expect(await api.keys()).toEqual([])
})

it("Keyv 6 uses the adapter's namespace", async () => {
  const keyv = new Keyv({ store: new KeyvTrivet(store, { namespace: 'cache' }) })
  await store.set('config', '')
  await keyv.set('k', 1)
  expect(await api.keys()).toEqual(['config', 'cache:k'])
  await keyv.clear()
  expect(await api.keys()).toEqual(['config'])
})

it("Keyv 5 is refused if it would replace the adapter's namespace", async () => {
  const adapter = () => new Keyv5Trivet(store, { namespace: 'cache' })
  expect(() => new Keyv5({ store: adapter() })).toThrow('pass the namespace to Keyv')
  await new Keyv5({ store: adapter(), namespace: 'cache' }).set('k', 1)
  expect(await api.keys()).toEqual(['cache:k'])
})

it('unstorage needs a base, and clears the whole store only with an empty one', async () => {
  expect(() => trivetDriver({ store } as never)).toThrow('needs a base')
  await store.set('config', '')
  await createStorage({ driver: trivetDriver({ store, base: 'app' }) }).clear()
  expect(await api.keys()).toEqual(['config'])
  await createStorage({ driver: trivetDriver({ store, base: '' }) }).clear()
  expect(await api.keys()).toEqual([])
})
