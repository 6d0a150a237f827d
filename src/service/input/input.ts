// Reads and validates the fields of an operation that a client has sent. Every error names its field.

import { defaultContentType } from '../../protocol/rest.ts'
import { malformedKey } from '../limits.ts'
import { invalid } from '../refusals.ts'
import type { ExpiryInput } from './expiry.ts'
import { storedContentType } from './media-type.ts'

/** How one protocol encodes the fields of an operation, and which values it accepts. */
export type InputDialect = {
  /** If true, byte strings arrive as base64 text, as they do in JSON. */
  readonly base64: boolean
  /** If true, a transaction may have packed writes, and gets packed results (`protocol/packed-writes.ts`). */
  readonly isPacked?: boolean
}

type Fields = Readonly<Record<string, unknown>>

export function isObject(raw: unknown): raw is Fields {
  return typeof raw === 'object' && raw !== null && !Array.isArray(raw) && !(raw instanceof Uint8Array)
}

/** Reads typed fields from one untrusted object. The methods throw `invalid-request` or `invalid-key`. */
export class InputReader {
  readonly #fields: Fields
  readonly #dialect: InputDialect

  constructor(fields: Fields, dialect: InputDialect) {
    this.#fields = fields
    this.#dialect = dialect
  }

  get op(): unknown {
    return this.#fields['op']
  }

  has(name: string): boolean {
    return this.#fields[name] !== undefined
  }

  allowOnly(allowedNames: ReadonlySet<string>): void {
    for (const name in this.#fields) {
      if (!allowedNames.has(name) && Object.hasOwn(this.#fields, name))
        throw invalid(name, `Unknown field ${name}`)
    }
  }

  /** Returns the name of the one field among `names` that is given. Throws if none or several are given. */
  exactlyOneOf<Name extends string>(names: readonly Name[], isGiven: FieldTest = isPresent): Name {
    let presentName: Name | undefined
    for (const name of names) {
      if (!isGiven(this.#fields[name], name)) continue
      if (presentName !== undefined) throw notExactlyOneError(name, names)
      presentName = name
    }
    if (presentName === undefined) throw notExactlyOneError(names[0], names)
    return presentName
  }

  string(name: string): string {
    const value = this.#fields[name]
    if (typeof value === 'string') return value
    throw invalid(name, value === undefined ? `The field ${name} is missing` : `${name} must be a string`)
  }

  utf8(name: string): Uint8Array {
    return Buffer.from(this.text(name))
  }

  /** Reads a string that UTF-8 can represent. */
  text(name: string): string {
    const text = this.string(name)
    if (text.isWellFormed()) return text
    throw name === 'key' ? malformedKey() : invalid(name, `${name} must be well-formed Unicode`)
  }

  boolean(name: string): boolean {
    const value = this.#fields[name]
    if (typeof value === 'boolean') return value
    throw invalid(name, `${name} must be true or false`)
  }

  /**
   * Reads an integer of at least `min`. A bigint is accepted too, because MessagePack encoders may write
   * small numbers with 64 bits.
   */
  integer(name: string, min: number): number {
    const value = this.#fields[name]
    const numericValue = typeof value === 'bigint' ? Number(value) : value
    if (typeof numericValue === 'number' && Number.isSafeInteger(numericValue) && numericValue >= min)
      return numericValue
    throw invalid(name, `${name} must be an integer of at least ${min}`)
  }

  /**
   * Reads a signed 64-bit integer. The client sends a number, or a decimal string where a number would not be
   * exact.
   */
  int64(name: string): bigint {
    const value = this.#fields[name]
    const isExactInteger =
      typeof value === 'bigint' ||
      (typeof value === 'number' && Number.isSafeInteger(value)) ||
      (typeof value === 'string' && /^(?:0|-?[1-9]\d{0,18})$/.test(value))
    if (isExactInteger && BigInt.asIntN(64, BigInt(value)) === BigInt(value)) return BigInt(value)
    throw invalid(name, `${name} must be a signed 64-bit integer, and a decimal string beyond 2^53`)
  }

  bytes(name: string): Uint8Array {
    const value = this.#fields[name]
    if (!this.#dialect.base64) {
      if (value instanceof Uint8Array) return value
      throw invalid(name, `${name} must be a byte string`)
    }
    const decodedBytes = typeof value === 'string' ? fromBase64(value) : undefined
    if (decodedBytes !== undefined) return decodedBytes
    throw invalid(name, `${name} must be base64 (RFC 4648, 4), with its padding`)
  }

  expiry(): ExpiryInput {
    return {
      ttl: this.#optionalString('ttl'),
      expires: this.#optionalString('expires'),
      // A null lease is refused, because a lease is a condition of its write.
      lease: this.has('lease') ? this.string('lease') : undefined,
    }
  }

  /** Reads a value and its content type from one of the fields `value`, `text` and `json`. */
  valueAndContentType(): { readonly value: Uint8Array; readonly contentType: string } {
    // Beside the field with the value, the other two may be null. Alone, `json: null` is a value.
    const isJsonAlone = this.has('json') && !this.has('value') && !this.has('text')
    const name = isJsonAlone ? 'json' : this.exactlyOneOf(contentFields, isNotNull)
    const contentType = this.#optionalString('contentType') ?? defaultContentTypes[name]
    const value =
      name === 'value' ? this.bytes(name) : name === 'text' ? this.utf8(name) : this.#jsonTextBytes()
    return { value, contentType: storedContentType(contentType, 'contentType') }
  }

  /** Reads the content type of values that arrive as bytes. */
  contentType(): string {
    return storedContentType(this.#optionalString('contentType') ?? defaultContentType, 'contentType')
  }

  /**
   * Returns the JSON text of the field `json`. The body's decoder has already converted the field to that
   * text, or to an error if JSON cannot represent the value.
   */
  #jsonTextBytes(): Uint8Array {
    const { json } = this.#fields
    if (json instanceof Uint8Array) return json
    throw json instanceof Error ? json : invalid('json', 'json must be encoded: use op.setJson')
  }

  /** A null counts as absent, because many languages write an absent field so. Not for conditions. */
  #optionalString(name: string): string | undefined {
    return isNotNull(this.#fields[name], name) ? this.string(name) : undefined
  }
}

type FieldTest = (value: unknown, name: string) => boolean

const isPresent: FieldTest = (value) => value !== undefined

const jsonNull = Buffer.from('null')

/** Whether a field is neither absent nor null. The field `json` arrives as JSON text. */
const isNotNull: FieldTest = (value, name) =>
  name === 'json' && value instanceof Uint8Array ? !jsonNull.equals(value) : (value ?? null) !== null

function notExactlyOneError(field: string | undefined, names: readonly string[]): Error {
  return invalid(field, `Exactly one of ${names.join(', ')} must be given`)
}

const contentFields = ['value', 'text', 'json'] as const

const defaultContentTypes = {
  value: defaultContentType,
  text: 'text/plain; charset=utf-8',
  json: 'application/json',
}

/**
 * Decodes base64, and returns undefined for invalid text. The checks are needed because Node's decoder
 * silently skips characters that are not base64.
 */
function fromBase64(text: string): Buffer | undefined {
  if (text.length % 4 !== 0 || text.includes('-') || text.includes('_')) return undefined
  const paddingLength = text.endsWith('==') ? 2 : text.endsWith('=') ? 1 : 0
  const decodedBytes = Buffer.from(text, 'base64')
  return decodedBytes.length === (text.length / 4) * 3 - paddingLength ? decodedBytes : undefined
}
