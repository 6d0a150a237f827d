// The index of a LevelDB table, laid out for a binary search that touches little memory. The indexes of a
// large state do not fit into the CPU cache.
//
// All keys that reach one step of the search lie between the same two bounds, so they share a prefix. The
// three bytes after that prefix usually decide the step.

import { BlockCursor, type BlockHandle } from './block-cursor.ts'
import { compareKeys, type LiveTable, userKey } from './level-records.ts'
import { blockEndOffset, trailerSize } from './level-table.ts'

export class BlockIndex {
  readonly memoryBytes: number
  readonly #table: Pick<LiveTable, 'smallestKey' | 'largestKey'>
  /**
   * The upper bound (limit key) of each block, concatenated. No key in a block is above the block's limit.
   */
  readonly #upperBounds: Uint8Array
  /**
   * Three numbers for each block, and for the end of the last block: the block's offset in the file, the
   * offset of its upper bound in `#upperBounds`, and a 32-bit summary of that bound (`summarizeKey`). The
   * summary is computed at first use.
   */
  readonly #blockFields: Uint32Array

  /** Parses an index block. Throws `LevelFormatError` if it is malformed. */
  constructor(index: Buffer, table: Pick<LiveTable, 'smallestKey' | 'largestKey'>) {
    const cursor = new BlockCursor()
    const blockFields = [0, 0, 0]
    const upperBounds = Buffer.allocUnsafe(index.length)
    let usedBytes = 0
    for (cursor.startBlock(index); cursor.stepToNextEntry();) {
      for (let at = 0; at < cursor.keySize; at++) upperBounds[usedBytes++] = cursor.key[at] ?? 0
      blockFields.push(blockEndOffset(cursor.valueAsBlockHandle), usedBytes, 0)
    }
    this.#table = table
    this.#upperBounds = new Uint8Array(upperBounds.subarray(0, usedBytes))
    this.#blockFields = new Uint32Array(blockFields)
    this.memoryBytes = usedBytes + this.#blockFields.byteLength
  }

  /**
   * Returns the block that may contain the key: the first block whose upper bound is not below the key. The
   * key must lie in the table's key range.
   */
  findBlock(key: Uint8Array): BlockHandle {
    const blockFields = this.#blockFields
    let low = 0
    for (let high = blockFields.length / 3 - 2; low < high;) {
      const middle = (low + high) >>> 1
      const keySummary = blockFields[3 * middle + 2] || this.#computeAndCacheSummary(low, middle, high)
      const order =
        summarizeKey(key, keySummary >>> 24) - keySummary ||
        compareKeys(key, key.length, this.#upperBoundOf(middle))
      if (order > 0) low = middle + 1
      else high = middle
    }
    const offset = blockFields[3 * low] ?? 0
    return { offset, size: (blockFields[3 * low + 3] ?? 0) - offset - trailerSize }
  }

  #upperBoundOf(block: number): Uint8Array {
    if (block < 0) return userKey(this.#table.smallestKey)
    // For the last block, use the table's largest key as the upper bound. The search is fast only if
    // neighbouring bounds share a prefix. The bound that LevelDB stores for the last block is rounded up to a
    // short key, which shares none.
    if (3 * block + 6 === this.#blockFields.length) return userKey(this.#table.largestKey)
    return this.#upperBounds.subarray(this.#blockFields[3 * block + 1], this.#blockFields[3 * block + 4])
  }

  #computeAndCacheSummary(low: number, middle: number, high: number): number {
    const lowerBound = this.#upperBoundOf(low - 1)
    const upperBound = this.#upperBoundOf(high)
    let commonPrefixLength = 0
    while (
      commonPrefixLength < Math.min(lowerBound.length, 255) &&
      lowerBound[commonPrefixLength] === upperBound[commonPrefixLength]
    )
      commonPrefixLength++
    this.#blockFields[3 * middle + 2] = summarizeKey(this.#upperBoundOf(middle), commonPrefixLength)
    return this.#blockFields[3 * middle + 2] ?? 0
  }
}

/**
 * Packs a part of a key into a u32 for fast comparison: the length of the prefix that all candidate keys
 * share, and the three key bytes after that prefix. Missing bytes count as zeros. Equal summaries do not
 * imply equal keys.
 */
function summarizeKey(key: Uint8Array, sharedPrefixLength: number): number {
  let keySummary = sharedPrefixLength
  for (let at = sharedPrefixLength; at < sharedPrefixLength + 3; at++)
    keySummary = keySummary * 256 + (at < key.length ? (key[at] ?? 0) : 0)
  return keySummary
}
