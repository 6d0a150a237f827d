// Decodes and encodes the bodies of batches and transactions, in JSON or MessagePack. A body's limits are
// checked before it is parsed, and the response has the format of the request.

import { isUtf8 } from 'node:buffer'
import { Packr, Unpackr } from 'msgpackr'
import { encodedSize } from '../../budget/costs.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { msgpackType } from '../../protocol/rest.ts'
import { type ScanRules, scanPlainData } from '../../runtime/msgpack-scan.ts'
import { bodySliceBytes, yieldInQueue } from '../../runtime/yielding.ts'
import { base64Of } from './base64-values.ts'
import { type JsonRules, JsonScanner, type TextRange } from './json-scan.ts'
import { MsgpackToJson, UnrepresentableError } from './msgpack-json.ts'

/** The format of a request or response body. */
export type BodyFormat = 'json' | 'msgpack'

export const contentTypeByFormat = { json: 'application/json; charset=utf-8', msgpack: msgpackType } as const

/**
 * The deepest nesting of objects and lists in a request body. The body's own structure takes four levels. The
 * remaining levels are for the JSON values that clients store.
 */
export const maxDepth = 100
/**
 * The most object fields and list items in a body, not counting those inside stored JSON values. The limit
 * exists because parsing blocks the event loop for up to a microsecond per field or item. It refuses no valid
 * request: the largest valid batch has about half as many fields and items.
 */
export const maxFieldsAndItems = 65_536
/**
 * The most values in a MessagePack body, including those inside stored JSON values. The limit exists because
 * the body is validated in one pass, which blocks the event loop.
 */
export const maxMsgpackValues = 1_000_000
/**
 * The name and depths of an operation's field `json`. Operations are objects in a list in the body, or in a
 * list in a batch's transaction.
 */
const operationJsonField = { name: 'json', depths: [3, 5] } as const

const jsonRules: JsonRules = {
  maxDepth,
  maxFieldsAndItems,
  extractedField: operationJsonField,
  createError: (problemText, limit) => malformedBodyError('json', problemText, { limit }),
}

const msgpackRules: ScanRules = {
  maxDepth,
  maxValues: maxMsgpackValues,
  validatesStrings: true,
  // The depth is one less than for JSON, because the MessagePack scan counts depth from 0, and the JSON scan
  // from 1.
  fieldSelector: {
    name: Buffer.from(operationJsonField.name),
    depths: operationJsonField.depths.map((depth) => depth - 1),
  },
  createError: (problemText, limit) => malformedBodyError('msgpack', problemText, { limit }),
}

// `useRecords` is off, because clients send and expect standard MessagePack. Records are an extension that
// only msgpackr understands.
const unpackr = new Unpackr({ useRecords: false, mapsAsObjects: true })
const utf8Decoder = new TextDecoder('utf-8', { fatal: true })
/** The byte order mark, which some clients put before UTF-8 text. */
const byteOrderMark = Buffer.of(0xef, 0xbb, 0xbf)
const packr = new Packr({ useRecords: false, variableMapSize: true, copyBuffers: true })

/**
 * Returns the format that a Content-Type names, or JSON if the header is absent. Throws
 * `unsupported-media-type` for any other type.
 */
export function bodyFormatOf(contentType: string | undefined): BodyFormat {
  const type = contentType?.split(';', 1)[0]?.trim().toLowerCase()
  if (type === undefined || type === 'application/json') return 'json'
  if (type === msgpackType) return 'msgpack'
  throw new TrivetError('unsupported-media-type', `Content-Type must be application/json or ${msgpackType}`, {
    field: 'content-type',
  })
}

/**
 * Decodes a body to plain data. The field `json` of each operation is not parsed: it becomes the JSON text to
 * store, or an error if JSON cannot represent the value. A body that exceeds the limits is rejected with
 * `invalid-request` before it is parsed, because the parsed objects could take far more memory than the body.
 */
export async function decodeBody(format: BodyFormat, body: Uint8Array): Promise<unknown> {
  const bytes = Buffer.from(body.buffer, body.byteOffset, body.byteLength)
  return format === 'json' ? decodeJson(bytes) : decodeMsgpack(bytes)
}

async function decodeJson(bytes: Buffer): Promise<unknown> {
  if (!isUtf8(bytes)) throw malformedBodyError('json', 'it is not UTF-8')
  const scanner = new JsonScanner(bytes, bytes.subarray(0, 3).equals(byteOrderMark) ? 3 : 0, jsonRules)
  while (!scanner.scanMore(bodySliceBytes)) await yieldInQueue()
  const bodyWithPlaceholders = withPlaceholders(bytes, scanner.extractedRanges, (valueIndex) =>
    Buffer.from(String(valueIndex)),
  )
  try {
    return restoreJsonTexts(JSON.parse(utf8Decoder.decode(bodyWithPlaceholders)), scanner.extractedTexts)
  } catch (cause) {
    throw malformedBodyError('json', 'it is not well-formed', { cause })
  }
}

async function decodeMsgpack(bytes: Buffer): Promise<unknown> {
  const { valueCount, selectedFieldRanges: ranges } = scanPlainData(bytes, 0, msgpackRules)
  // The limit on fields and list items is doubled, because the MessagePack scan counts each field twice: its
  // name and its value.
  if (valueCount > 2 * maxFieldsAndItems) {
    throw malformedBodyError('msgpack', `it has more than ${maxFieldsAndItems} fields and items`, {
      limit: maxFieldsAndItems,
    })
  }
  const jsonTexts: JsonTextOrError[] = []
  let bytesUntilYield = bodySliceBytes
  for (const { start, end } of ranges) {
    if (bytesUntilYield < end - start) {
      await yieldInQueue()
      bytesUntilYield = bodySliceBytes
    }
    bytesUntilYield -= end - start
    jsonTexts.push(await jsonTextOf(bytes, start))
  }
  const bodyWithPlaceholders = withPlaceholders(bytes, ranges, (valueIndex) => {
    const encodedIndex = Buffer.of(0xce, 0, 0, 0, 0)
    encodedIndex.writeUInt32BE(valueIndex, 1)
    return encodedIndex
  })
  try {
    return restoreJsonTexts(unpackr.unpack(bodyWithPlaceholders), jsonTexts)
  } catch (cause) {
    throw malformedBodyError('msgpack', 'it cannot be decoded', { cause })
  }
}

/** The text to store for a field `json`, or the error that says why JSON cannot represent its value. */
type JsonTextOrError = Uint8Array | TrivetError

async function jsonTextOf(bytes: Buffer, start: number): Promise<JsonTextOrError> {
  const converter = new MsgpackToJson(bytes, start)
  try {
    while (!converter.convertMore(bodySliceBytes)) await yieldInQueue()
    return converter.jsonBytes
  } catch (error) {
    if (!(error instanceof UnrepresentableError)) throw error
    const detail = `json holds ${error.message}, which JSON cannot represent`
    return new TrivetError('invalid-request', detail, { field: 'json' })
  }
}

/**
 * Returns a copy of the body in which the value of each field `json` is replaced by its index in `ranges`.
 * Those values are stored as text, so the parser need not build objects for them.
 */
function withPlaceholders(
  bytes: Buffer,
  ranges: readonly TextRange[],
  placeholderOf: (valueIndex: number) => Buffer,
): Buffer {
  if (ranges.length === 0) return bytes
  const chunks: Buffer[] = []
  let copiedUpTo = 0
  for (const [valueIndex, { start, end }] of ranges.entries()) {
    chunks.push(bytes.subarray(copiedUpTo, start), placeholderOf(valueIndex))
    copiedUpTo = end
  }
  return Buffer.concat([...chunks, bytes.subarray(copiedUpTo)])
}

/** Reverses `withPlaceholders` in the parsed body: replaces each index by its extracted text. */
function restoreJsonTexts(
  body: unknown,
  jsonTexts: readonly JsonTextOrError[],
  levels: number = operationJsonField.depths.length,
): unknown {
  if (jsonTexts.length === 0 || levels === 0 || !isObject(body)) return body
  for (const list of Object.values(body)) {
    if (!Array.isArray(list)) continue
    for (const operation of list) {
      restoreJsonTexts(operation, jsonTexts, levels - 1)
      if (isObject(operation) && Object.hasOwn(operation, 'json')) {
        operation['json'] = jsonTexts[Number(operation['json'])]
      }
    }
  }
  return body
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}

function malformedBodyError(
  format: BodyFormat,
  problemText: string,
  details: { readonly limit?: number | undefined; readonly cause?: unknown } = {},
): TrivetError {
  const formatName = format === 'json' ? 'JSON' : 'MessagePack'
  return new TrivetError('invalid-request', `The ${formatName} body is invalid: ${problemText}`, {
    field: 'body',
    ...details,
  })
}

/** Encodes a small response that contains no byte strings. */
export function encodeBody(format: BodyFormat, body: object): Buffer {
  return format === 'json' ? Buffer.from(JSON.stringify(body)) : packr.pack(body)
}

/**
 * Encodes a response that has the given fields and the list `results`, as chunks that are created on demand.
 * One chunk takes results until it has about `bodySliceBytes`, because encoding results together is several
 * times faster than encoding each alone.
 */
export function* responseChunks(
  format: BodyFormat,
  fields: Readonly<Record<string, unknown>>,
  results: readonly object[],
): Generator<Buffer, undefined> {
  const isJson = format === 'json'
  yield isJson
    ? Buffer.from(JSON.stringify({ ...fields, results: [] }).slice(0, -2))
    : encodeMapStart(fields, results.length)
  for (let start = 0, end = 0; start < results.length; start = end) {
    end = chunkEndIndex(format, results, start)
    if (isJson && start > 0) yield Buffer.from(',')
    const first = results[start] ?? {}
    if (isLargeTransaction(format, first)) {
      const { results: ownResults, ...ownFields } = first
      yield* responseChunks(format, ownFields, ownResults)
    } else yield encodeItems(format, results.slice(start, end))
  }
  if (isJson) yield Buffer.from(']}')
}

/** Like `responseChunks`, for a large response: yields to the event loop after each chunk. */
export async function* encodeResponse(
  ...response: Parameters<typeof responseChunks>
): AsyncGenerator<Buffer, undefined> {
  for (const chunk of responseChunks(...response)) {
    yield chunk
    await yieldInQueue()
  }
}

function chunkEndIndex(format: BodyFormat, results: readonly object[], start: number): number {
  let end = start
  for (let bytes = 0; bytes < bodySliceBytes && end < results.length; end++) {
    const result = results[end] ?? {}
    if (isLargeTransaction(format, result)) return Math.max(end, start + 1)
    bytes += estimateResultBytes(format, result)
  }
  return end
}

/** The result of a transaction in a batch. */
type TransactionResult = { readonly results: readonly object[] }

function isTransaction(result: object): result is TransactionResult {
  return 'results' in result
}

/** Whether this is the result of a transaction that needs several chunks of its own. */
function isLargeTransaction(format: BodyFormat, result: object): result is TransactionResult {
  return isTransaction(result) && estimateResultBytes(format, result) > bodySliceBytes
}

/** Returns the approximate size of one encoded result, in bytes. */
export function estimateResultBytes(format: BodyFormat, result: object): number {
  let bytes = encodedSize(byteValueOf(result)?.length ?? 0, format === 'json')
  if (isTransaction(result)) for (const part of result.results) bytes += estimateResultBytes(format, part)
  return bytes
}

function byteValueOf(result: object): Uint8Array | undefined {
  return 'value' in result && result.value instanceof Uint8Array ? result.value : undefined
}

/**
 * Returns the result with a `value` that JSON can represent: bytes become base64, and the bigint of a counter
 * becomes a decimal string.
 */
export function withJsonSafeValue(result: object): object {
  if (isTransaction(result)) return { ...result, results: result.results.map(withJsonSafeValue) }
  const value = 'value' in result ? result.value : undefined
  if (typeof value === 'bigint') return { ...result, value: String(value) }
  return value instanceof Uint8Array ? { ...result, value: base64Of(value) } : result
}

/** Encodes the items of a list, without the list's own brackets or header. */
function encodeItems(format: BodyFormat, items: readonly object[]): Buffer {
  if (format === 'json') return Buffer.from(JSON.stringify(items.map(withJsonSafeValue)).slice(1, -1))
  const list = packr.pack(items.map(withIntegerRevision))
  return list.subarray(items.length < 16 ? 1 : items.length < 65_536 ? 3 : 5)
}

/**
 * Converts a revision of 2^32 or more to a bigint, so that MessagePack clients get an integer. msgpackr would
 * encode such a large number as floating point.
 */
function withIntegerRevision(result: object): object {
  const item = isTransaction(result)
    ? { ...result, results: result.results.map(withIntegerRevision) }
    : result
  const revision: unknown = 'revision' in item ? item.revision : undefined
  return typeof revision === 'number' && revision >= 2 ** 32 ? { ...item, revision: BigInt(revision) } : item
}

/** Encodes the beginning of a MessagePack response: the fields, and the name and list header of `results`. */
function encodeMapStart(fields: Readonly<Record<string, unknown>>, resultCount: number): Buffer {
  const encodedFields = packr.pack({ ...withIntegerRevision(fields), results: null })
  // The results are encoded later, so the map was encoded with the placeholder `results: null` at its end.
  // That last byte is now replaced by the header of a list with a 32-bit length.
  const mapStart = Buffer.allocUnsafe(encodedFields.length + 4)
  mapStart.set(encodedFields)
  mapStart.writeUInt32BE(resultCount, mapStart.writeUInt8(0xdd, encodedFields.length - 1))
  return mapStart
}
