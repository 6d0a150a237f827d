// The primitive types of the wire format: integers, flags and byte strings. The writer fills one buffer, and
// the reader checks every length.

import assert from 'node:assert/strict'

import { ByteReader } from '../../runtime/byte-reader.ts'

/** Thrown for invalid bytes from a peer. The stream that carried them is reset. */
export class WireError extends Error {
  override readonly name = 'WireError'
}

/** The size of an integer on the wire: the lower 32 bits, then the upper 21 bits, little-endian. */
export const uint53Bytes = 8

const twoTo32 = 2 ** 32
const highBitsLimit = 2 ** 21

/** Fills a buffer whose exact size the caller has computed beforehand. */
export class WireWriter {
  readonly buffer: Buffer
  #offset = 0

  constructor(size: number) {
    this.buffer = Buffer.allocUnsafe(size)
  }

  get offset(): number {
    return this.#offset
  }

  byte(value: number): void {
    this.#offset = this.buffer.writeUInt8(value, this.#offset)
  }

  flag(value: boolean): void {
    this.byte(value ? 1 : 0)
  }

  uint32(value: number): void {
    this.#offset = this.buffer.writeUInt32LE(value, this.#offset)
  }

  /** Writes an integer from 0 to 2^53 - 1. */
  uint53(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) assert.fail(`not a whole number: ${value}`)
    this.buffer.writeUInt32LE(value % twoTo32, this.#offset)
    this.#offset = this.buffer.writeUInt32LE(Math.floor(value / twoTo32), this.#offset + 4)
  }

  bytes(value: Uint8Array): void {
    this.uint32(value.length)
    this.buffer.set(value, this.#offset)
    this.#offset += value.length
  }

  /**
   * Lets another encoder write directly into the buffer. `write` gets the buffer and the offset, and returns
   * the offset after its bytes.
   */
  writeWith(write: (target: Buffer, offset: number) => number): void {
    this.#offset = write(this.buffer, this.#offset)
  }

  /** Returns the buffer, which must be completely full. */
  finish(): Buffer {
    assert(this.#offset === this.buffer.length, 'a message fills exactly its computed size')
    return this.buffer
  }
}

/** Reads what a `WireWriter` has written. Throws `WireError` for anything else. */
export class WireReader extends ByteReader {
  constructor(source: Buffer, offset: number) {
    super(source, (fault) => new WireError(fault), offset)
  }

  flag(): boolean {
    const value = this.byte()
    if (value > 1) throw new WireError(`a flag of ${value}`)
    return value === 1
  }

  uint32(): number {
    return this.source.readUInt32LE(this.skip(4))
  }

  uint53(): number {
    const at = this.skip(uint53Bytes)
    const highBits = this.source.readUInt32LE(at + 4)
    if (highBits >= highBitsLimit) throw new WireError('a number above 2^53')
    return highBits * twoTo32 + this.source.readUInt32LE(at)
  }

  /** Reads a length-prefixed byte string. Returns a view of the source, not a copy. */
  bytes(): Buffer {
    return this.take(this.uint32())
  }
}
