// A typed `update`, and a typed read and write in `transact`, store only what the function has changed.

import { type } from 'arktype'
import * as v from 'valibot'
import { describe, expect, it } from 'vitest'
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
      expect(await rewritten(stored, schema, () => ({ n: 1, home: { city: 'Bonn' } }))).toEqual(changed)
      const inPlace = await rewritten(stored, schema, (user) => {
        user.home.city = 'Bonn'
        return Object.assign(user, { n: 1 })
      })
      expect(inPlace).toEqual(changed)
    }
  })

  it("does not apply the schema's transform a second time to a field that the update leaves unchanged", async () => {
    const schema = z.object({ price: cents, old: z.array(cents), fee: cents.prefault(2), n: z.number() })
    const stored = { price: 1, old: [1, 100], n: 0 }
    expect(await rewritten(stored, schema, (item) => ({ ...item, n: 1 }))).toEqual({ ...stored, n: 1 })
    expect(await rewritten(stored, schema, (item) => ({ ...item, price: 3, old: [7, ...item.old] }))).toEqual(
      {
        price: 3,
        old: [7, 1, 100],
        n: 0,
      },
    )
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
    ['cloned', (items) => structuredClone(items).slice(1), [pear, plum]],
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

  it('refuses to guess whether a new item is a removed one that has undeclared fields', async () => {
    const replaceApple = ({ items }: z.output<typeof Cart>) => ({
      items: items.with(0, { sku: 'fig', count: 1 }),
    })
    await expect(rewritten({ items: [apple, pear] }, Cart, replaceApple)).rejects.toThrow(
      /Item 0 of an array resembles a stored item/,
    )
    expect(await store.getJson('k')).toEqual({ items: [apple, pear] })
    expect(await rewritten({ items: [{ sku: 'apple', count: 1 }, pear] }, Cart, replaceApple)).toEqual({
      items: [{ sku: 'fig', count: 1 }, pear],
    })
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
  })

  it("stores a change to a field even if the schema's transform gives that field another name", async () => {
    const Old = z.object({ name: z.string() }).transform(({ name }) => ({ title: name }))
    const either = z.union([Old, z.object({ title: z.string() })])
    expect(await rewritten({ name: 'a', more: 1 }, either, () => ({ title: 'b' }))).toEqual({
      title: 'b',
      more: 1,
    })
    const renamed = z.object({ nick: z.string().optional() }).transform(({ nick }) => ({ alias: nick }))
    expect(await rewritten({ nick: 'a', more: 1 }, renamed, () => ({}))).toEqual({ more: 1 })
  })

  it('an update preserves large numbers and large fields that the schema does not know', async () => {
    const text = (n: number) => `{"n":${n},"id":9007199254740993,"blob":"${'x'.repeat(1 << 20)}"}`
    await store.set('k', text(0))
    await rewrite(z.object({ n: z.number() }), ({ n }) => ({ n: n + 1 }))
    expect((await store.getText('k')) === text(1)).toBe(true)
  })

  it('rejects a result that fails the schema, and writes nothing', async () => {
    const refused = rewritten({ n: 1, more: 1 }, z.object({ n: z.number().positive() }), () => ({ n: -1 }))
    await expect(refused).rejects.toThrow(SchemaError)
    expect(await store.getJson('k')).toEqual({ n: 1, more: 1 })
  })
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
