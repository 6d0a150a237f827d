// A list of small rows that wait for their batch, packed into blocks. An object for each row would live long
// enough to reach V8's old generation, where it is expensive to collect.

import { putBytes, putUint16, uint16At } from '../../runtime/byte-fields.ts'

type RowBytes = { readonly key: Uint8Array; readonly value: Uint8Array }

// A block has rows in this layout: key length u16 | value length u16 | key | value
type Block = { readonly bytes: Buffer; usedBytes: number }

const lengthsSize = 2 + 2
const blockBytes = { first: 1024, later: 64 * 1024 } as const

export class PackedRows {
  readonly #blocks: Block[] = []
  /** The lowest and highest first byte of the keys, which is the number of a row's table. */
  #firstTable = 255
  #lastTable = 0

  /** Copies a row into the list. Key and value must each be shorter than 64 KiB. */
  add(key: Uint8Array, value: Uint8Array): void {
    const size = lengthsSize + key.length + value.length
    let block = this.#blocks.at(-1)
    if (block === undefined || block.usedBytes + size > block.bytes.length) {
      const bytes = Buffer.allocUnsafeSlow(Math.max(size, block ? blockBytes.later : blockBytes.first))
      block = { bytes, usedBytes: 0 }
      this.#blocks.push(block)
    }
    const { bytes, usedBytes } = block
    const keyStart = putUint16(bytes, putUint16(bytes, usedBytes, key.length), value.length)
    block.usedBytes = putBytes(bytes, putBytes(bytes, keyStart, key), value)
    this.#firstTable = Math.min(this.#firstTable, key[0] ?? 0)
    this.#lastTable = Math.max(this.#lastTable, key[0] ?? 0)
  }

  /** False if no row's name (`rowName`) can lie between these names. */
  mayOverlap(from: string, to: string): boolean {
    return (from.codePointAt(0) ?? 0) <= this.#lastTable && (to.codePointAt(0) ?? 0) >= this.#firstTable
  }

  /** Yields the rows in the order of their addition. */
  *[Symbol.iterator](): Generator<RowBytes, void> {
    for (const { bytes, usedBytes } of this.#blocks)
      for (let at = 0; at < usedBytes; at += lengthsSize + uint16At(bytes, at) + uint16At(bytes, at + 2))
        yield new PackedRow(bytes, at)
  }
}

/** Creates its views on each access, because a view takes more memory than the row. */
class PackedRow implements RowBytes {
  readonly replacedBytes = 0
  readonly #block: Buffer
  readonly #start: number

  constructor(block: Buffer, start: number) {
    this.#block = block
    this.#start = start
  }

  get key(): Uint8Array {
    return new Uint8Array(this.#block.buffer, this.#start + lengthsSize, uint16At(this.#block, this.#start))
  }

  get value(): Uint8Array {
    const valueStart = this.#start + lengthsSize + uint16At(this.#block, this.#start)
    return new Uint8Array(this.#block.buffer, valueStart, uint16At(this.#block, this.#start + 2))
  }
}
