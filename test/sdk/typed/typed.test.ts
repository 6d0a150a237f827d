// Typed stores with the schemas of three libraries that implement Standard Schema.

import { type } from 'arktype'
import * as v from 'valibot'
import { describe, expect, expectTypeOf, it } from 'vitest'
import { z } from 'zod'
import { check, op, SchemaError, type StandardSchema, type TypedStore } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { client, server, store } = await fakeStore()

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const item of items) found.push(item)
  return found
}

type Cart = { owner: string; items: number }

const schemas: Readonly<Record<string, StandardSchema<Cart>>> = {
  zod: z.object({ owner: z.string(), items: z.number() }),
  valibot: v.object({ owner: v.string(), items: v.number() }),
  arktype: type({ owner: 'string', items: 'number' }),
}

for (const [name, schema] of Object.entries(schemas)) {
  describe(`a store typed with ${name}`, () => {
    it('stores and returns valid values, as JSON under its prefix', async () => {
      const carts = store.typed(schema, { prefix: 'cart/' })
      await carts.set('c1', { owner: 'ann', items: 2 })
      expectTypeOf(await carts.get('c1')).toEqualTypeOf<Cart | undefined>()
      expect(await carts.get('c1')).toEqual({ owner: 'ann', items: 2 })
      expect(await store.getEntry('cart/c1')).toMatchObject({ contentType: 'application/json' })
      expect(await carts.get('c2')).toBeUndefined()
    })

    it('rejects an invalid value before anything is sent, and names the path', async () => {
      const carts = store.typed(schema)
      const wrong = { owner: 'ann', items: 'two' } as unknown as Cart
      server.seen.length = 0
      const refused = await carts.set('c1', wrong).catch((error: unknown) => error)
      expect(refused).toBeInstanceOf(SchemaError)
      expect(refused).toMatchObject({
        key: 'c1',
        message: expect.stringMatching(/"c1" does not match.*items/),
      })
      await expect(carts.setMany([['c1', wrong]])).rejects.toBeInstanceOf(SchemaError)
      expect(server.seen).toEqual([])
    })

    it('rejects an invalid value that another client has stored', async () => {
      const carts = store.typed(schema)
      await store.setJson('c1', { owner: 7 })
      await store.set('c2', 'no JSON')
      await expect(carts.get('c1')).rejects.toBeInstanceOf(SchemaError)
      await expect(carts.get('c2')).rejects.toThrow(/not JSON/)
      await expect(carts.getMany(['c2'])).rejects.toBeInstanceOf(SchemaError)
    })
  })
}

it('returns the output of a transforming schema', async () => {
  const visits = store.typed(z.object({ at: z.iso.datetime().transform((text) => new Date(text)) }))
  await visits.set('v', { at: '2030-01-01T00:00:00Z' })
  expect(await visits.get('v')).toEqual({ at: new Date('2030-01-01T00:00:00Z') })
  // @ts-expect-error what is set is the schema's input
  await expect(visits.set('v', { at: new Date() })).rejects.toBeInstanceOf(SchemaError)
})

it('awaits an asynchronous schema', async () => {
  const slow = store.typed(z.string().refine(async (text) => text !== 'taken'))
  await slow.set('k', 'free')
  await expect(slow.set('k', 'taken')).rejects.toBeInstanceOf(SchemaError)
})

it('a typed store sees only the keys under its prefix, and removes the prefix from them', async () => {
  const carts = store.typed(z.number(), { prefix: 'cart/' })
  await store.setJson('other', 1)
  await carts.setMany([
    ['a', 1],
    ['b', 2],
    ['c', 3],
  ])
  expect(await carts.getMany(['b', 'missing', 'a'])).toEqual([2, undefined, 1])
  expect(await all(carts.getKeys({ start: 'b' }))).toEqual(['b', 'c'])
  expect(await all(carts.entries({ end: 'b' }))).toMatchObject([{ key: 'a', value: 1 }])
  expect(await carts.exists('a')).toBe(true)
  expect(await carts.touch('a', { ttl: '7s' })).toMatchObject({ expires: expect.any(Date) })
  expect(await carts.delete('a')).toMatchObject({ deleted: true })
  expect(await store.exists('other')).toBe(true)
})

it('refuses to write a value, such as a Date, that would no longer match its schema after a JSON round trip', async () => {
  const orders = store.typed(z.object({ placed: z.date(), items: z.set(z.string()) }))
  const value = { placed: new Date(0), items: new Set(['pear']) }
  for (const write of [
    () => orders.set('k', value),
    () => orders.setMany([['k', value]]),
    () => orders.update('k', () => value),
    () => orders.register('k', value),
    () => client.transact((tx) => tx.set(orders, 'k', value)),
  ])
    await expect(write()).rejects.toThrow(/placed.*items.*stored as JSON/)
  expect(await store.exists('k')).toBe(false)
})

it('a typed store neither shows nor deletes the internal keys of locks under its prefix', async () => {
  const jobs = store.typed(z.number(), { prefix: 'jobs/' })
  await jobs.setMany(['7', '8', 'eu/9'].map((key) => [key, 1]))
  const sizes = () =>
    Promise.all([jobs.count(), jobs.count({ delimiter: '/' }), jobs.count({ prefix: '7/.' })])
  const unlocked = (await sizes()).map((count) => ({ ...count, revision: expect.any(Number) }))
  const events = jobs.watch()
  await using stack = new AsyncDisposableStack()
  for (const name of ['jobs', 'jobs/7', 'jobs/eu/9']) stack.use(await store.lock(name, { ttl: '5m' }))

  expect(await sizes()).toEqual(unlocked)
  expect(await all(jobs.getKeys({ limit: 2 }))).toEqual(['7', '8'])
  const errors: unknown[] = []
  await using mirror = await jobs.mirror({ onError: (error) => errors.push(error) })
  for (const entries of [(await jobs.list()).entries, await all(jobs.entries())])
    expect(entries.map(({ key }) => key)).toEqual(['7', '8', 'eu/9'])
  expect([[...mirror.keys()], [...mirror.values()], errors]).toEqual([['7', '8', 'eu/9'], [1, 1, 1], []])

  expect(await jobs.deleteMany(['8', 'none'])).toMatchObject({ existed: [true, false] })
  for await (const event of events) {
    if (event.type === 'progress') continue
    expect(event).toMatchObject({ type: 'delete', key: '8' })
    break
  }
  await expect(jobs.deleteRange({})).rejects.toMatchObject({ field: 'prefix' })
  expect(await jobs.deleteRange({ all: true, dryRun: true })).toMatchObject({ deleted: 2 })
  expect(await jobs.deleteRange({ all: true })).toMatchObject({ deleted: 2 })
  expect((await store.count()).count).toBe(3)
})

it('deleteRange on a typed store deletes more than 1,000 keys in one revision, and never a lock', async () => {
  const jobs = store.typed(z.number(), { prefix: 'jobs/' })
  const keys = Array.from({ length: 1001 }, (_, at) => [`jobs/${at}`, `jobs/${at}/.lock/a`]).flat()
  for (const part of [keys.slice(0, 1000), keys.slice(1000, 2000), keys.slice(2000)])
    await store.setMany(
      part.map((key) => [key, '1']),
      { ttl: '1h' },
    )
  const { revision } = await store.count()
  expect(await jobs.deleteRange({ prefix: '7/.lock/' })).toEqual({ revision, deleted: 0 })
  expect(await jobs.deleteRange({ all: true })).toEqual({
    revision: revision + 1,
    deleted: 1001,
    sparedLocks: 1001,
  })
})

it.each([true, false])(
  'deleteRange keeps its place between two writes of a key (atomic: %s)',
  async (atomic) => {
    const numbers = store.typed(z.number(), { prefix: 'n/' })
    await numbers.set('kept', 1)
    await Promise.all([
      numbers.set('gone', 1),
      numbers.deleteRange({ all: true }, { atomic }),
      numbers.set('kept', 2),
    ])
    expect(await all(numbers.entries())).toMatchObject([{ key: 'kept', value: 2 }])
  },
)

it('register() on a typed store writes a JSON value with a lease, and closing the registration deletes the key', async () => {
  const services = store.typed(z.object({ port: z.number() }), { prefix: 'services/' })
  const registration = await services.register('a', { port: 80 }, { ttl: '5m' })
  expect([registration.key, await services.getEntry('a')]).toMatchObject([
    'a',
    { value: { port: 80 }, leased: true, contentType: 'application/json' },
  ])
  await registration.close()
  expect(await services.exists('a')).toBe(false)
})

describe('an update whose function changes its argument and writes nothing', () => {
  it.each(Object.entries(schemas))(
    'a typed update() returns the stored value, not the mutated copy, if its function returns undefined: %s',
    async (_, schema) => {
      const carts: TypedStore<Cart> = store.typed(schema)
      await carts.set('c1', { owner: 'ann', items: 10 })
      const updated = await carts.update('c1', (cart) => {
        if (cart !== undefined) cart.items -= 30
        return undefined
      })
      expect(updated?.value).toEqual({ owner: 'ann', items: 10 })
    },
  )

  it('an untyped update() returns the stored entry, not the mutated copy, if its function returns undefined', async () => {
    const { revision } = await store.set('k', 'stored')
    const updated = await store.update('k', (entry) => {
      entry?.value.fill(0)
      Object.assign(entry ?? {}, { revision: 999, contentType: 'image/png' })
      return undefined
    })
    expect(updated).toMatchObject({ revision, contentType: 'text/plain; charset=utf-8' })
    expect(updated?.text()).toBe('stored')
  })
})

it("a transaction adds a typed store's key prefix to the keys of its conditions and operations", async () => {
  const counters = store.typed(z.number(), { prefix: 'counter/' })
  const { revision } = await counters.set('a', 1)
  const done = await client
    .transaction()
    .if(check.exists(counters, 'a'), check.revision(counters, 'a', revision), check.absent(counters, 'b'))
    .onSuccess(op.touch(counters, 'a', { ttl: '1h' }), op.exists(counters, 'a'), op.delete(counters, 'a'))
    .commit()
  expect(done).toMatchObject({ succeeded: true, results: [{}, { exists: true }, { deleted: true }] })
  // @ts-expect-error the schema cannot check the sum
  await expect(client.transact((tx) => tx.increment(counters, 'a'))).rejects.toThrow('use get and set')
})

it('a typed store reads a counter as a number, and setJson() stores the bigint that increment() returns', async () => {
  const visits = await store.increment('visits', 3)
  expect(await store.typed(z.number()).getMany(['visits', 'none'])).toEqual([3, undefined])
  await store.setJson('report', { visits, most: 2n ** 53n - 1n })
  expect(await store.getText('report')).toBe('{"visits":3,"most":9007199254740991}')
  await expect(store.setJson('report', [2n ** 53n])).rejects.toThrow('store it as a string')
})

describe('a key that is not a string', () => {
  const counts = store.typed(z.number(), { prefix: 'count/' })

  it.each([undefined, null, Number.NaN, false, {}, Promise.resolve('7')])(
    'is refused if it is no id: %s',
    async (id) => {
      const key = id as never
      for (const call of [
        () => counts.set(key, 1),
        () => counts.setMany([[key, 1]]),
        () => counts.get(key),
        () => counts.getMany([key]),
        () => counts.exists(key),
        () => counts.touch(key, { ttl: '1h' }),
        () => counts.delete(key),
        async () => counts.watch({ key: [key] }),
      ])
        await expect(call(), String(call)).rejects.toMatchObject({ code: 'invalid-key' })
    },
  )

  it.each([7, 7n, { toString: () => '7' }])('is converted if it is an id: %s', async (id) => {
    await counts.set(id as never, 1)
    expect(await store.getJson('count/7')).toBe(1)
  })
})
