// A range is read in pages of bounded size, and a small range costs one iterator.

import { expect, it } from 'vitest'
import { pagesUnderLock } from '../../../src/store/engine/pages.ts'
import { recordRangeWithPrefix } from '../../../src/store/rows/row-keys.ts'
import { bytes, iterators, memory, set, TestStates } from '../../support/state-fixtures.ts'

it.each([
  { rows: 3, pages: [3], opened: 1 },
  { rows: 1003, pages: [1000, 3], opened: 2 },
])(
  'reads a range in pages of at most 1,000 rows, with one iterator per page: $rows rows, $opened iterators',
  async ({ rows, pages, opened }) => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level)
    await machine.run(...Array.from({ length: rows }, (_, n) => set(`k${n}`, 'v')))
    await machine.state.flush()
    const openedSince = iterators(level)
    const range = recordRangeWithPrefix(machine.state.catalog.store('default')?.number ?? 0, bytes('k'))
    const lengths = await Array.fromAsync(pagesUnderLock(level, range), (page) => page.length)
    expect([lengths, openedSince()]).toEqual([pages, opened])
  },
)
