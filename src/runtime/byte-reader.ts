// A bounds-checked reader for numbers and byte strings in a file or a message. The file also writes varints:
// unsigned integers with seven bits per byte, lowest first.

import assert from 'node:assert/strict'

/**
 * Reads bytes from front to back. On malformed input it passes a description to `createError`, and throws the
 * result.
 */
export class ByteReader {
  protected readonly source: Buffer
  readonly #createError: (fault: string) => Error
  #offset: number

  constructor(source: Buffer, createError: (fault: string) => Error, at = 0) {
    this.source = source
    this.#createError = createError
    this.#offset = at
  }

  /** The number of bytes that were not read yet. */
  get remainingBytes(): number {
    return this.source.length - this.#offset
  }

  byte(): number {
    const byte = this.source[this.#offset]
    if (byte === undefined) throw this.malformedError('it ends too early')
    this.#offset += 1
    return byte
  }

  varint(): number {
    let value = 0
    for (let factor = 1; factor <= 2 ** 49; factor *= 128) {
      const byte = this.byte()
      value += (byte & 127) * factor
      if (byte < 128) {
        if (value > Number.MAX_SAFE_INTEGER) break
        return value
      }
    }
    throw this.malformedError('a number is too large')
  }

  /** Reads a big-endian unsigned integer of `width` bytes. */
  uint(width: 1 | 2 | 4 | 6): number {
    return this.source.readUIntBE(this.skip(width), width)
  }

  /** Reads `length` bytes. Returns a view, not a copy. */
  take(length: number): Buffer {
    const start = this.skip(length)
    return this.source.subarray(start, start + length)
  }

  /** Reads a byte string with a varint length prefix. Returns a view, not a copy. */
  lengthPrefixedBytes(): Buffer {
    return this.take(this.varint())
  }

  /** Throws if unread bytes remain. */
  requireEnd(): void {
    if (this.remainingBytes !== 0) throw this.malformedError(`${this.remainingBytes} bytes too many`)
  }

  /** Returns the reader's error for malformed input, for callers that find an invalid value. */
  malformedError(description: string): Error {
    return this.#createError(description)
  }

  /** Advances by `length` bytes, and returns the offset at which they begin. */
  protected skip(length: number): number {
    const start = this.#offset
    if (length > this.source.length - start) throw this.malformedError('it ends too early')
    this.#offset = start + length
    return start
  }
}

/** How many bytes `writeVarint` writes. */
export function varintSize(value: number): number {
  let size = 1
  for (let remainingValue = value; remainingValue >= 128; remainingValue = Math.floor(remainingValue / 128))
    size += 1
  return size
}

/** Writes a number from 0 to 2^53 - 1, and returns the offset after it. */
export function writeVarint(target: Uint8Array, offset: number, value: number): number {
  assert(Number.isSafeInteger(value) && value >= 0, 'a varint is a natural number')
  let at = offset
  let remainingValue = value
  // Large values are split by division, because JavaScript's bit operators work only on signed 32-bit
  // numbers.
  while (remainingValue >= 2 ** 31) {
    target[at++] = (remainingValue % 128) | 128
    remainingValue = Math.floor(remainingValue / 128)
  }
  while (remainingValue >= 128) {
    target[at++] = (remainingValue & 127) | 128
    remainingValue >>>= 7
  }
  target[at] = remainingValue
  return at + 1
}
