// Values whose contents JSON would lose are refused, on every way into the store.

import { createSecretKey } from 'node:crypto'
import { expect, it } from 'vitest'
import { z } from 'zod'
import { op } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { client, store, server } = await fakeStore()
const typed = store.typed(z.unknown())

const writes: readonly ((value: unknown) => unknown)[] = [
  (value) => store.setJson('k', value),
  (value) =>
    client
      .transaction()
      .onSuccess(op.setJson(store, 'k', value))
      .commit(),
  (value) => client.transact((tx) => tx.setJson(store, 'k', value)),
  (value) => client.transact((tx) => tx.set(typed, 'k', value)),
  (value) => typed.set('k', value),
  (value) => typed.setMany([['k', value]]),
  (value) => typed.update('k', () => value),
]

class Bag {
  readonly #items = [1];
  [Symbol.iterator]() {
    return this.#items.values()
  }
}

it.each<[string, unknown]>([
  ['Map', new Map([['a', 1]])],
  ['Set', new Set()],
  ['Promise', Promise.resolve(1)],
  ['Map Iterator', new Map([['a', 1]]).values()],
  ['URLSearchParams', new URLSearchParams('a=1')],
  ['ArrayBuffer', new ArrayBuffer(1)],
  ['Bag', new Bag()],
  ['File', new File(['a picture'], 'me.png')],
  ['Blob', new Blob(['a picture'])],
  ['RegExp', /^shop/],
  ['Response', new Response('text')],
  ['KeyObject', createSecretKey(Buffer.from('key'))],
  ['Set', { toJSON: () => ({ tags: new Set([1]) }) }],
])('a value with a %s is refused', async (type, part) => {
  for (const write of writes)
    await expect(async () => write({ list: [{ part }] })).rejects.toThrow(`"k" has a ${type}, which`)
  expect(server.seen.filter(({ method }) => method !== 'GET')).toEqual([])
})

it('empty objects, and collections that have toJSON, are stored', async () => {
  const tags = Object.assign(new Set([1]), { toJSON: () => [1] })
  const value = { tags, empty: {}, bare: Object.create(null), none: [], text: '{}', at: new Date(0) }
  for (const write of writes) {
    await store.delete('k')
    await write(value)
    expect(await store.getText('k')).toBe(JSON.stringify(value))
  }
})

it('an error is stored with its fields, even if one of them has hidden contents', async () => {
  const error = Object.assign(new Error('429'), { status: 429, headers: new Headers({ 'retry-after': '1' }) })
  for (const write of writes) {
    await store.delete('k')
    await write({ state: 'failed', error })
    expect(await store.getJson('k')).toEqual({ state: 'failed', error: { status: 429, headers: {} } })
  }
})

it('an error, a boxed number and an instance without fields are stored', async () => {
  const value = [new Error('no'), new DOMException('no'), Object(1), new (class Empty {})()]
  await store.setJson('k', value)
  expect(await store.getText('k')).toBe('[{},{},1,{}]')
})
