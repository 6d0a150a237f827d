// Transactions that read the same keys as a range and by their names. docs/internals/benchmarks.md describes them.

import assert from 'node:assert/strict'
import type { Store, Transaction } from '../../src/sdk/index.ts'
import { each } from './all.ts'
import { catalog, type Program, pairs } from './program.ts'

/** One caller runs transactions that each read `keyCount` keys of the catalog, and write one key. */
function reading(way: 'range' | 'names', keyCount: number, size: number): Program {
  const keys = catalog.slice(0, keyCount).map(([key]) => key)
  const read = (tx: Transaction, store: Store): Promise<unknown[]> =>
    way === 'names'
      ? tx.getMany(store, keys)
      : tx.getRange(store, { prefix: 'catalog/', end: `${keys.at(-1)}\0` })
  return {
    name: `transact-${way}-${keyCount}`,
    sizes: { local: size, near: size, far: 5, counted: 5 },
    after: (count) => pairs('work/', count),
    trivet: ({ leader: { client, store } }, count) =>
      each(pairs('work/', count), 1, ([key, value]) =>
        client.transact(async (tx) => {
          assert.equal((await read(tx, store)).length, keyCount)
          tx.set(store, key, value)
        }),
      ),
  }
}

export const rangePrograms: readonly Program[] = [
  reading('range', 10, 100),
  reading('names', 10, 100),
  reading('range', 1000, 10),
  reading('names', 1000, 10),
]
