// Tests the bound on the keys that a resumed import remembers.

import { expect, it } from 'vitest'
import { EarlierRows } from '../../../src/cli/import/earlier-rows.ts'
import type { ImportRow } from '../../../src/cli/import/rows.ts'

it.each([
  [100_000 - 1, 0],
  [100_000 + 1, 100_000],
])('reports changes after %i differing keys only if it may have forgotten one', async (length, reported) => {
  const target = {
    fullKeyOf: ({ entry }: ImportRow) => entry.key,
    readKeys: async (rows: readonly ImportRow[]) => rows.map(() => ({ value: 'changed' })),
    writeRows: async () => 0,
  }
  const value = new Uint8Array()
  const rows = Array.from({ length }, (_, at) => ({ location: '', entry: { key: String(at), value } }))
  const earlierRows = new EarlierRows(target, { isUndone: undefined })
  await earlierRows.verify(rows)
  earlierRows.recordWritten(rows.slice(0, 100_000))
  expect(earlierRows.changedKeys).toHaveLength(reported)
})
