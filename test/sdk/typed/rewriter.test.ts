// A typed `update`, and a typed read and write in `transact`, store only what the function has changed.

import { type } from 'arktype'
import * as v from 'valibot'
import { describe, expect, it, onTestFinished } from 'vitest'
import { z } from 'zod'
import { SchemaError, type StandardSchema } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { client, store } = await fakeStore()

type Rewrite = <Input, Output>(
  schema: StandardSchema<Input, Output>,
  change: (value: Output) => NoInfer<Input>,
) => Promise<unknown>

function present<Value>(value: Value | undefined): Value {
  if (value === undefined) throw new Error('The key is missing')
  return value
}

const ways: Readonly<Record<string, Rewrite>> = {
  update: (schema, change) => store.typed(schema).update('k', (value) => change(present(value))),
  transact: (schema, change) =>
    client.transact(async (tx) => {
      const typed = store.typed(schema)
      tx.set(typed, 'k', change(present(await tx.get(typed, 'k'))))
    }),
}

const cents = z.number().transform((euros) => euros * 100)
const length = z.string().transform((text) => text.length)
const Item = z.object({ sku: z.string(), count: z.number() })
const Cart = z.object({ items: z.array(Item) })
const [apple, pear, plum] = ['apple', 'pear', 'plum'].map((sku) => ({ sku, count: 1, note: `of ${sku}` }))

describe.each(Object.entries(ways))('updating a JSON value that has a schema (method: %s)', (_, rewrite) => {
  async function rewritten<Input, Output>(
    stored: unknown,
    schema: StandardSchema<Input, Output>,
    change: (value: Output) => NoInfer<Input>,
  ): Promise<unknown> {
    await store.setJson('k', stored)
    await rewrite(schema, change)
    return store.getJson('k')
  }

  it('preserves stored fields that the schema does not declare, at any depth, with Zod, Valibot and ArkType', async () => {
    const schemas: StandardSchema<{ n: number; home: { city: string } }>[] = [
      z.object({ n: z.number(), home: z.object({ city: z.string() }) }),
      v.object({ n: v.number(), home: v.object({ city: v.string() }) }),
      type({ '+': 'delete', n: 'number', home: { '+': 'delete', city: 'string' } }),
    ]
    const stored = { n: 0, plan: 'paid', home: { city: 'Ulm', zip: 89073 } }
    const changed = { n: 1, plan: 'paid', home: { city: 'Bonn', zip: 89073 } }
    for (const schema of schemas) {
      const spread = await rewritten(stored, schema, (user) => ({
        ...user,
        n: 1,
        home: { ...user.home, city: 'Bonn' },
      }))
      expect(spread).toEqual(changed)
      const inPlace = await rewritten(stored, schema, (user) => {
        user.home.city = 'Bonn'
        return Object.assign(user, { n: 1 })
      })
      expect(inPlace).toEqual(changed)
    }
  })

  it('a newly built object replaces the undeclared fields, even if it equals the old object', async () => {
    const User = z.object({ home: z.object({ city: z.string() }) })
    const stored = { plan: 'paid', home: { city: 'Ulm', zip: 89073 } }
    for (const city of ['Ulm', 'Bonn'])
      expect(await rewritten(stored, User, (user) => ({ ...user, home: { city } }))).toEqual({
        plan: 'paid',
        home: { city },
      })
    expect(await rewritten(stored, User, ({ home }) => ({ home }))).toEqual({ home: stored.home })
  })

  it('undeclared fields move with their object, and a spread of two objects keeps those of both', async () => {
    const Place = z.object({ city: z.string() })
    const Trip = z.object({ from: Place, to: Place })
    const stored = { from: { city: 'Ulm', gate: 1, a: 1 }, to: { city: 'Ulm', gate: 2 } }
    expect(await rewritten(stored, Trip, ({ from, to }) => ({ from: { ...to }, to: from }))).toEqual({
      from: stored.to,
      to: stored.from,
    })
    expect(await rewritten(stored, Trip, ({ from, to }) => ({ from, to: { ...from, ...to } }))).toEqual({
      from: stored.from,
      to: { city: 'Ulm', gate: 2, a: 1 },
    })
  })

  it("does not store the caller's undeclared field, also where the stored value has one of that name", async () => {
    const body = JSON.parse('{"name":"b","role":"admin","isPaid":true}')
    const stored = await rewritten({ name: 'a', role: 'user' }, z.object({ name: z.string() }), (user) => ({
      ...user,
      ...body,
    }))
    expect(stored).toEqual({ name: 'b', role: 'user' })
  })

  it('keeps the stored form of a converted field that the update leaves unchanged', async () => {
    const schema = z.object({ one: length, old: z.array(length), fee: length.prefault('ab'), n: z.number() })
    const stored = { one: 'a', old: ['a', 'abc'], n: 0 }
    expect(await rewritten(stored, schema, (item) => Object({ ...item, n: 1 }))).toEqual({ ...stored, n: 1 })
    expect(
      await rewritten(stored, schema, (item) => Object({ ...item, one: 'xy', old: ['z', ...item.old] })),
    ).toEqual({ one: 'xy', old: ['z', 'a', 'abc'], n: 0 })
  })

  it.each<[string, StandardSchema<unknown, object>, object]>([
    ['a field', z.object({ price: cents }), { price: 2 }],
    [
      'a field, with Valibot',
      v.object({
        price: v.pipe(
          v.number(),
          v.transform((n) => n * 100),
        ),
      }),
      { price: 2 },
    ],
    ['a field, with ArkType', type({ price: type('number').pipe((n) => n * 100) }), { price: 2 }],
    [
      'a field next to one of another type',
      z.object({ price: cents, size: length }),
      { price: 2, size: 'a' },
    ],
    ['a field with a limit', z.object({ price: z.number().max(10).pipe(cents) }), { price: 2 }],
    ['a coerced field', z.object({ price: z.coerce.number().pipe(cents) }), { price: '2' }],
    ['a default', z.object({ price: cents.prefault(2) }), {}],
    ['array items', z.object({ price: z.array(cents) }), { price: [0, 2] }],
    [
      'the order of an array',
      z.object({ price: z.array(z.number()).transform((all) => all.toReversed()) }),
      { price: [1, 2] },
    ],
  ])('refuses a schema that converts its own result again: %s', async (_what, schema, stored) => {
    const reprice = (item: object) => ({ ...item, price: Array.isArray(Object(item).price) ? [1, 3] : 3 })
    await expect(rewritten(stored, schema, reprice)).rejects.toThrow(
      /converts price.* of "k" and would convert its own result again/,
    )
    expect(await store.getJson('k')).toEqual(stored)
  })

  it('accepts an update that leaves a converted field alone, in any order of the fields', async () => {
    const body = z.string().transform((text) => text.replaceAll('&', '&amp;'))
    const schema = z.object({ body, isPinned: z.boolean().optional(), likes: z.number() })
    const stored = { body: 'Q&A', likes: 0 }
    for (const change of [{ likes: 1 }, { isPinned: true }])
      expect(await rewritten(stored, schema, (post) => ({ ...post, ...change }))).toEqual({
        ...stored,
        ...change,
      })
  })

  it('accepts a schema whose conversions end after one step, or depend on the clock', async () => {
    let now = 0
    const schema = z.object({
      mail: z.string().trim().toLowerCase(),
      at: z.coerce.date(),
      share: z.number().transform(Math.round),
      state: z.enum(['a', 'b']).transform((state) => state.toUpperCase()),
      readAt: z.number().transform(() => ++now),
      n: z.number(),
    })
    const stored = { mail: ' A@b', at: '2030-01-01', share: 1.5, state: 'a', readAt: 0, n: 0 }
    expect(await rewritten(stored, schema, (item) => Object({ ...item, n: 1 }))).toEqual({ ...stored, n: 1 })
  })

  it.each([{ version: 1 }, {}])('does not migrate a changed field of the old value %j twice', async (old) => {
    const migrate = (value: { version?: number; price: number; fees: number[] }) =>
      value.version === 2
        ? value
        : { version: 2, price: value.price * 100, fees: value.fees.map((fee) => fee * 100) }
    const schema = z.preprocess(
      migrate,
      z.object({ version: z.literal(2), price: z.number(), fees: z.array(z.number()) }),
    )
    const stored = await rewritten({ ...old, price: 2, fees: [1], more: 1 }, schema, (item) => ({
      ...item,
      price: item.price + 50,
    }))
    expect(stored).toEqual({ version: 2, price: 250, fees: [100], more: 1 })
  })

  // The test also checks that a field that the update deletes is removed.
  it('stores a default value that the schema generates randomly, such as an id, but not a constant default', async () => {
    const schema = z.object({
      nick: z.string().optional(),
      role: z.string().default('user'),
      id: z.string().default(() => crypto.randomUUID()),
    })
    let id = ''
    const stored = await rewritten({ nick: 'A', more: 1 }, schema, ({ nick: _nick, ...user }) => {
      ;({ id } = user)
      return user
    })
    expect(stored).toEqual({ more: 1, id })
  })

  it.each<[string, (items: z.output<typeof Item>[]) => z.input<typeof Item>[], unknown[]]>([
    ['removed', (items) => items.slice(1), [pear, plum]],
    ['reversed', (items) => items.toReversed(), [plum, pear, apple]],
    ['replaced', (items) => items.with(0, { sku: 'fig', count: 5 }), [{ sku: 'fig', count: 5 }, pear, plum]],
    [
      'inserted',
      (items) => [{ sku: 'fig', count: 1 }, ...items],
      [{ sku: 'fig', count: 1 }, apple, pear, plum],
    ],
    [
      'copied, changed and moved',
      (items) => items.map((item) => ({ ...item, count: 2 })).reverse(),
      [plum, pear, apple].map((item) => ({ ...item, count: 2 })),
    ],
    [
      'copied and changed beyond recognition',
      (items) => items.slice(2).map((item) => ({ ...item, sku: 'fig', count: 9 })),
      [{ ...plum, sku: 'fig', count: 9 }],
    ],
    [
      'changed beyond recognition in place',
      (items) => items.slice(2).map((item) => Object.assign(item, { sku: 'fig', count: 9 })),
      [{ ...plum, sku: 'fig', count: 9 }],
    ],
  ])(
    'an array item keeps its undeclared fields when the update edits the array: items are %s',
    async (_how, change, items) => {
      const stored = await rewritten({ items: [apple, pear, plum] }, Cart, (cart) => ({
        items: change(cart.items),
      }))
      expect(stored).toEqual({ items })
    },
  )

  it('a new or cloned item has no undeclared fields, however much it resembles a removed one', async () => {
    const fig = { sku: 'fig', count: 1 }
    expect(await rewritten([apple, pear], z.array(Item), (items) => [...items, fig].slice(-2))).toEqual([
      pear,
      fig,
    ])
    expect(await rewritten([apple], z.array(Item), (items) => structuredClone(items))).toEqual([
      { sku: 'apple', count: 1 },
    ])
  })

  it('an item keeps its own undeclared fields if the schema sorts or filters the array', async () => {
    const Sorted = z
      .array(Item.extend({ unit: z.string().default('kg') }))
      .transform((items) =>
        items.filter(({ count }) => count > 0).toSorted((one, other) => one.sku.localeCompare(other.sku)),
      )
    const stored = await rewritten([plum, { sku: 'fig', count: 0 }, apple, pear], Sorted, (items) =>
      items.slice(1).map((item) => ({ ...item, count: 2 })),
    )
    expect(stored).toEqual([pear, plum].map((item) => ({ ...item, count: 2 })))
  })

  it('a copy of a frozen item keeps its undeclared fields', async () => {
    const Frozen = z.object({ items: z.array(Item.readonly()).readonly() }).readonly()
    const stored = await rewritten({ items: [apple] }, Frozen, ({ items }) => ({
      items: items.map((item) => ({ ...item, count: 2 })),
    }))
    expect(stored).toEqual({ items: [{ ...apple, count: 2 }] })
  })

  it('items whose schema renames a field can be rebuilt', async () => {
    const Renamed = z.array(Item.transform(({ sku, count }) => ({ name: sku, count })))
    const stored = await rewritten([{ sku: 'fig', count: 1 }], Renamed, (items) =>
      items.map(({ count }) => ({ sku: 'kiwi', count })),
    )
    expect(stored).toEqual([{ sku: 'kiwi', count: 1 }])
  })

  it('refuses a new Set that the schema lets pass, and keeps one that the schema has made', async () => {
    const Tagged = z.object({
      tags: z.array(z.string()).transform((tags) => new Set(tags)),
      more: z.unknown(),
    })
    const withMore = (more: unknown) =>
      rewritten({ tags: ['a'], more: 1 }, Tagged, (old) => Object({ ...old, more }))
    expect(await withMore({})).toEqual({ tags: ['a'], more: {} })
    await expect(withMore([new Set([1])])).rejects.toThrow('has a Set')
  })

  it('removes the intended array item even if the schema sorts the array when it is read', async () => {
    const sorted = z.array(z.string()).transform((tags) => tags.toSorted())
    expect(await rewritten(['b', 'a'], sorted, (tags) => tags.filter((tag) => tag !== 'a'))).toEqual(['b'])
    const lowered = z.array(z.string().toLowerCase()).transform((tags) => tags.toSorted())
    expect(await rewritten(['B', 'A'], lowered, (tags) => tags.filter((tag) => tag !== 'a'))).toEqual(['b'])
  })

  it("stores a change to a field even if the schema's transform gives that field another name", async () => {
    const Old = z.object({ name: z.string() }).transform(({ name }) => ({ title: name }))
    const either = z.union([Old, z.object({ title: z.string() })])
    expect(await rewritten({ name: 'a', more: 1 }, either, (old) => ({ ...old, title: 'b' }))).toEqual({
      title: 'b',
      more: 1,
    })
    const renamed = z.object({ nick: z.string().optional() }).transform(({ nick }) => ({ alias: nick }))
    expect(
      await rewritten({ nick: 'a', more: 1 }, renamed, ({ alias: _alias, ...others }) => others),
    ).toEqual({ more: 1 })
  })

  it('an update preserves large numbers and large fields that the schema does not know', async () => {
    const text = (n: number) => `{"n":${n},"id":9007199254740993,"blob":"${'x'.repeat(1 << 20)}"}`
    await store.set('k', text(0))
    await rewrite(z.object({ n: z.number() }), (old) => ({ ...old, n: old.n + 1 }))
    expect((await store.getText('k')) === text(1)).toBe(true)
  })

  it('refuses to round a long number in an engine without JSON.rawJSON', async () => {
    const { rawJSON } = Object(JSON)
    Object(JSON).rawJSON = undefined
    onTestFinished(() => void Object.assign(JSON, { rawJSON }))
    const Counter = z.object({ n: z.number(), id: z.number().optional() })
    const count = () => rewrite(Counter, (old) => ({ ...old, n: old.n + 1 }))
    for (const field of ['"id":9007199254740993', '"more":9007199254740993', '"more":[1e400]']) {
      await store.set('k', `{"n":0,${field}}`)
      await expect(count()).rejects.toThrow('would round the stored number')
      expect(await store.getText('k')).toBe(`{"n":0,${field}}`)
    }
    const exact = String.raw`"id":0.30000000000000004,"more":"\"9007199254740993"`
    await store.set('k', `{"n":0,${exact}}`)
    await count()
    expect(await store.getText('k')).toBe(`{"n":1,${exact}}`)
  })

  it('rejects a result that fails the schema, and writes nothing', async () => {
    const refused = rewritten({ n: 1, more: 1 }, z.object({ n: z.number().positive() }), () => ({ n: -1 }))
    await expect(refused).rejects.toThrow(SchemaError)
    expect(await store.getJson('k')).toEqual({ n: 1, more: 1 })
  })
})

it('a schema that converts its own result again is refused when an update creates the key, but not in a set', async () => {
  const prices = store.typed(cents)
  await expect(prices.update('k', (price = 0) => price + 50)).rejects.toThrow('converts the value of "k"')
  const adding = client.transact(async (tx) => tx.set(prices, 'k', ((await tx.get(prices, 'k')) ?? 0) + 50))
  await expect(adding).rejects.toThrow('converts the value of "k"')
  await prices.set('a', 2)
  await client.transact((tx) => tx.set(prices, 'b', 2))
  expect(await prices.getMany(['k', 'a', 'b'])).toEqual([undefined, 200, 200])
})

it('the values that update and transact hand out are plain data afterwards', async () => {
  const carts = store.typed(Cart)
  await store.setJson('k', { items: [apple] })
  const seen: object[] = []
  const { value } = await carts.update('k', (cart) => {
    seen.push(...present(cart).items)
    return present(cart)
  })
  const copies = await client.transact(async (tx) => {
    const { items } = present(await tx.get(carts, 'k'))
    seen.push(...items)
    return items.map((item) => ({ ...item }))
  })
  const fieldNames = [...seen, ...value.items, ...copies].map((item) => Reflect.ownKeys(item))
  expect(fieldNames).toEqual(Array(4).fill(['sku', 'count']))
})

it("a set in a transaction drops the stored value's undeclared fields if the key was not read, or was deleted first", async () => {
  const typed = store.typed(z.object({ n: z.number() }))
  await store.setMany(['a', 'b'].map((key) => [key, '{"n":0,"more":1}']))
  const own = await client.transact(async (tx) => {
    tx.set(typed, 'a', { n: 1 })
    await tx.get(typed, 'b')
    tx.delete(typed, 'b')
    const value = { n: 1 }
    tx.set(typed, 'b', value)
    value.n = 2
    return tx.get(typed, 'b')
  })
  expect([await store.getJson('a'), await store.getJson('b'), own]).toEqual([{ n: 1 }, { n: 1 }, { n: 1 }])
})
