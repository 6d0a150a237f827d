// A fast MessagePack reader that decodes a command's fields directly from the bytes of its log entry. It
// handles only the types that nearly all commands use: arrays, bytes, small numbers and short texts. The
// library msgpackr is slower, because it needs a separate view for each command, and creates a new string for
// each token, store and content type.

import { asciiAt } from '../../runtime/byte-fields.ts'

/** The deepest nesting of arrays that the reader accepts. No valid command reaches it. */
const maxDepth = 8

/** One shared empty list, which saves an allocation because most commands have no conditions. */
const noFields: readonly unknown[] = []

const noBytes = new Uint8Array()

/**
 * Reads MessagePack values one after the other. After any unexpected byte, `isValid` is false and all results
 * are meaningless. A caller that has already read a value's type byte passes it as `typeByte`.
 */
export class FieldCursor {
  offset: number
  isValid = true
  readonly #source: Buffer
  readonly #end: number
  /**
   * If true, the cursor checks the input but does not decode it. It returns empty placeholders for bytes and
   * texts, because creating the real values takes most of the time.
   */
  readonly #validatesOnly: boolean

  constructor(source: Buffer, at: number, end: number, validatesOnly: boolean) {
    this.#source = source
    this.offset = at
    this.#end = end
    this.#validatesOnly = validatesOnly
  }

  /**
   * Returns a new cursor that starts at this offset. The new cursor always decodes bytes and texts, even if
   * this cursor only validates them.
   */
  cloneForDecodingFrom(at: number): FieldCursor {
    return new FieldCursor(this.#source, at, this.#end, false)
  }

  /** Consumes the next byte if it equals `byte`, and returns whether it did. */
  consumeIf(byte: number): boolean {
    if (this.#source[this.offset] !== byte) return false
    this.#skip(1)
    return true
  }

  invalidateUnless(condition: boolean): void {
    if (!condition) this.isValid = false
  }

  readArrayLength(typeByte = this.#readByte()): number {
    if (typeByte === 0xdc) return this.#readUint(2)
    this.invalidateUnless(typeByte >> 4 === 0x9)
    return typeByte & 0x0f
  }

  readCount(typeByte = this.#readByte()): number {
    if (typeByte < 0x80) return typeByte
    if (typeByte >= 0xcc && typeByte <= 0xce) return this.#readUint(1 << (typeByte - 0xcc))
    const start = this.#skip(8)
    const number = typeByte === 0xcb && this.isValid ? this.#source.readDoubleBE(start) : 0
    this.invalidateUnless(number > 0 && Number.isSafeInteger(number))
    return number
  }

  readBytes(maxLength = this.#end, typeByte = this.#readByte()): Uint8Array {
    const length = typeByte >= 0xc4 && typeByte <= 0xc6 ? this.#readUint(1 << (typeByte - 0xc4)) : -1
    this.invalidateUnless(length >= 0 && length <= maxLength)
    const start = this.#skip(length)
    return this.#validatesOnly ? noBytes : this.#source.subarray(start, this.offset)
  }

  readText(typeByte = this.#readByte()): string {
    this.invalidateUnless(typeByte === 0xd9 || typeByte >> 5 === 0x5)
    const start = this.#skip(typeByte === 0xd9 ? this.#readUint(1) : typeByte & 0x1f)
    if (!this.#validatesOnly) {
      const text = this.isValid ? asciiAt(this.#source, start, this.offset) : undefined
      this.invalidateUnless(text !== undefined)
      return text ?? ''
    }
    let bitwiseOrOfBytes = 0
    for (let at = start; at < this.offset; at++) bitwiseOrOfBytes |= this.#source[at] ?? 0
    this.invalidateUnless(bitwiseOrOfBytes < 0x80)
    return ''
  }

  /** Reads `length` fields. Each may be an array, a number, bytes, a text, null, true or false. */
  readFieldList(length: number, depth: number): readonly unknown[] {
    this.invalidateUnless(depth < maxDepth && length <= this.#end - this.offset)
    if (length === 0 || !this.isValid) return noFields
    const fields: unknown[] = new Array(length)
    for (let n = 0; n < length && this.isValid; n++) fields[n] = this.#readField(depth)
    return fields
  }

  skipFields(count: number): void {
    for (let n = 0; n < count && this.isValid; n++) this.#readField(0)
  }

  #readField(depth: number): unknown {
    const typeByte = this.#readByte()
    if (typeByte < 0x80) return typeByte
    if (typeByte >> 5 === 0x5 || typeByte === 0xd9) return this.readText(typeByte)
    if (typeByte >> 4 === 0x9 || typeByte === 0xdc)
      return this.readFieldList(this.readArrayLength(typeByte), depth + 1)
    if (typeByte >= 0xc4 && typeByte <= 0xc6) return this.readBytes(this.#end, typeByte)
    if (typeByte >= 0xcc && typeByte <= 0xce) return this.readCount(typeByte)
    this.invalidateUnless(typeByte === 0xc0 || typeByte === 0xc2 || typeByte === 0xc3)
    return typeByte === 0xc0 ? null : typeByte === 0xc3
  }

  #readByte(): number {
    return this.#source[this.#skip(1)] ?? 0
  }

  #readUint(width: number): number {
    let number = 0
    for (let at = this.#skip(width); at < this.offset; at++) number = number * 256 + (this.#source[at] ?? 0)
    return number
  }

  /** Skips `length` bytes, and returns the offset of the first skipped byte. */
  #skip(length: number): number {
    const start = this.offset
    this.offset += length
    if (this.offset > this.#end) this.isValid = false
    return start
  }
}

/**
 * Decodes the `count` fields between `start` and `end` exactly as msgpackr does. Byte fields are views of
 * `bytes`. Returns undefined for malformed input, and for any type except bytes, ASCII text, numbers from 0
 * to 2^32, null, true, false and arrays of these.
 */
export function readFields(
  bytes: Buffer,
  start: number,
  end: number,
  count: number,
): readonly unknown[] | undefined {
  const cursor = new FieldCursor(bytes, start, end, false)
  const fields = cursor.readFieldList(count, 0)
  return cursor.isValid && cursor.offset === end ? fields : undefined
}
