// Tests which keys a resumed import reports as changed, and the bound on the keys that it remembers.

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

it.each([
  [40, []],
  [-40, []],
  [60_000, ['key']],
])('after the expiry of an exported key has moved by %i ms, reports %j', async (movedMs, changedKeys) => {
  const expires = '2030-01-01T00:00:00.000Z'
  const entry = { key: 'key', value: new Uint8Array(), contentType: 'text/plain', expires }
  const target = {
    fullKeyOf: () => entry.key,
    readKeys: async () => [{ ...entry, expires: new Date(Date.parse(expires) + movedMs).toISOString() }],
    writeRows: async () => 0,
  }
  const earlierRows = new EarlierRows(target, { isUndone: undefined })
  await earlierRows.verify([{ location: '', entry, isExported: true }])
  expect(earlierRows.changedKeys).toEqual(changedKeys)
})
