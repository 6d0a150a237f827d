// The packed hashes behave like a map.

import { expect, it } from 'vitest'
import { RowHashes } from '../../../src/store/engine/row-hashes.ts'
import type { RowHash } from '../../../src/store/rows/row-hash.ts'

it('keeps each hash while others are added, replaced and deleted', () => {
  const hashes = new RowHashes()
  const model = new Map<string, RowHash>()
  const names = Array.from({ length: 1001 }, (_, n) => `row ${n}`)
  for (let step = 1; step <= 5000; step++) {
    const name = `row ${(step * 37) % names.length}`
    for (const map of [hashes, model]) {
      if (step % 3 === 0) map.delete(name)
      else map.set(name, [step, -step, 2 ** 31 - step, step - 2 ** 31])
    }
  }
  expect(names.map((name) => hashes.get(name))).toEqual(names.map((name) => model.get(name)))
})
