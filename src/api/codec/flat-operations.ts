// Checks and decodes the usual MessagePack body of a batch in one pass: `operations`, whose fields have no lists, maps or `json`.
//
// It refuses nothing. Any other body, and any fault, is left to the general decoder, so a body means the same either way.

import { isUtf8 } from 'node:buffer'
import { operationLimits } from '../../protocol/rest.ts'

/** The sizes of negative and 64-bit integers and of floating-point numbers, by their type byte. */
const numberSizes: Readonly<Record<number, number>> = {
  202: 5,
  203: 9,
  207: 9,
  208: 2,
  209: 3,
  210: 5,
  211: 9,
}

/** Values are views of `body`. `unpackNumber` decodes a number that is no 32-bit unsigned integer. */
export function readFlatOperations(
  body: Buffer,
  unpackNumber: (bytes: Buffer) => unknown,
): { readonly operations: readonly object[] } | undefined {
  const operations = new FlatReader(body, unpackNumber).operations()
  return operations && { operations }
}

/** Its methods return undefined for what it does not read. */
class FlatReader {
  readonly #body: Buffer
  readonly #unpackNumber: (bytes: Buffer) => unknown
  #at = 0
  /** The last text at each position of an operation. Operations mostly repeat their names, store and content type, and so share them. */
  readonly #texts: string[] = new Array(30).fill('')

  constructor(body: Buffer, unpackNumber: (bytes: Buffer) => unknown) {
    this.#body = body
    this.#unpackNumber = unpackNumber
  }

  operations(): object[] | undefined {
    if (this.#fieldCount() !== 1 || this.#value(0) !== 'operations') return undefined
    const head = this.#uint(1)
    const count = head >> 4 === 0x9 ? head & 0x0f : head === 0xdc ? this.#uint(2) : undefined
    if (count === undefined || count > operationLimits.operations) return undefined
    const operations = new Array<object>(count)
    for (let n = 0; n < count; n++) {
      const operation = this.#operation()
      if (operation === undefined) return undefined
      operations[n] = operation
    }
    // A read past the end finds zeros. This comparison notices it.
    return this.#at === this.#body.length ? operations : undefined
  }

  #operation(): object | undefined {
    const count = this.#fieldCount()
    if (count === undefined || 2 * count > this.#texts.length) return undefined
    const operation: Record<string, unknown> = {}
    for (let n = 0; n < count; n++) {
      const name = this.#value(2 * n)
      if (typeof name !== 'string' || name === 'json' || name === '__proto__') return undefined
      const value = this.#value(2 * n + 1)
      if (value === undefined) return undefined
      operation[name] = value
    }
    return operation
  }

  #fieldCount(): number | undefined {
    const head = this.#uint(1)
    return head >> 4 === 0x8 ? head & 0x0f : head === 0xde ? this.#uint(2) : undefined
  }

  #value(position: number): unknown {
    const head = this.#uint(1)
    if (head < 0x80) return head
    if (head >= 0xe0) return head - 0x100
    if (head >= 0xa0 && head < 0xc0) return this.#text(head & 0x1f, position)
    if (head >= 0xd9 && head <= 0xdb) return this.#text(this.#uint(1 << (head - 0xd9)), position)
    if (head >= 0xc4 && head <= 0xc6) return this.#bytes(this.#uint(1 << (head - 0xc4)))
    if (head >= 0xcc && head <= 0xce) return this.#uint(1 << (head - 0xcc))
    if (head === 0xc0) return null
    if (head === 0xc2 || head === 0xc3) return head === 0xc3
    this.#at -= 1
    const number = this.#bytes(numberSizes[head] ?? Number.POSITIVE_INFINITY)
    return number && this.#unpackNumber(number)
  }

  #uint(width: number): number {
    let number = 0
    for (let left = width; left > 0; left--) number = number * 256 + (this.#body[this.#at++] ?? 0)
    return number
  }

  #bytes(length: number): Buffer | undefined {
    const start = this.#at
    if (length > this.#body.length - start) return undefined
    this.#at += length
    return this.#body.subarray(start, this.#at)
  }

  #text(length: number, position: number): string | undefined {
    const body = this.#body
    const start = this.#at
    const last = this.#texts[position] ?? ''
    if (length > body.length - start) return undefined
    this.#at += length
    if (last.length === length && isAsciiOf(last, body, start)) return last
    const text = body.toString('utf8', start, this.#at)
    // Decoding replaces every invalid byte by this character.
    if (text.includes('\ufffd') && !isUtf8(body.subarray(start, this.#at))) return undefined
    if (length <= maxSharedBytes) this.#texts[position] = text
    return text
  }
}

/** Longer texts are not compared, because decoding them again is faster. */
const maxSharedBytes = 64

function isAsciiOf(text: string, bytes: Buffer, start: number): boolean {
  // From the end, where keys differ.
  for (let n = text.length - 1; n >= 0; n--) {
    const code = text.charCodeAt(n)
    if (code !== bytes[start + n] || code >= 0x80) return false
  }
  return true
}
