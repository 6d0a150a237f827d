// Reads the entries of a block in a table of LevelDB. Each key leaves out the beginning that it shares with the previous key.

import { LevelFormatError } from './level-bytes.ts'
import { changeBytes, compareKeys } from './level-records.ts'

export type BlockHandle = { readonly offset: number; readonly size: number }

/** The kind of the change of a row that was deleted. */
const deletion = 0

/** The fields describe the present entry, and are valid until the next step. Throws `LevelFormatError` if the bytes are no block. */
export class BlockCursor {
  /** The first `keySize` bytes are the key. Its change follows. */
  key: Buffer = Buffer.allocUnsafe(256)
  keySize: number = -changeBytes
  /** The value lies in these bytes, from `valueFrom` to `valueTo`. */
  bytes: Buffer = Buffer.alloc(0)
  valueFrom = 0
  valueTo = 0
  /** There is a newer version of this row. */
  isOld = false
  /** Where the next entry begins, and where the entries end. Behind them are the positions of those with a whole key, and their number. */
  #at = 0
  #end = 0

  get isDeletion(): boolean {
    return this.key[this.keySize] === deletion
  }

  /** A view into the block. */
  get value(): Buffer {
    return this.bytes.subarray(this.valueFrom, this.valueTo)
  }

  /** The place that an entry of an index names. */
  get handle(): BlockHandle {
    this.#at = this.valueFrom
    const handle = { offset: this.#varint(), size: this.#varint() }
    if (this.#at !== this.valueTo) throw new LevelFormatError('a block handle is invalid')
    return handle
  }

  /** Goes before the first entry of an uncompressed block. */
  enter(block: Buffer): void {
    this.bytes = block
    this.#at = 0
    this.#end = block.length < 4 ? -1 : block.length - 4 - 4 * block.readUInt32LE(block.length - 4)
    if (this.#end < 0) throw new LevelFormatError('a block is too short')
  }

  /** Steps to the next entry. Returns false at the end of the block. */
  step(): boolean {
    if (this.#at === this.#end) return false
    const shared = this.#varint()
    const added = this.#varint()
    const size = this.#varint()
    const keyEnd = shared + added
    const { bytes } = this
    let at = this.#at
    if (shared > this.keySize + changeBytes || keyEnd < changeBytes || added + size > this.#end - at) {
      throw new LevelFormatError('a row in a table is longer than its block')
    }
    if (keyEnd > this.key.length) this.key = Buffer.concat([this.key], keyEnd * 2)
    const { key } = this
    const keySize = keyEnd - changeBytes
    let isSame = keySize === this.keySize
    for (let into = shared; into < keyEnd; into++, at++) {
      const byte = bytes[at] ?? 0
      if (into < keySize && key[into] !== byte) isSame = false
      key[into] = byte
    }
    this.keySize = keySize
    this.isOld = isSame
    this.valueFrom = at
    this.valueTo = at + size
    this.#at = this.valueTo
    return true
  }

  /** Goes to the first entry of a block whose key is not below `key`. Returns false if there is none. A block of rows has few. */
  seek(block: Buffer, key: Uint8Array): boolean {
    this.enter(block)
    while (this.step()) if (compareKeys(this.key, this.keySize, key) >= 0) return true
    return false
  }

  #varint(): number {
    const { bytes } = this
    let byte = bytes[this.#at++] ?? 0
    if (byte < 128) return byte
    let value = byte & 127
    for (let factor = 128; factor <= 2 ** 28; factor *= 128) {
      byte = bytes[this.#at++] ?? 0
      value += (byte & 127) * factor
      if (byte < 128) return value
    }
    throw new LevelFormatError('a number is too large')
  }
}

/** What `take` makes of each entry of an uncompressed block, in order. The key is a copy, with its change. */
export function* blockEntries<T>(
  block: Buffer,
  take: (key: Buffer, entry: BlockCursor) => T,
): Generator<T, void> {
  const cursor = new BlockCursor()
  for (cursor.enter(block); cursor.step(); )
    yield take(Buffer.from(cursor.key.subarray(0, cursor.keySize + changeBytes)), cursor)
}
