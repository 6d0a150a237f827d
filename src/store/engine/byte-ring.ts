// A ring buffer for the values of cached rows. The newest bytes overwrite the oldest.
//
// The alternative, one buffer for each row, has two costs. The buffers would live long enough to reach V8's
// old generation, where they are expensive to collect. And each small buffer would keep alive its 8 KiB block
// of Node's buffer pool, so 12 MiB of small rows would take 55 MB (measured).

import assert from 'node:assert/strict'

export class ByteRing {
  /** The maximum size of one write in bytes, which is the size of a block. */
  readonly maxWriteBytes: number
  /** The memory of the ring, in equal blocks. Each block is allocated at its first write. */
  readonly #blocks: Buffer[] = []
  readonly #capacityBytes: number
  #endPosition = 0

  constructor(options: { readonly blocks: number; readonly blockBytes: number }) {
    this.maxWriteBytes = options.blockBytes
    this.#capacityBytes = options.blocks * options.blockBytes
  }

  /**
   * The position after the last write. A position counts all bytes since the ring was created, and never
   * wraps around. It includes the bytes that were left unused at the end of a block.
   */
  get endPosition(): number {
    return this.#endPosition
  }

  /** The oldest position that has not been overwritten. */
  get oldestPosition(): number {
    return this.#endPosition - this.#capacityBytes
  }

  /** Copies the bytes into the ring, and returns their position. */
  write(bytes: Uint8Array): number {
    assert(bytes.length <= this.maxWriteBytes, 'A write must fit into one block of the ring')
    const freeBytesInBlock = this.maxWriteBytes - (this.#endPosition % this.maxWriteBytes)
    const position =
      bytes.length <= freeBytesInBlock ? this.#endPosition : this.#endPosition + freeBytesInBlock
    this.#blockAt(position).set(bytes, position % this.maxWriteBytes)
    this.#endPosition = position + bytes.length
    return position
  }

  /** Returns a copy of the `length` bytes at this position. */
  read(position: number, length: number): Buffer {
    assert(position >= this.oldestPosition, 'Overwritten bytes must not be read')
    const offsetInBlock = position % this.maxWriteBytes
    const copy = Buffer.allocUnsafe(length)
    this.#blockAt(position).copy(copy, 0, offsetInBlock, offsetInBlock + length)
    return copy
  }

  #blockAt(position: number): Buffer {
    const blockIndex = Math.floor((position % this.#capacityBytes) / this.maxWriteBytes)
    let block = this.#blocks[blockIndex]
    if (block === undefined) {
      block = Buffer.allocUnsafeSlow(this.maxWriteBytes)
      this.#blocks[blockIndex] = block
    }
    return block
  }
}
