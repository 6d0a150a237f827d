// Compares the helpers that write fields in place with the methods of Buffer.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { latin1At, putBytes, putLatin1, putUint48, uint48At } from '../../src/runtime/byte-fields.ts'

it('encodes and decodes unsigned 48-bit integers with the same bytes as Buffer.writeUIntBE', async () => {
  const edges = fc.constantFrom(0, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 47, 2 ** 48 - 1)
  await fc.assert(
    fc.property(fc.oneof(edges, fc.integer({ min: 0, max: 2 ** 48 - 1 })), (number) => {
      const ours = Buffer.alloc(8)
      const theirs = Buffer.alloc(8)
      expect(putUint48(ours, 1, number)).toBe(theirs.writeUIntBE(number, 1, 6))
      expect(ours).toEqual(theirs)
      expect(uint48At(ours, 1)).toBe(number)
    }),
  )
})

it('copies short and long byte arrays and strings without touching the adjacent bytes', () => {
  for (let size = 0; size <= 100; size++) {
    const source = Buffer.from(Array.from({ length: 5 + size }, (_, at) => 255 - at)).subarray(2)
    const wanted = Buffer.concat([Buffer.of(0), source.subarray(3), Buffer.of(0)])
    const text = source.toString('latin1', 3)
    const copy = Buffer.alloc(size + 2)
    const written = Buffer.alloc(size + 2)
    expect([putBytes(copy, 1, source, 3), putLatin1(written, 1, text)]).toEqual([1 + size, 1 + size])
    expect([copy, written]).toEqual([wanted, wanted])
    expect(latin1At(copy, 1, 1 + size)).toBe(text)
  }
})
