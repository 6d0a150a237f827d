// Many short rows in one buffer. A row with buffers of its own would wait for its batch long enough to be work for the garbage collector.

import { hashWithin, type RowHash } from '../rows/row-hash.ts'

/** Each row is its key and then its value. Nothing changes after construction. */
export class PackedRows {
  readonly #bytes: Uint8Array
  readonly #ends: readonly number[]
  readonly #valueSize: number

  /** `ends` has the offset after each row. Every value has `valueSize` bytes. */
  constructor(bytes: Uint8Array, ends: readonly number[], valueSize: number) {
    this.#bytes = bytes
    this.#ends = ends
    this.#valueSize = valueSize
  }

  get count(): number {
    return this.#ends.length
  }

  /** The size of all keys and values, in bytes. */
  get size(): number {
    return this.#ends.at(-1) ?? 0
  }

  /** Calls `take` with the hash that each row has in the digest. */
  eachHash(take: (hash: RowHash) => void): void {
    let start = 0
    for (const end of this.#ends) {
      take(hashWithin(this.#bytes, start, end - this.#valueSize, end))
      start = end
    }
  }

  /** Appends the rows to `rows` as views, or their deletes. */
  unpack(rows: { key: Uint8Array; value: Uint8Array | undefined }[], action: PackedAction): void {
    const { buffer, byteOffset } = this.#bytes
    const size = this.#valueSize
    let start = 0
    for (const end of this.#ends) {
      const key = new Uint8Array(buffer, byteOffset + start, end - size - start)
      const value = action === 'add' ? new Uint8Array(buffer, byteOffset + end - size, size) : undefined
      rows.push({ key, value })
      start = end
    }
  }
}

export type PackedAction = 'add' | 'delete'
