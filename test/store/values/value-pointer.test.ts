// Readers call `pointedRowSize` before they verify a pointer's checksum, so it must cope with corrupt bytes.

import { expect, it } from 'vitest'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { encodeValueFile, isPointer, pointedRowSize } from '../../../src/store/values/value-pointer.ts'

it('reports corruption if a flipped bit makes an ordinary row look like a pointer into a value file (rule 9)', () => {
  const row = Buffer.from(encodeValueFile(1, { size: 1, garbageBytes: 0 }).value)
  row.writeUInt8(row.readUInt8(0) ^ 0x10, 0)
  expect(isPointer(row)).toBe(true)
  expect(() => pointedRowSize(row)).toThrow(StateCorruptError)
})
