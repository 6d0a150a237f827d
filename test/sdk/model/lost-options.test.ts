// A call refuses a time in place of its options, and a fence or lease that is undefined.

import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import { op } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'
import { temporalDuration, temporalInstant } from '../../support/temporal.ts'

const { api, client, store } = await fakeStore()
const typed = store.typed(z.number())

type Calls = Readonly<Record<string, (options: never) => unknown>>

const fencedWrites: Calls = {
  update: (options) => store.update('k', () => '1', options),
  'a typed update': (options) => typed.update('k', () => 1, options),
  transact: (options) => client.transact((tx) => tx.set(store, 'k', '1'), options),
}

const { transact: _, ...updates } = fencedWrites
const writes: Calls = {
  ...updates,
  set: (options) => store.set('k', '1', options),
  setJson: (options) => store.setJson('k', 1, options),
  setMany: (options) => store.setMany([['k', '1']], options),
  increment: (options) => store.increment('k', 1, options),
  swap: async (options) => {
    const cas = store.cas('k')
    await cas.current()
    return cas.swap('1', options)
  },
  'op.set': (options) => op.set(store, 'k', '1', options),
  'tx.set': (options) => client.transact((tx) => tx.set(store, 'k', '1', options)),
  'a typed set': (options) => typed.set('k', 1, options),
  'a typed setMany': (options) => typed.setMany([['k', 1]], options),
  'a typed tx.set': (options) => client.transact((tx) => tx.set(typed, 'k', 1, options)),
}

const reads: Calls = {
  getText: (options) => store.getText('k', options),
  'a typed get': (options) => typed.get('k', options),
  'list with a prefix': (options) => Reflect.apply(store.list, store, ['k', options]),
}

async function expectRefusal(call: Calls[string], options: unknown, field: string): Promise<void> {
  await expect(async () => call(options as never)).rejects.toMatchObject({ code: 'invalid-request', field })
  expect(await api.keys()).toEqual([])
}

it.each(Object.entries({ ...writes, ...fencedWrites, ...reads }))(
  '%s refuses a time, a promise or a map in place of its options',
  async (_, call) => {
    const mistakes = [
      new Date(),
      temporalDuration('PT1H'),
      temporalInstant(1),
      Promise.resolve({}),
      new Map(),
    ]
    for (const options of mistakes) await expectRefusal(call, options, 'options')
  },
)

it('options may be an instance of a class, or have no prototype', async () => {
  class Options {
    readonly ttl = '1h'
  }
  for (const options of [new Options(), Object.assign(Object.create(null), { ttl: '1h' })]) {
    await store.set('k', '', options)
    expect((await store.getEntry('k'))?.expires).toBeDefined()
    await store.delete('k')
  }
})

it.each(Object.entries(fencedWrites))('%s refuses an undefined fence', (_, call) =>
  expectRefusal(call, { fence: undefined }, 'fence'),
)

describe.each(
  Object.entries<Calls[string]>({
    ...writes,
    'an entry of setMany': (options) => store.setMany([{ key: 'k', value: '1', ...(options as object) }]),
  }),
)('%s', (_, call) => {
  it('refuses an undefined lease', () => expectRefusal(call, { lease: undefined }, 'lease'))

  it('takes an undefined lease next to a TTL', async () => {
    await call({ lease: undefined, ttl: '1h' } as never)
  })
})

it('takes an undefined lease from a function that passes on an optional TTL or expiry too', async () => {
  await store.set('a', '', { ttl: undefined, lease: undefined } as never)
  await store.setMany([{ key: 'b', value: '', expires: undefined, lease: undefined } as never])
  expect(await store.existsMany(['a', 'b'])).toEqual([true, true])
})
