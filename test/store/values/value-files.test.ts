import { expect, it } from 'vitest'
import { bytesInFile, groupRows } from '../../../src/store/values/value-files.ts'

const key = Buffer.from('key')
const location = { file: 1, position: 0, size: 100 }
const rowBytes = bytesInFile(key, location)
const rows = Array.from({ length: 7 }, (_, position) => ({ key, location: { ...location, position } }))

// The sweeper removes a file after it has moved these groups, so a row that is in no group would be lost.
it.each([
  { maxBytes: 3 * rowBytes, maxRows: 100, lengths: [3, 3, 1] },
  { maxBytes: 3 * rowBytes + 1, maxRows: 100, lengths: [4, 3] },
  { maxBytes: 3 * rowBytes, maxRows: 2, lengths: [2, 2, 2, 1] },
  { maxBytes: 100 * rowBytes, maxRows: 100, lengths: [7] },
])(
  "splits a value file's rows into groups for garbage collection, and loses none: $maxBytes bytes, $maxRows rows",
  ({ maxBytes, maxRows, lengths }) => {
    const found = [...groupRows(rows, maxBytes, maxRows)]
    expect(found.map(({ length }) => length)).toEqual(lengths)
    expect(found.flat()).toEqual(rows)
  },
)
