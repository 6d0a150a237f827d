// Runs the whole test suite of abstract-level on the Level adapter, and tests that several instances share
// one database.

import { createRequire } from 'node:module'
import { describe, expect, it } from 'vitest'
import { TrivetLevel } from '../../src/adapters/level.ts'
import { clientForAll } from './cluster.ts'
import { tape } from './tape.ts'

type Suite = (options: {
  readonly test: typeof tape
  readonly factory: (options?: object) => unknown
}) => void

const suite: Suite = createRequire(import.meta.url)('abstract-level/test')

const client = await clientForAll()

describe('TrivetLevel passes the conformance suite of abstract-level', () => {
  let count = 0
  // The suite expects a new, empty database each time.
  const factory = (options: object = {}) =>
    new TrivetLevel({ client, prefix: `suite-${count++}/`, ...options })
  suite({ test: tape, factory })
})

describe('a Level database in a store', () => {
  it("refuses a batch with more changes than a call takes arguments, with the transaction's error", async () => {
    await using database = new TrivetLevel({ client })
    await expect(database.batch(Array(150_000).fill({ type: 'del', key: 'a' }))).rejects.toThrow(
      'A transaction must have at most',
    )
  })

  it.each([1, 1000, 1001, 1e20])(
    'an iterator and a clear with the limit %d cover that many keys',
    async (limit) => {
      await using database = new TrivetLevel({ client, prefix: `limit-${limit}/` })
      const keys = Array.from({ length: 1002 }, (_, index) => String(index)).sort()
      await Promise.all(keys.map((key) => database.put(key, '')))
      expect(await database.keys({ limit }).all()).toEqual(keys.slice(0, limit))
      await database.clear({ limit })
      expect(await database.keys().all()).toEqual(keys.slice(limit))
    },
  )

  it('a TrivetLevel instance reads the keys that another instance has written to the same store', async () => {
    await using one = new TrivetLevel<string, object>({ client, valueEncoding: 'json' })
    await using other = new TrivetLevel<string, object>({ client, valueEncoding: 'json' })
    await one.batch([
      { type: 'put', key: 'b', value: { pears: 2 } },
      { type: 'put', key: 'a', value: {} },
    ])
    expect(await other.iterator().all()).toEqual([
      ['a', {}],
      ['b', { pears: 2 }],
    ])
    expect(await client.store('default').getJson('level/b')).toEqual({ pears: 2 })
  })
})
