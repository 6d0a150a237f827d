// Splits a stream of JSON into records, and buffers only one record at a time. A record is a top-level
// object, an item of a top-level array, or an item of the array `kvs` in an etcd export.
//
// This module only finds where each record begins and ends, and `JSON.parse` parses it. A streaming parser
// would give neither a record's line number, which errors need, nor its original text, which keeps numbers
// exact.

import { isUtf8 } from 'node:buffer'

import { maxExportLineBytes } from '../../store/model/bounds.ts'
import { encodingError, rowError } from './rows.ts'

export type JsonRecord = {
  /**
   * Where the record is in the file. An etcd export is one object with its keys in the array `kvs`.
   * `envelope` is that object without the array's items, and is emitted after them.
   */
  readonly containedIn: 'top' | 'array' | 'kvs' | 'envelope'
  readonly location: string
  readonly bytes: Buffer
  readonly fields: Readonly<Record<string, unknown>>
}

const quote = 0x22
const [tab, lineFeed, carriageReturn, space, comma, backslash] = Buffer.from('\t\n\r ,\\')
const [openArray, closeArray, openObject, closeObject] = Buffer.from('[]{}')

/**
 * The array `kvs` of an etcd export must begin within this many bytes of the start of its object. etcd writes
 * only a short header before it.
 */
const maxBytesBeforeKvsArray = 4096

/**
 * Yields the records of a JSON stream, which must be UTF-8 without a byte order mark. Rejects with the line
 * of the first error.
 */
export async function* jsonRecords(chunks: AsyncIterable<Buffer>): AsyncGenerator<readonly JsonRecord[]> {
  const splitter = new RecordSplitter()
  for await (const chunk of chunks) yield splitter.push(chunk)
  splitter.end()
}

type UnfinishedRecord = Pick<JsonRecord, 'containedIn' | 'location'> & {
  readonly chunks: Buffer[]
  byteLength: number
}

type UnfinishedList = {
  readonly startLine: number
  /**
   * If this list is the `kvs` array of an etcd export: the enclosing object, which continues after the list.
   */
  readonly enclosingObject: UnfinishedRecord | undefined
  itemCount: number
  expectedNext: 'item or end' | 'item' | 'comma or end'
}

class RecordSplitter {
  #line = 1
  #isAfterCarriageReturn = false
  #currentList: UnfinishedList | undefined
  #currentRecord: UnfinishedRecord | undefined
  #bracketDepth = 0
  #isInString = false
  #isEscaped = false

  push(chunk: Buffer): readonly JsonRecord[] {
    const records: JsonRecord[] = []
    let offset = 0
    while (offset < chunk.length) {
      const record = this.#currentRecord
      if (record === undefined) {
        this.#readByteBetweenRecords(chunk[offset])
        // If this byte has opened a record, the position stays, so that the next iteration reads the byte as
        // part of that record.
        if (this.#currentRecord === undefined) offset += 1
        continue
      }
      const endOffset = this.#scanRecordBytes(chunk, offset, record)
      record.chunks.push(chunk.subarray(offset, endOffset))
      record.byteLength += endOffset - offset
      offset = endOffset
      if (record.byteLength > maxExportLineBytes)
        throw rowError(
          record.location,
          `begins a JSON object that must end within ${maxExportLineBytes} bytes`,
        )
      if (this.#bracketDepth > 0) continue
      if (this.#currentList?.enclosingObject !== record) records.push(parseRecord(record))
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
    const lineLocation = `line ${this.#line}`
    if (list === undefined) {
      if (byte === openArray) this.#openList(undefined)
      else if (byte === openObject)
        this.#currentRecord = { containedIn: 'top', location: lineLocation, chunks: [], byteLength: 0 }
      else throw rowError(lineLocation, 'must be a JSON object')
    } else if (byte === closeArray) {
      if (list.expectedNext === 'item')
        throw rowError(lineLocation, 'ends an array after a trailing comma, which JSON does not allow')
      this.#currentList = undefined
      if (list.enclosingObject === undefined) return
      this.#currentRecord = { ...list.enclosingObject, containedIn: 'envelope' }
      this.#bracketDepth = 2
    } else if (list.expectedNext === 'comma or end') {
      if (byte !== comma) throw rowError(lineLocation, `must have a comma or ] after item ${list.itemCount}`)
      list.expectedNext = 'item'
    } else {
      list.itemCount += 1
      list.expectedNext = 'comma or end'
      const location =
        this.#line === list.startLine ? `${lineLocation}, item ${list.itemCount}` : lineLocation
      if (byte !== openObject)
        throw rowError(location, 'must be a JSON object such as {"key": "a", "value": "b"}')
      this.#currentRecord = {
        containedIn: list.enclosingObject === undefined ? 'array' : 'kvs',
        location,
        chunks: [],
        byteLength: 0,
      }
    }
  }

  #openList(enclosingObject: UnfinishedRecord | undefined): void {
    this.#currentList = { startLine: this.#line, enclosingObject, itemCount: 0, expectedNext: 'item or end' }
    this.#bracketDepth = 0
  }

  /**
   * Scans the bytes of the current record in this chunk, and returns the position at which it has stopped. It
   * stops after the record's end, after the bracket that opens etcd's array `kvs`, or at the chunk's end.
   */
  #scanRecordBytes(chunk: Buffer, startOffset: number, record: UnfinishedRecord): number {
    for (let offset = startOffset; offset < chunk.length; offset++) {
      if (this.#isInString) {
        offset = this.#skipString(chunk, offset)
        continue
      }
      const byte = chunk[offset]
      this.#countLine(byte)
      if (byte === quote) this.#isInString = true
      else if (byte === closeObject || byte === closeArray) this.#bracketDepth -= 1
      else if (
        byte === openArray &&
        this.#bracketDepth === 1 &&
        opensEtcdKvsArray(record, chunk.subarray(startOffset, offset))
      )
        this.#openList(record)
      else if (byte === openObject || byte === openArray) this.#bracketDepth += 1
      if (this.#bracketDepth === 0) return offset + 1
    }
    return chunk.length
  }

  /**
   * Returns the position of the quote that ends the current string, or the chunk's end. It searches for quotes
   * instead of reading each byte, because most bytes of a file are in strings.
   */
  #skipString(chunk: Buffer, startOffset: number): number {
    let from = this.#isEscaped ? startOffset + 1 : startOffset
    for (;;) {
      const quoteOffset = chunk.indexOf(quote, from)
      const end = quoteOffset === -1 ? chunk.length : quoteOffset
      let firstBackslash = end
      while (firstBackslash > from && chunk[firstBackslash - 1] === backslash) firstBackslash -= 1
      const isEndEscaped = (end - firstBackslash) % 2 === 1
      if (quoteOffset === -1 || !isEndEscaped) {
        this.#isInString = quoteOffset === -1
        this.#isEscaped = isEndEscaped
        return end
      }
      from = end + 1
    }
  }
}

function opensEtcdKvsArray(
  { containedIn, chunks, byteLength }: UnfinishedRecord,
  lastChunk: Buffer,
): boolean {
  if (containedIn !== 'top' || byteLength + lastChunk.length > maxBytesBeforeKvsArray) return false
  return /[{,]\s*"kvs"\s*:\s*$/.test(Buffer.concat([...chunks, lastChunk]).toString())
}

function parseRecord({ containedIn, location, chunks }: UnfinishedRecord): JsonRecord {
  const bytes = (chunks.length === 1 ? chunks[0] : undefined) ?? Buffer.concat(chunks)
  if (!isUtf8(bytes)) throw encodingError(location)
  try {
    return { containedIn, location, bytes, fields: JSON.parse(bytes.toString()) }
  } catch {
    // The parser's message is left out, because it quotes the data, which may be secret.
    throw rowError(
      location,
      'begins an object that is not valid JSON: look for a trailing comma, a comment, NaN or a missing quote',
    )
  }
}
