// Reads effects where they lie in their entry. Long lists stay bytes, because 100,000 objects would block the thread and fill its
// heap (`safety.md`, rule 22).
//
// It takes only valid items in the form that encoders write. Anything else is left to `effectsShape`, which has the rules.

import { latin1At } from '../../runtime/byte-fields.ts'
import { lastExpiry, maxKeyBytes } from '../model/bounds.ts'
import { type Effect, type Expectation, PackedParts } from '../model/programs.ts'
import { expectationNumbers } from './program-shapes.ts'

const noBytes = new Uint8Array()

/** Reads MessagePack. After anything unexpected `isValid` is false, and all results are meaningless. */
class Cursor {
  at: number
  isValid = true
  readonly #source: Buffer
  readonly #end: number
  /** Whether it only checks. Bytes and texts are empty then, because their views take most of the time. */
  readonly #isDry: boolean

  constructor(source: Buffer, at: number, end: number, isDry: boolean) {
    this.#source = source
    this.at = at
    this.#end = end
    this.#isDry = isDry
  }

  /** A cursor that makes views and texts. */
  from(at: number): Cursor {
    return new Cursor(this.#source, at, this.#end, false)
  }

  /** Takes the next byte if it is this one. */
  takes(byte: number): boolean {
    if (this.#source[this.at] !== byte) return false
    this.#skip(1)
    return true
  }

  require(condition: boolean): void {
    if (!condition) this.isValid = false
  }

  arrayLength(): number {
    const head = this.#uint(1)
    if (head === 0xdc) return this.#uint(2)
    this.require(head >> 4 === 0x9)
    return head & 0x0f
  }

  count(): number {
    const head = this.#uint(1)
    if (head < 0x80) return head
    if (head >= 0xcc && head <= 0xce) return this.#uint(1 << (head - 0xcc))
    const start = this.#skip(8)
    const number = head === 0xcb && this.isValid ? this.#source.readDoubleBE(start) : 0
    this.require(number > 0 && Number.isSafeInteger(number))
    return number
  }

  expiry(): number | undefined {
    if (this.takes(0xc0)) return undefined
    const expires = this.count()
    this.require(expires > 0 && expires <= lastExpiry)
    return expires
  }

  bytes(maxLength = Number.POSITIVE_INFINITY): Uint8Array {
    const head = this.#uint(1)
    const length = head >= 0xc4 && head <= 0xc6 ? this.#uint(1 << (head - 0xc4)) : -1
    this.require(length >= 0 && length <= maxLength)
    const start = this.#skip(length)
    return this.#isDry ? noBytes : this.#source.subarray(start, this.at)
  }

  text(): string {
    const head = this.#uint(1)
    this.require(head === 0xd9 || head >> 5 === 0x5)
    const start = this.#skip(head === 0xd9 ? this.#uint(1) : head & 0x1f)
    if (!this.#isDry) return latin1At(this.#source, start, this.at)
    let bits = 0
    for (let at = start; at < this.at; at++) bits |= this.#source[at] ?? 0
    this.require(bits < 0x80)
    return ''
  }

  #uint(width: number): number {
    let number = 0
    for (let at = this.#skip(width); at < this.at; at++) number = number * 256 + (this.#source[at] ?? 0)
    return number
  }

  /** Returns where the skipped bytes begin. */
  #skip(length: number): number {
    const start = this.at
    this.at += length
    if (this.at > this.#end) this.isValid = false
    return start
  }
}

/** The five fields of effects for `effectsShape`, from `start` to `end`. Undefined if the general decoder must read them. */
export function readEffectsFields(bytes: Buffer, start: number, end: number): readonly unknown[] | undefined {
  const dry = new Cursor(bytes, start, end, true)
  const checked = <Field>(read: (cursor: Cursor) => Field): Field | undefined => {
    const cursor = dry.from(dry.at)
    read(dry)
    return dry.isValid ? read(cursor) : undefined
  }
  const token = checked((cursor) => cursor.text())
  const store = checked((cursor) => cursor.text())
  const expected = readParts(dry, readExpectation)
  const steps: PackedParts<Effect>[] = []
  for (let left = dry.arrayLength(); left > 0 && dry.isValid; left--) steps.push(readParts(dry, readEffect))
  const reply = checked((cursor) => cursor.bytes())
  return dry.isValid && dry.at === end ? [token, store, expected, steps, reply] : undefined
}

function readParts<Part extends Expectation | Effect>(
  dry: Cursor,
  read: (cursor: Cursor) => Part,
): PackedParts<Part> {
  const length = dry.arrayLength()
  const start = dry.at
  const counts: Partial<Record<Part['type'], number>> = {}
  for (let left = length; left > 0 && dry.isValid; left--) {
    const type: Part['type'] = read(dry).type
    counts[type] = (counts[type] ?? 0) + 1
  }
  return new PackedParts(length, counts, function* () {
    const cursor = dry.from(start)
    for (let left = length; left > 0; left--) yield read(cursor)
  })
}

function readExpectation(cursor: Cursor): Expectation {
  const length = cursor.arrayLength()
  const number = cursor.count()
  const key = cursor.bytes(maxKeyBytes)
  if (number === expectationNumbers.exists && length === 3) {
    const exists = cursor.takes(0xc3)
    cursor.require(exists || cursor.takes(0xc2))
    return { type: 'exists', key, exists }
  }
  if (number === expectationNumbers.revision && length === 4)
    return { type: 'revision', key, expires: cursor.expiry(), revision: cursor.count() }
  if (number === expectationNumbers.listing && length === 3)
    return { type: 'listing', key, digest: cursor.bytes() }
  cursor.require(number === expectationNumbers.content && length === 6)
  return {
    type: 'content',
    key,
    expires: cursor.expiry(),
    size: cursor.count(),
    fingerprint: cursor.bytes(),
    contentType: cursor.text(),
  }
}

function readEffect(cursor: Cursor): Effect {
  if (!cursor.takes(0x94)) return { type: 'delete', key: cursor.bytes(maxKeyBytes) }
  return {
    type: 'set',
    key: cursor.bytes(maxKeyBytes),
    value: cursor.bytes(),
    contentType: cursor.text(),
    expires: cursor.expiry(),
  }
}
