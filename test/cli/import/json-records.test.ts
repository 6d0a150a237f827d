// Tests how an import finds the ends of JSON records.

import { expect, it } from 'vitest'
import { jsonRecords } from '../../../src/cli/import/json-records.ts'

it('finds the same records and lines wherever chunks split their quotes and backslashes', async () => {
  const keys = ['', '\\', '"', '\\"', '"\\', '\\\\', '\\\\"}', '"}{"', 'a\n]']
  const file = Buffer.from(keys.map((key) => JSON.stringify({ key })).join('\n'))
  const expected = keys.map((key, at) => [`line ${at + 1}`, key])
  for (let size = 1; size <= file.length; size++) {
    async function* chunks() {
      for (let at = 0; at < file.length; at += size) yield file.subarray(at, at + size)
    }
    const records = (await Array.fromAsync(jsonRecords(chunks()))).flat()
    expect(records.map(({ location, fields }) => [location, fields['key']])).toEqual(expected)
  }
})
