// Tests the encoding of the outcomes that the state keeps for retries.

import { expect, it } from 'vitest'
import { outcomeLayout, outcomeSize } from '../../../src/store/commands/outcome-bytes.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import { readerOf } from '../../../src/store/rows/layout.ts'

it.each([31, 32, 1000])(
  'a transaction with %i results reads back, each time that it is written',
  (length) => {
    const results = Array.from({ length }, (_, deleted) => ({ type: 'rangeDeleted', deleted }) as const)
    const outcome: Outcome = { type: 'transaction', revision: 7, succeeded: true, results }
    for (const offset of [3, 0]) {
      const row = Buffer.alloc(offset + outcomeSize(outcome))
      expect(outcomeLayout.write(row, offset, outcome)).toBe(row.length)
      expect(outcomeLayout.read(readerOf(row, offset))).toEqual(outcome)
    }
  },
)

it.each([2, 40])('a result that is one object %i times in a row reads back', (count) => {
  const results = [
    ...new Array(count).fill({ type: 'set', revision: 7, created: true, changed: true }),
    ...new Array(count).fill({ type: 'rangeDeleted', deleted: 300 }),
  ]
  const outcome: Outcome = { type: 'transaction', revision: 7, succeeded: true, results }
  const row = Buffer.alloc(outcomeSize(outcome))
  expect(outcomeLayout.write(row, 0, outcome)).toBe(row.length)
  expect(outcomeLayout.read(readerOf(row, 0))).toEqual(outcome)
})
