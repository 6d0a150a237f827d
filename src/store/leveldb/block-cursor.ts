// Iterates over the entries of a block in a LevelDB table. Keys are prefix-compressed: each key omits the
// prefix that it shares with the previous key.

import { LevelFormatError } from './level-bytes.ts'
import { compareKeys, keyTagBytes } from './level-records.ts'

export type BlockHandle = { readonly offset: number; readonly size: number }

/** The value type that marks a deletion in the tag of a LevelDB internal key. */
const deletionType = 0

/**
 * A cursor over the entries of one block. Its public fields describe the current entry, and are valid until
 * the next step. Its methods throw `LevelFormatError` if the block is malformed.
 */
export class BlockCursor {
  /**
   * The internal key: `keySize` bytes of the user key, followed by LevelDB's 8-byte tag with the type and the
   * sequence number.
   */
  key: Buffer = Buffer.allocUnsafe(256)
  keySize: number = -keyTagBytes
  /** The bytes of the block. The current entry's value is the range from `valueStart` to `valueEnd` in it. */
  blockBytes: Buffer = Buffer.alloc(0)
  valueStart = 0
  valueEnd = 0
  /** Whether this entry is an old version of a row, which a newer version hides. */
  isOlderVersion = false
  /**
   * The offset of the next entry, and the offset at which the block's entries end. After the entries comes
   * LevelDB's list of restart points, which this cursor does not use.
   */
  #nextEntryOffset = 0
  #entriesEnd = 0

  get isDeletion(): boolean {
    return this.key[this.keySize] === deletionType
  }

  /** The current value, as a view into the block. */
  get value(): Buffer {
    return this.blockBytes.subarray(this.valueStart, this.valueEnd)
  }

  /**
   * Decodes the current value as a block handle: the offset and size of a block. Only for entries of an index
   * block.
   */
  get valueAsBlockHandle(): BlockHandle {
    this.#nextEntryOffset = this.valueStart
    const handle = { offset: this.#readVarint(), size: this.#readVarint() }
    if (this.#nextEntryOffset !== this.valueEnd) throw new LevelFormatError('a block handle is invalid')
    return handle
  }

  /** Positions the cursor before the first entry of an uncompressed block. */
  startBlock(block: Buffer): void {
    this.blockBytes = block
    this.#nextEntryOffset = 0
    this.#entriesEnd = block.length < 4 ? -1 : block.length - 4 - 4 * block.readUInt32LE(block.length - 4)
    if (this.#entriesEnd < 0) throw new LevelFormatError('a block is too short')
  }

  /** Steps to the next entry. Returns false at the end of the block. */
  stepToNextEntry(): boolean {
    if (this.#nextEntryOffset === this.#entriesEnd) return false
    const sharedKeyBytes = this.#readVarint()
    const addedKeyBytes = this.#readVarint()
    const valueSize = this.#readVarint()
    const keyEnd = sharedKeyBytes + addedKeyBytes
    const { blockBytes } = this
    let blockOffset = this.#nextEntryOffset
    if (
      sharedKeyBytes > this.keySize + keyTagBytes ||
      keyEnd < keyTagBytes ||
      addedKeyBytes + valueSize > this.#entriesEnd - blockOffset
    ) {
      throw new LevelFormatError('a row in a table is longer than its block')
    }
    if (keyEnd > this.key.length) this.key = Buffer.concat([this.key], keyEnd * 2)
    const { key } = this
    const keySize = keyEnd - keyTagBytes
    let isSameKey = keySize === this.keySize
    for (let keyOffset = sharedKeyBytes; keyOffset < keyEnd; keyOffset++, blockOffset++) {
      const byte = blockBytes[blockOffset] ?? 0
      if (keyOffset < keySize && key[keyOffset] !== byte) isSameKey = false
      key[keyOffset] = byte
    }
    this.keySize = keySize
    this.isOlderVersion = isSameKey
    this.valueStart = blockOffset
    this.valueEnd = blockOffset + valueSize
    this.#nextEntryOffset = this.valueEnd
    return true
  }

  /**
   * Moves to the first entry of a block whose key is not below `key`. Returns false if there is none. The
   * search is linear, because a data block has few entries.
   */
  seek(block: Buffer, key: Uint8Array): boolean {
    this.startBlock(block)
    while (this.stepToNextEntry()) if (compareKeys(this.key, this.keySize, key) >= 0) return true
    return false
  }

  #readVarint(): number {
    const { blockBytes } = this
    let byte = blockBytes[this.#nextEntryOffset++] ?? 0
    if (byte < 128) return byte
    let value = byte & 127
    for (let factor = 128; factor <= 2 ** 28; factor *= 128) {
      byte = blockBytes[this.#nextEntryOffset++] ?? 0
      value += (byte & 127) * factor
      if (byte < 128) return value
    }
    throw new LevelFormatError('a number is too large')
  }
}

/**
 * Yields the result of `mapEntry` for each entry of an uncompressed block. `key` is a copy of the internal
 * key, including its tag.
 */
export function* blockEntries<T>(
  block: Buffer,
  mapEntry: (key: Buffer, entry: BlockCursor) => T,
): Generator<T, void> {
  const cursor = new BlockCursor()
  for (cursor.startBlock(block); cursor.stepToNextEntry();)
    yield mapEntry(Buffer.from(cursor.key.subarray(0, cursor.keySize + keyTagBytes)), cursor)
}
