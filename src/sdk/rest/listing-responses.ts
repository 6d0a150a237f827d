// Reads the rows of a page, a streamed listing or many gets. Nodes up to 0.8.0 send no frames.

import type { ListedKey } from '../../protocol/keys.ts'
import { msgpackType, ndjsonType } from '../../protocol/rest.ts'
import { decodeFrame, type Frame, FrameSplitter, type Row, rowFramesType } from '../../protocol/row-frames.ts'
import {
  type ResponseFields,
  readBoolean,
  readInteger,
  readObjectList,
  readOptional,
  readString,
  readStrings,
  requireFields,
} from '../model/fields.ts'
import type { GetOperation } from '../model/operations.ts'
import {
  fromBase64,
  type ListedEntry,
  readExpiryField,
  type TransactionOutcome,
  type TransactionRequest,
} from '../model/results.ts'
import { isInstance } from '../support/runtime.ts'
import { LineSplitter } from '../transport/byte-lines.ts'
import type { ResponseHeaders } from '../transport/exchange.ts'
import { malformedBodyError, parseResponse } from '../transport/responses.ts'
import type { HttpResponse } from '../transport/retry-rules.ts'

export const typesForGets = `${rowFramesType}, ${msgpackType}`
export const pageHeaders = { Accept: `${rowFramesType}, application/json` } as const
export const streamHeaders = { Accept: `${rowFramesType}, ${ndjsonType}` } as const

type RowPage = {
  readonly rows: readonly Row[]
  readonly cursor: string | undefined
  readonly revision: number
}

/** Throws `internal` if the response is invalid. */
export function readPage(response: HttpResponse): RowPage {
  const { batchOperationResult: result, headers, body } = response
  const frame = result === undefined ? hasFrames(headers) && body : result['value']
  if (!isInstance(frame, 'Uint8Array'))
    return parseResponse(response, false, (page) => pageOf(rowsOf(page), page))
  return parseFrame(response, frame, pageOf)
}

/** Reads the response to a transaction that has only gets. Undefined if the response is no frame. */
export function readFramedGets(
  response: HttpResponse,
  { onSuccess, onFailure }: TransactionRequest,
): TransactionOutcome | undefined {
  if (!hasFrames(response.headers)) return undefined
  return parseFrame(response, response.body, (rows, fields) => {
    const succeeded = readBoolean(fields, 'succeeded')
    const gets = (succeeded ? onSuccess : onFailure) as readonly GetOperation[]
    if (rows.length !== gets.length) throw new Error(`${gets.length} operations have ${rows.length} results`)
    const results = rows.map((row, at) => {
      const { value, revision, contentType } = row
      const entry =
        value && withExpiryAndLease({ key: gets[at]?.key ?? '', value, revision, contentType }, row)
      return { op: 'get', entry } as const
    })
    return { succeeded, revision: readInteger(fields, 'revision'), results }
  })
}

function parseFrame<Result>(
  response: HttpResponse,
  frame: Uint8Array,
  parse: (rows: readonly Row[], fields: ResponseFields) => Result,
): Result {
  try {
    const { rows, fields } = decodeFrame(frame)
    return parse(rows, requireFields(fields))
  } catch (cause) {
    throw malformedBodyError(response, false, cause)
  }
}

function pageOf(rows: readonly Row[], fields: ResponseFields): RowPage {
  const { cursor } = readOptional(fields, 'cursor', readString)
  return { rows, cursor, revision: readInteger(fields, 'revision') }
}

function rowsOf(page: ResponseFields): readonly Row[] {
  const { prefixes = [] } = readOptional(page, 'prefixes', readStrings)
  return [...readObjectList(page, 'keys').map(readRow), ...prefixes.map(prefixRow)]
}

/** Takes the next chunk of a body, and yields the frames that it completes. Throws for an invalid one. */
type StreamDecoder = (chunk: Uint8Array) => Iterable<Frame>

/** Lines of JSON become frames too: a line that is neither a key nor a prefix is the `fields` of its frame. */
export function createStreamDecoder(headers: ResponseHeaders): StreamDecoder {
  if (hasFrames(headers)) {
    const frames = new FrameSplitter()
    return function* (chunk) {
      for (const frame of frames.push(chunk)) yield decodeFrame(frame)
    }
  }
  const lines = new LineSplitter()
  return function* (chunk) {
    const rows: Row[] = []
    for (const text of lines.push(chunk)) {
      if (text === '') continue
      const line = requireFields(JSON.parse(text))
      if ('key' in line) rows.push(readRow(line))
      else if ('prefix' in line) rows.push(prefixRow(readString(line, 'prefix')))
      else yield { rows: rows.splice(0), fields: line }
    }
    yield { rows, fields: undefined }
  }
}

function hasFrames(headers: ResponseHeaders): boolean {
  return headers.get('Content-Type')?.toLowerCase().startsWith(rowFramesType) === true
}

function readRow(line: ResponseFields): Row {
  return {
    key: readString(line, 'key'),
    isPrefix: false,
    revision: readInteger(line, 'revision'),
    contentType: readString(line, 'contentType'),
    size: readInteger(line, 'size'),
    value: line['value'] === undefined ? undefined : fromBase64(readString(line, 'value')),
    expires: readExpiryField(line).expires?.getTime(),
    leased: line['leased'] === true,
  }
}

function prefixRow(key: string): Row {
  const noRecord = { revision: 0, contentType: '', size: 0, value: undefined, expires: undefined }
  return { key, isPrefix: true, ...noRecord, leased: false }
}

export function listedEntryOf(row: Row): ListedEntry {
  const { key, revision, contentType, value } = row
  const entry = value === undefined ? { key, revision, contentType } : { key, revision, contentType, value }
  return withExpiryAndLease(entry, row)
}

function withExpiryAndLease<Entry extends ListedEntry>(entry: Entry, { expires, leased }: Row): Entry {
  if (expires !== undefined) Object.assign(entry, { expires: new Date(expires) })
  return leased ? Object.assign(entry, { leased }) : entry
}

/** Returns a key's metadata as REST has it in JSON. */
export function listedKeyOf({ key, revision, size, contentType, expires, leased }: Row): ListedKey {
  const listedKey = { key, revision, size, contentType }
  if (expires !== undefined) Object.assign(listedKey, { expires: new Date(expires).toISOString() })
  return leased ? Object.assign(listedKey, { leased }) : listedKey
}
