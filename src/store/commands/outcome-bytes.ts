// Encodes the outcomes of commands. Every row that stores an outcome uses this format.
//
//   outcome      kind u8 | flags u8 | revision u48 | body
//   result       kind u8 | flags u8 | number, if its layout has one
//
// The body is the layout's numeric field, except for these outcomes:
//
//   refused      code length u8 | code | limit u48 | field length u8, field | index u16 | used u48
//   transaction  results u16 | result...
//   committed    length u16 | reply
//   conflict     length u16 | key
//   rangeDeleted deleted u32 | sparedLocks u32
//
// `field`, `index`, `used`, `reply`, `key` and `sparedLocks` are present only if their flag is set.

import assert from 'node:assert/strict'
import { isErrorCode } from '../../protocol/errors.ts'
import type { ByteReader } from '../../runtime/byte-reader.ts'
import { type ResultKeptForRetries, type ResultLayout, resultLayouts } from '../model/operations.ts'
import { type OperationResult, type Outcome, refusedFields } from '../model/outcomes.ts'
import { maxRememberedReplyBytes } from '../model/scripts.ts'
import type { Layout } from '../rows/layout.ts'

type OutcomeOrResult = Outcome | ResultKeptForRetries
type RefusedOutcome = Extract<Outcome, { type: 'refused' }>

/**
 * Describes how one type of outcome is encoded. `bodyFieldName` is the name of the outcome's byte field, if
 * that field is stored as the body.
 */
type OutcomeLayout = ResultLayout & { readonly bodyFieldName?: string }

const layoutByOutcomeType: Readonly<Record<OutcomeOrResult['type'], OutcomeLayout>> = {
  ...resultLayouts,
  refused: { typeCode: 3, optionalFields: ['revision', 'limit', 'field', 'index', 'used'] },
  sessionOpened: { typeCode: 4 },
  transaction: { typeCode: 8, booleanFields: ['succeeded'], revisionRule: 'always' },
  storeCreated: { typeCode: 9 },
  storeUpdated: { typeCode: 19 },
  storeDropped: { typeCode: 10 },
  tokenMinted: { typeCode: 11 },
  tokenRevoked: { typeCode: 12 },
  tokenRotated: { typeCode: 13, numericField: ['expires', 'expiry'] },
  tokenUpdated: { typeCode: 24, numericField: ['expires', 'expiry'] },
  loggedIn: { typeCode: 25, numericField: ['expires', 'uint48'] },
  appRemoved: { typeCode: 14 },
  done: { typeCode: 15 },
  restored: { typeCode: 16, revisionRule: 'always' },
  committed: { typeCode: 17, optionalFields: ['reply'], bodyFieldName: 'reply', revisionRule: 'always' },
  leaseGranted: { typeCode: 20, optionalFields: ['lease'], bodyFieldName: 'lease' },
  leaseRenewed: { typeCode: 21, numericField: ['expires', 'uint48'] },
  leaseRevoked: { typeCode: 22, numericField: ['deleted', 'uint32'], revisionRule: 'always' },
  purged: { typeCode: 23, numericField: ['purged', 'uint32'], revisionRule: 'always' },
  conflict: { typeCode: 18, optionalFields: ['key'], bodyFieldName: 'key' },
}

const layoutsByKind = new Map(
  Object.entries(layoutByOutcomeType).map(([type, layout]) => [layout.typeCode, { type, layout }]),
)
assert(
  layoutsByKind.size === Object.keys(layoutByOutcomeType).length,
  'Every outcome must have a kind of its own',
)

const bytesByNumberFormat = { int64: 8, uint32: 4, uint48: 6, expiry: 6 } as const

/**
 * The lowest flag bit stores the outcome's `replayed` field. The boolean or optional fields of the outcome's
 * type use the higher bits.
 */
const replayedFlag = 1

/**
 * Returns the outcome as it is kept for retries: without the items that a transaction returned, and without a
 * long script reply. If anything is omitted, the outcome is marked as replayed.
 */
export function outcomeToKeepForRetries(outcome: Outcome): Outcome {
  if (outcome.type === 'committed' && outcome.reply !== undefined) {
    const { type, revision, reply } = outcome
    // The reply is copied, because a view would keep the whole entry in memory.
    return reply.length > maxRememberedReplyBytes
      ? { type, revision, replayed: true }
      : { type, revision, reply: Buffer.from(reply) }
  }
  if (outcome.type !== 'transaction' || !outcome.results.some((result) => 'item' in result)) return outcome
  return { ...outcome, results: outcome.results.map(withoutItem), replayed: true }
}

function withoutItem(result: OperationResult): ResultKeptForRetries {
  if (!('item' in result)) return result
  return { type: 'recalled', found: result.item !== undefined, revision: result.item?.revision ?? 0 }
}

/** The number of bytes that `writeOutcome` writes. */
export function outcomeSize(outcome: Outcome): number {
  return 8 + bodySize(outcome)
}

/**
 * The bytes of the results of large transactions, because every flush measures and writes a kept outcome
 * again. For fewer results, an entry here would take more memory than the results themselves.
 */
const encodedResults = new WeakMap<readonly OperationResult[], Buffer>()
const minResultsToCache = 32

function cachedBytesOf(results: readonly OperationResult[]): Buffer | undefined {
  if (results.length < minResultsToCache) return undefined
  let bytes = encodedResults.get(results)
  if (bytes === undefined) {
    bytes = Buffer.alloc(resultsSize(results))
    writeResults(bytes, results, 0)
    encodedResults.set(results, bytes)
  }
  return bytes
}

function resultsSize(results: readonly OperationResult[]): number {
  let size = 2
  let lastSize = 0
  results.forEach((result, n) => {
    if (n === 0 || result !== results[n - 1]) lastSize = 2 + bodySize(withoutItem(result))
    size += lastSize
  })
  return size
}

/** Equal results are usually one object, whose bytes are then repeated instead of encoded again. */
function writeResults(row: Buffer, results: readonly OperationResult[], start: number): number {
  let at = row.writeUInt16BE(results.length, start)
  let lastSize = 0
  results.forEach((result, n) => {
    if (n === 0 || result !== results[n - 1]) {
      const kept = withoutItem(result)
      lastSize = writeBody(row, kept, writeHeader(row, kept, at)) - at
    } else for (let byte = at; byte < at + lastSize; byte++) row[byte] = row[byte - lastSize] ?? 0
    at += lastSize
  })
  return at
}

function bodySize(outcomeOrResult: OutcomeOrResult): number {
  if (outcomeOrResult.type === 'refused') {
    const { code, field, index, used } = outcomeOrResult
    return (
      7 +
      code.length +
      (field === undefined ? 0 : 1 + field.length) +
      (index === undefined ? 0 : 2) +
      (used === undefined ? 0 : 6)
    )
  }
  if (outcomeOrResult.type === 'transaction')
    return cachedBytesOf(outcomeOrResult.results)?.length ?? resultsSize(outcomeOrResult.results)
  const { numericField, bodyFieldName } = layoutByOutcomeType[outcomeOrResult.type]
  if (numericField !== undefined)
    return bytesByNumberFormat[numericField[1]] + (optionalCountOf(outcomeOrResult) === undefined ? 0 : 4)
  const body = bodyFieldName && fieldOf(outcomeOrResult, bodyFieldName)
  return body instanceof Uint8Array ? 2 + body.length : 0
}

/** Writes an outcome that `outcomeToKeepForRetries` has returned. Returns the offset after the outcome. */
function writeOutcome(row: Buffer, start: number, outcome: Outcome): number {
  const revision = ('revision' in outcome ? outcome.revision : undefined) ?? 0
  return writeBody(row, outcome, row.writeUIntBE(revision, writeHeader(row, outcome, start), 6))
}

function writeHeader(row: Buffer, outcomeOrResult: OutcomeOrResult, start: number): number {
  const { typeCode, booleanFields, optionalFields } = layoutByOutcomeType[outcomeOrResult.type]
  let flagBits = 'replayed' in outcomeOrResult && outcomeOrResult.replayed === true ? replayedFlag : 0
  let flagBit = replayedFlag
  for (const name of booleanFields ?? optionalFields ?? []) {
    flagBit <<= 1
    if ((fieldOf(outcomeOrResult, name) ?? false) !== false) flagBits |= flagBit
  }
  return row.writeUInt8(flagBits, row.writeUInt8(typeCode, start))
}

function writeBody(row: Buffer, outcomeOrResult: OutcomeOrResult, start: number): number {
  if (outcomeOrResult.type === 'refused') return writeRefusal(row, outcomeOrResult, start)
  if (outcomeOrResult.type === 'transaction') {
    const bytes = cachedBytesOf(outcomeOrResult.results)
    return bytes === undefined
      ? writeResults(row, outcomeOrResult.results, start)
      : start + bytes.copy(row, start)
  }
  const { numericField, bodyFieldName } = layoutByOutcomeType[outcomeOrResult.type]
  if (numericField !== undefined) {
    const value = fieldOf(outcomeOrResult, numericField[0]) ?? 0
    const end =
      typeof value === 'bigint'
        ? row.writeBigInt64BE(value, start)
        : row.writeUIntBE(Number(value), start, bytesByNumberFormat[numericField[1]])
    const count = optionalCountOf(outcomeOrResult)
    return count === undefined ? end : row.writeUInt32BE(Number(count), end)
  }
  const body = bodyFieldName && fieldOf(outcomeOrResult, bodyFieldName)
  if (!(body instanceof Uint8Array)) return start
  row.set(body, row.writeUInt16BE(body.length, start))
  return start + 2 + body.length
}

function writeRefusal(
  row: Buffer,
  { code, limit, field, index, used }: RefusedOutcome,
  start: number,
): number {
  let at = row.writeUInt8(code.length, start)
  at += row.write(code, at, 'latin1')
  at = row.writeUIntBE(limit ?? 0, at, 6)
  if (field !== undefined) {
    at = row.writeUInt8(field.length, at)
    at += row.write(field, at, 'latin1')
  }
  if (index !== undefined) at = row.writeUInt16BE(index, at)
  return used === undefined ? at : row.writeUIntBE(used, at, 6)
}

function optionalCountOf(outcomeOrResult: OutcomeOrResult): unknown {
  const { optionalCount } = layoutByOutcomeType[outcomeOrResult.type]
  return optionalCount && fieldOf(outcomeOrResult, optionalCount)
}

function fieldOf(outcomeOrResult: Readonly<Record<string, unknown>>, name: string): unknown {
  return outcomeOrResult[name]
}

export const outcomeLayout: Layout<Outcome> = {
  size: outcomeSize,
  write: writeOutcome,
  read: (source) => readFields(source, undefined) as Outcome,
}

/**
 * The layout of a list of outcomes that extends to the end of a row. Each outcome is preceded by its list
 * index, so the list may have gaps.
 */
export function outcomeListLayout(indexLayout: Layout<number>): Layout<readonly (Outcome | undefined)[]> {
  return {
    size: (outcomes) =>
      outcomes.reduce(
        (size, outcome, n) =>
          outcome === undefined ? size : size + indexLayout.size(n) + outcomeSize(outcome),
        0,
      ),
    write: (row, start, outcomes) =>
      outcomes.reduce(
        (at, outcome, n) =>
          outcome === undefined ? at : writeOutcome(row, indexLayout.write(row, at, n), outcome),
        start,
      ),
    read(source) {
      const outcomes: Outcome[] = []
      while (source.remainingBytes > 0) outcomes[indexLayout.read(source)] = outcomeLayout.read(source)
      return outcomes
    },
  }
}

/**
 * Reads an outcome. If `transactionRevision` is given, it reads the result of one operation in a transaction
 * instead.
 */
function readFields(source: ByteReader, transactionRevision: number | undefined): Record<string, unknown> {
  const typeAndLayout = layoutsByKind.get(source.byte())
  if (typeAndLayout === undefined) throw source.malformedError('its kind is unknown')
  const { type, layout } = typeAndLayout
  const flagBits = source.byte()
  const revision = transactionRevision ?? source.uint(6)
  const flagNames = layout.booleanFields ?? layout.optionalFields ?? []
  const hasFlag = (name: string): boolean => (flagBits & (2 << flagNames.indexOf(name))) !== 0
  const fields: Record<string, unknown> =
    type === 'refused' ? readRefusal(source, hasFlag, revision) : { type }
  if (
    layout.revisionRule === 'always' ||
    (layout.revisionRule === 'as-outcome' && transactionRevision === undefined)
  )
    fields['revision'] = revision
  if (layout.revisionRule === 'optional' && hasFlag('revision')) fields['revision'] = revision
  for (const name of layout.booleanFields ?? []) fields[name] = hasFlag(name)
  if (layout.numericField !== undefined) {
    const [name, format] = layout.numericField
    const value =
      format === 'int64' ? source.take(8).readBigInt64BE() : source.uint(bytesByNumberFormat[format])
    if (format !== 'expiry' || value !== 0) fields[name] = value
  }
  if (layout.optionalCount !== undefined && hasFlag(layout.optionalCount))
    fields[layout.optionalCount] = source.uint(4)
  if (layout.bodyFieldName !== undefined && hasFlag(layout.bodyFieldName))
    fields[layout.bodyFieldName] = Buffer.from(source.take(source.uint(2)))
  if (type === 'transaction')
    fields['results'] = Array.from({ length: source.uint(2) }, () => readFields(source, revision))
  if ((flagBits & replayedFlag) !== 0) fields['replayed'] = true
  return fields
}

function readRefusal(
  source: ByteReader,
  hasFlag: (name: string) => boolean,
  revision: number,
): RefusedOutcome {
  const code = source.take(source.byte()).toString('latin1')
  const limit = source.uint(6)
  const name = hasFlag('field') ? source.take(source.byte()).toString('latin1') : undefined
  const field = refusedFields.find((knownField) => knownField === name)
  if (!isErrorCode(code) || field !== name) throw source.malformedError('its code or field is unknown')
  return {
    type: 'refused',
    code,
    ...(hasFlag('revision') ? { revision } : {}),
    ...(hasFlag('limit') ? { limit } : {}),
    ...(field === undefined ? {} : { field }),
    ...(hasFlag('index') ? { index: source.uint(2) } : {}),
    ...(hasFlag('used') ? { used: source.uint(6) } : {}),
  }
}
