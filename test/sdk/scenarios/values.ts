// Scenarios of single values, counters, many keys at once and typed stores.

import { check, op, SchemaError, type Store } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { assertEqual, assertRefused, collect, firstChange, isAccepted, type Scenarios } from './scenario.ts'

export const valueScenarios: Scenarios = {
  'values come back as they were set, through every node': async ({ store, other }) => {
    const bytes = Uint8Array.of(0, 255, 10)
    const { revision, created, changed } = await store.set('k', bytes, { contentType: 'image/png' })
    assertEqual([created, changed], [true, true])
    const entry = await other.getEntry('k')
    assertEqual(entry, { key: 'k', value: bytes, revision, contentType: 'image/png' })
    assertEqual((await store.set('k', bytes, { contentType: 'image/png' })).changed, false)
    await store.setJson('j', null)
    assertEqual([await other.getJson('j'), await other.getJson('missing')], [null, undefined])
    await store.set('empty', '')
    assertEqual([await other.get('empty'), await other.get('missing')], [new Uint8Array(0), undefined])
    assertEqual([await other.exists('empty'), await other.exists('missing')], [true, false])
    assertEqual((await store.delete('k')).deleted, true)
    assertEqual((await store.delete('k')).deleted, false)
    assertEqual(await other.get('k'), undefined)
  },

  'ifRevision: 0 lets a write pass only if its key is missing': async ({ store }) => {
    const ifMissing = { ifRevision: 0 }
    assertEqual((await store.delete('k', ifMissing)).deleted, false)
    assertEqual(await store.touch('k', { ...ifMissing, ttl: '1h' }), undefined)
    const { revision } = await store.set('k', '1', ifMissing)
    const writes = [
      () => store.set('k', '2', ifMissing),
      () => store.increment('k', 1, ifMissing),
      () => store.incrementDetailed('k', 1, ifMissing),
      () => store.touch('k', { ...ifMissing, ttl: '1h' }),
      () => store.delete('k', ifMissing),
    ]
    for (const write of writes)
      assertEqual((await assertRefused(write(), 'condition-failed')).revision, revision)
    // Calls that begin together travel in a batch.
    await Promise.all(writes.map((write) => assertRefused(write(), 'condition-failed')))
  },

  'the empty key is a key like any other': async ({ store, other, transaction }) => {
    const received = firstChange(store.watch({ key: '' }))
    await eventually('the write to be accepted', () => isAccepted(store.set('', 'first')))
    assertEqual((await received)?.type, 'set')
    await store.set('a', 'second')
    assertEqual(
      [await other.getText(''), await other.exists(''), await other.exists('b')],
      ['first', true, false],
    )
    assertEqual(await collect(other.getKeys()), ['', 'a'])
    assertEqual(await collect(other.getKeys({ reverse: true })), ['a', ''])
    assertEqual(await collect(other.getKeys({ end: 'a' })), [''])
    assertEqual(await collect(other.getKeys({ start: '\0' })), ['a'])
    assertEqual(
      (await store.getMany(['a', ''])).map((value) => new TextDecoder().decode(value)),
      ['second', 'first'],
    )
    const done = await transaction()
      .if(check.exists(store, ''))
      .onSuccess(op.head(store, ''), op.delete(store, ''), op.increment(store, '', 2))
      .commit()
    assertEqual(done.succeeded, true)
    assertEqual(await store.increment(''), 3n)
    assertEqual((await store.touch('', { ttl: '1h' }))?.expires instanceof Date, true)
    assertEqual((await other.delete('')).deleted, true)
    assertEqual([await store.get(''), await collect(other.getKeys())], [undefined, ['a']])
    await store.set('', '')
    assertEqual((await store.deleteRange({ all: true })).deleted, 2)
  },

  'increments are exact in 64 bits, also when they are concurrent': async ({ store, other }) => {
    assertEqual(await store.increment('n'), 1n)
    assertEqual(await other.increment('n', 2n ** 62n), 2n ** 62n + 1n)
    await assertRefused(store.increment('n', 2n ** 62n), 'overflow')
    await store.set('text', 'much')
    await assertRefused(store.increment('text'), 'not-a-number')
    const sums = await Promise.all(
      Array.from({ length: 100 }, (_, index) => [store, other][index % 2]?.increment('m')),
    )
    assertEqual(new Set(sums).size, 100)
    assertEqual(await other.getText('m'), '100')
  },

  'many keys are read and written together': async ({ store, other }) => {
    const { revision } = await store.setMany([
      ['a', '1'],
      { key: 'b', value: '2', contentType: 'a/b', ttl: '1h' },
    ])
    assertEqual((await other.getEntry('a'))?.revision, revision)
    assertEqual(
      (await other.getMany(['b', 'missing', 'a'])).map((value) => value && new TextDecoder().decode(value)),
      ['2', undefined, '1'],
    )
    assertEqual(await other.existsMany(['a', 'missing', 'b']), [true, false, true])
    assertEqual((await store.deleteMany(['a', 'missing', 'b'])).existed, [true, false, true])
    assertEqual(await store.getMany([]), [])
  },

  'more keys than fit in a transaction are handled non-atomically': async ({ store, other }) => {
    const keys = Array.from({ length: 1500 }, (_, index) => `k${index}`)
    const entries = keys.map((key) => [key, key] as const)
    await assertRefused(store.setMany(entries), 'invalid-request')
    await store.setMany(entries, { atomic: false })
    const values = await other.getMany(keys, { atomic: false })
    assertEqual(
      values.map((value) => value && new TextDecoder().decode(value)),
      keys,
    )
    // The refusal of one key does not affect the others. When the call rejects, no operation is in flight any
    // more.
    const tooLong = 'k'.repeat(5000)
    await assertRefused(store.deleteMany(['k0', tooLong, 'k1'], { atomic: false }), 'invalid-key')
    assertEqual(await other.existsMany(['k0', 'k1', 'k2']), [false, false, true])
    assertEqual((await store.deleteMany(keys, { atomic: false })).deleted, 1498)
  },

  'typed stores validate writes and reads': async ({ store, other }) => {
    const numbers = store.typed({
      '~standard': {
        version: 1,
        vendor: 'scenario',
        validate: (value: unknown) =>
          typeof value === 'number' ? { value } : { issues: [{ message: 'not a number' }] },
      },
    } satisfies Parameters<Store['typed']>[0])
    await numbers.set('n', 1)
    assertEqual(await other.getText('n'), '1')
    await store.setJson('n', 'text')
    const error = await numbers.get('n').catch((reason: unknown) => reason)
    assertEqual(error instanceof SchemaError, true)
  },
}
