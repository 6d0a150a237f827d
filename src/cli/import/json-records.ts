// Splits a stream of JSON into records, and buffers only one record at a time. A record is a top-level
// object, an item of a top-level array, or an item of the array `kvs` in an etcd export.
//
// This module only finds where each record begins and ends, and `JSON.parse` parses it. A streaming parser
// would give neither a record's line number, which errors need, nor its original text, which keeps numbers
// exact.

import { isUtf8 } from 'node:buffer'

import { maxLineBytes } from '../../store/model/bounds.ts'
import { encodingError, rowError } from './rows.ts'

export type JsonRecord = {
  /**
   * Where the record is in the file. An etcd export is one object with its keys in the array `kvs`.
   * `envelope` is that object without the array's items, and is emitted after them.
   */
  readonly origin: 'top' | 'array' | 'kvs' | 'envelope'
  readonly location: string
  readonly bytes: Buffer
  readonly fields: Readonly<Record<string, unknown>>
}

const [tab, lineFeed, carriageReturn, space, quote, comma, backslash] = Buffer.from('\t\n\r ",\\')
const [openArray, closeArray, openObject, closeObject] = Buffer.from('[]{}')

/**
 * The array `kvs` of an etcd export must begin within this many bytes of the start of its object. etcd writes
 * only a short header before it.
 */
const maxEnvelopeBytes = 4096

/**
 * Yields the records of a JSON stream, which must be UTF-8 without a byte order mark. Rejects with the line
 * of the first error.
 */
export async function* jsonRecords(chunks: AsyncIterable<Buffer>): AsyncGenerator<readonly JsonRecord[]> {
  const splitter = new Splitter()
  for await (const chunk of chunks) yield splitter.push(chunk)
  splitter.end()
}

type OpenRecord = Pick<JsonRecord, 'origin' | 'location'> & { readonly parts: Buffer[]; length: number }

type OpenList = {
  readonly line: number
  /**
   * If this list is the `kvs` array of an etcd export: the enclosing object, which continues after the list.
   */
  readonly envelope: OpenRecord | undefined
  items: number
  expected: 'item or end' | 'item' | 'comma or end'
}

class Splitter {
  #line = 1
  #isAfterCarriageReturn = false
  #currentList: OpenList | undefined
  #currentRecord: OpenRecord | undefined
  #depth = 0
  #isInString = false
  #isEscaped = false

  push(chunk: Buffer): readonly JsonRecord[] {
    const records: JsonRecord[] = []
    let at = 0
    while (at < chunk.length) {
      const record = this.#currentRecord
      if (record === undefined) {
        this.#readByteBetweenRecords(chunk[at])
        // If this byte has opened a record, the position stays, so that the next iteration reads the byte as
        // part of that record.
        if (this.#currentRecord === undefined) at += 1
        continue
      }
      const end = this.#scan(chunk, at, record)
      record.parts.push(chunk.subarray(at, end))
      record.length += end - at
      at = end
      if (record.length > maxLineBytes)
        throw rowError(record.location, `begins a JSON object that must end within ${maxLineBytes} bytes`)
      if (this.#depth > 0) continue
      if (this.#currentList?.envelope !== record) records.push(parseRecord(record))
      this.#currentRecord = undefined
    }
    return records
  }

  end(): void {
    if (this.#currentRecord !== undefined)
      throw rowError(
        this.#currentRecord.location,
        'begins a JSON object that never ends: the file is truncated or malformed',
      )
    if (this.#currentList !== undefined)
      throw rowError(`line ${this.#line}`, 'ends inside a JSON array: the file is truncated')
  }

  #countLine(byte: number | undefined): void {
    if (byte === carriageReturn || (byte === lineFeed && !this.#isAfterCarriageReturn)) this.#line += 1
    this.#isAfterCarriageReturn = byte === carriageReturn
  }

  #readByteBetweenRecords(byte: number | undefined): void {
    this.#countLine(byte)
    if (byte === space || byte === lineFeed || byte === carriageReturn || byte === tab) return
    const list = this.#currentList
    const line = `line ${this.#line}`
    if (list === undefined) {
      if (byte === openArray) this.#openList(undefined)
      else if (byte === openObject)
        this.#currentRecord = { origin: 'top', location: line, parts: [], length: 0 }
      else throw rowError(line, 'must be a JSON object')
    } else if (byte === closeArray) {
      if (list.expected === 'item')
        throw rowError(line, 'ends an array after a trailing comma, which JSON does not allow')
      this.#currentList = undefined
      if (list.envelope === undefined) return
      this.#currentRecord = { ...list.envelope, origin: 'envelope' }
      this.#depth = 2
    } else if (list.expected === 'comma or end') {
      if (byte !== comma) throw rowError(line, `must have a comma or ] after item ${list.items}`)
      list.expected = 'item'
    } else {
      list.items += 1
      list.expected = 'comma or end'
      const location = this.#line === list.line ? `${line}, item ${list.items}` : line
      if (byte !== openObject)
        throw rowError(location, 'must be a JSON object such as {"key": "a", "value": "b"}')
      this.#currentRecord = {
        origin: list.envelope === undefined ? 'array' : 'kvs',
        location,
        parts: [],
        length: 0,
      }
    }
  }

  #openList(envelope: OpenRecord | undefined): void {
    this.#currentList = { line: this.#line, envelope, items: 0, expected: 'item or end' }
    this.#depth = 0
  }

  /**
   * Scans the bytes of the current record in this chunk, and returns the position at which it has stopped. It
   * stops after the record's end, after the bracket that opens etcd's array `kvs`, or at the chunk's end.
   */
  #scan(chunk: Buffer, start: number, record: OpenRecord): number {
    for (let at = start; at < chunk.length; at++) {
      const byte = chunk[at]
      if (this.#isInString) {
        if (byte === quote && !this.#isEscaped) this.#isInString = false
        this.#isEscaped = byte === backslash && !this.#isEscaped
        continue
      }
      this.#countLine(byte)
      if (byte === quote) this.#isInString = true
      else if (byte === closeObject || byte === closeArray) this.#depth -= 1
      else if (
        byte === openArray &&
        this.#depth === 1 &&
        opensEtcdKvsArray(record, chunk.subarray(start, at))
      )
        this.#openList(record)
      else if (byte === openObject || byte === openArray) this.#depth += 1
      if (this.#depth === 0) return at + 1
    }
    return chunk.length
  }
}

function opensEtcdKvsArray({ origin, parts, length }: OpenRecord, last: Buffer): boolean {
  if (origin !== 'top' || length + last.length > maxEnvelopeBytes) return false
  return /[{,]\s*"kvs"\s*:\s*$/.test(Buffer.concat([...parts, last]).toString())
}

function parseRecord({ origin, location, parts }: OpenRecord): JsonRecord {
  const bytes = (parts.length === 1 ? parts[0] : undefined) ?? Buffer.concat(parts)
  if (!isUtf8(bytes)) throw encodingError(location)
  try {
    return { origin, location, bytes, fields: JSON.parse(bytes.toString()) }
  } catch {
    // The parser's message is left out, because it quotes the data, which may be secret.
    throw rowError(
      location,
      'begins an object that is not valid JSON: look for a trailing comma, a comment, NaN or a missing quote',
    )
  }
}
