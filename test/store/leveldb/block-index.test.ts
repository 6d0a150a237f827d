// Tests that the binary search over abbreviated keys finds the same block as a linear search.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { BlockIndex } from '../../../src/store/leveldb/block-index.ts'
import { keyTagBytes } from '../../../src/store/leveldb/level-records.ts'
import { trailerSize } from '../../../src/store/leveldb/level-table.ts'

const blockBytes = 300
const toInternalKey = (key: Buffer) => Buffer.concat([key, Buffer.alloc(keyTagBytes, 7)])
const varint = (n: number): number[] => (n < 128 ? [n] : [128 | (n & 127), ...varint(n >>> 7)])

/** Encodes an index block for data blocks of equal size, without restart points. */
function indexOf(limits: readonly Buffer[]): Buffer {
  const entries = limits.map(toInternalKey).flatMap((limit, at) => {
    const handle = [...varint(at * (blockBytes + trailerSize)), ...varint(blockBytes)]
    return [0, ...varint(limit.length), handle.length, ...limit, ...handle]
  })
  return Buffer.from([...entries, 0, 0, 0, 0])
}

/**
 * Keys from few distinct bytes, so that they share prefixes, are prefixes of each other, and end in zeros.
 * Some shared prefixes exceed the 255 bytes that an abbreviation can skip.
 */
const key = fc
  .tuple(fc.constantFrom(0, 3, 254, 300), fc.array(fc.constantFrom(0, 1, 128, 255), { maxLength: 7 }))
  .map(([same, rest]) => Buffer.concat([Buffer.alloc(same, 1), Buffer.from(rest)]))

it('finds the first block whose upper bound is not below the key, even if several blocks have the same bound', async () => {
  const keys = fc.array(fc.tuple(key, fc.boolean()), { minLength: 1, maxLength: 200, size: 'max' })
  await fc.assert(
    fc.asyncProperty(keys, async (drawn) => {
      const sorted = drawn.toSorted(([one], [other]) => one.compare(other))
      const limits = [...sorted.flatMap(([one, isLimit]) => (isLimit ? [one] : [])), Buffer.alloc(8, 255)]
      const [smallest, largest] = [0, -1].map((at) => toInternalKey(sorted.at(at)?.[0] as Buffer)) as [
        Buffer,
        Buffer,
      ]
      const index = new BlockIndex(indexOf(limits), { smallestKey: smallest, largestKey: largest })
      for (const [one] of [...drawn, ...drawn]) {
        const offset = limits.findIndex((limit) => limit.compare(one) >= 0) * (blockBytes + trailerSize)
        expect(index.findBlock(one)).toEqual({ offset, size: blockBytes })
      }
    }),
    { seed: 1, numRuns: 60 },
  )
})
