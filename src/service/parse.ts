// Parses operations and conditions in the shape that REST and the SDK share. The functions throw
// `invalid-request` or `invalid-key`, and name the field.

import { countPackedWrites, readPackedWrites } from '../protocol/packed-writes.ts'
import { operationLimits } from '../protocol/rest.ts'
import type { Condition, Operation, RangeCondition, TransactionCondition } from '../store/model/commands.ts'
import type { AccessTarget } from '../store/model/grants.ts'
import { accessOf } from '../store/model/operations.ts'
import { unpackRun } from '../store/model/write-runs.ts'
import { idempotencyKeyInBatch, isIdempotencyKey } from './idempotency.ts'
import { parseExpectedExpiry, parseExpiryOrKeep } from './input/expiry.ts'
import { type InputDialect, InputReader, isObject } from './input/input.ts'
import { definitionOf, type KeyOperation, type KeyWrite, operations } from './operations.ts'
import { invalid, requireTrivetError, withOperationPosition } from './refusals.ts'

/** Identifies a write of a batch: its sequence number in the batch's session, or its idempotency key. */
export type WriteId = number | string | undefined

/** An operation that is sent alone or in a batch. */
export type StandaloneOperation = {
  readonly operation: KeyOperation
  readonly conditions: readonly Condition[]
  readonly id: WriteId
}

export const writeIdFields = ['seq', 'idempotencyKey', 'batchIdempotencyKey']
const nonTransactionWriteFields = ['ifRevision', 'ifAbsent', ...writeIdFields]
const runFields = new Set(['op', 'store', 'writes', 'contentType', 'ttl', 'expires', 'lease'])
const conditionFields = new Set(['store', 'key', 'revision', 'expires', 'exists', 'value'])
const rangeConditionFields = new Set(['store', 'prefix', 'start', 'end', 'count', 'maxRevision'])

type AllowedFields = { readonly inTransaction: ReadonlySet<string>; readonly alone: ReadonlySet<string> }

/**
 * For each type of operation: the fields that it may have in a transaction, and the fields that it may have
 * alone or in a batch.
 */
const allowedFieldsByType = new Map<unknown, AllowedFields>(
  Object.entries(operations).map(([type, { fields }]) => {
    const fieldNames = ['op', 'store', ...(type === 'deletePrefix' ? [] : ['key']), ...fields]
    const isRead = accessOf(type as Operation['type']) === 'read'
    return [
      type,
      {
        inTransaction: new Set(fieldNames),
        alone: new Set(isRead ? fieldNames : [...fieldNames, ...nonTransactionWriteFields]),
      },
    ]
  }),
)

const noKey = new Uint8Array(0)
const noConditions: readonly Condition[] = []

/**
 * Checks that a field is a list of operations or conditions within the limit. Returns an empty list if the
 * field is absent.
 */
export function parseList(list: unknown, field: string): readonly unknown[] {
  if (list === undefined) return []
  if (!Array.isArray(list)) throw invalid(field, `${field} must be a list`)
  const limit = operationLimits.operations
  if (list.length <= limit) return list
  throw invalid(field, `${field} must have at most ${limit} items`, { limit, actual: list.length })
}

/**
 * Like `parseList`, for the operations of a transaction's branch. Each packed write counts as an operation.
 */
export function parseBranchList(list: unknown, field: string, dialect: InputDialect): readonly unknown[] {
  const elements = parseList(list, field)
  const limit = operationLimits.operations
  if (countOperations(elements, dialect) <= limit) return elements
  throw invalid(field, `${field} must have at most ${limit} items`, { limit })
}

/** Counts the operations of an unparsed branch. Above the limit of a branch, the result may be too low. */
export function countOperations(elements: readonly unknown[], dialect: InputDialect): number {
  if (!dialect.isPacked) return elements.length
  const max = operationLimits.operations + 1
  let count = 0
  for (const raw of elements) {
    const writes = packedWritesOf(raw, dialect)
    // A run without writes is refused, but counts, so that the count also bounds the work for a malformed branch.
    count += writes === undefined ? 1 : Math.max(1, countPackedWrites(writes, max - count))
  }
  return count
}

/**
 * Parses the result of `parseBranchList`. An error has the position that its operation would have if no write
 * were packed. An error in the shared fields of packed writes has the position of the first of them.
 */
export function parseBranch(elements: readonly unknown[], field: string, dialect: InputDialect): Operation[] {
  const branch: Operation[] = []
  try {
    for (const raw of elements) {
      const input = inputOf(raw, dialect)
      if (input.op === 'packed' && dialect.isPacked) addRun(branch, input)
      else branch.push(operationOf(input, operationTypeOf(input), 'inTransaction'))
    }
  } catch (error) {
    throw withOperationPosition(requireTrivetError(error), branch.length, field)
  }
  return branch
}

function addRun(branch: Operation[], input: InputReader): void {
  input.allowOnly(runFields)
  const store = input.string('store')
  const value = input.bytes('writes')
  const run = { store, value, contentType: input.contentType(), ...parseExpiryOrKeep(input.expiry()) }
  if (value.length === 0) throw invalid('writes', 'writes must not be empty')
  if (!unpackRun(run, (write) => branch.push(write)))
    throw invalid('writes', 'The last of the writes is cut off')
}

/** Like `rawTargetOf`, for each operation of an unparsed branch. */
export function rawTargetsOf(
  elements: readonly unknown[],
  dialect: InputDialect,
): readonly (AccessTarget | undefined)[] {
  const targets: (AccessTarget | undefined)[] = []
  for (const raw of elements) {
    const target = rawTargetOf(raw)
    const writes = packedWritesOf(raw, dialect) ?? noKey
    const countBefore = targets.length
    readPackedWrites(writes, (within) => targets.push(target && { ...target, within }))
    if (targets.length === countBefore) targets.push(target)
  }
  return targets
}

function packedWritesOf(raw: unknown, { isPacked }: InputDialect): Uint8Array | undefined {
  const writes = isPacked && isObject(raw) && raw['op'] === 'packed' && raw['writes']
  return writes instanceof Uint8Array ? writes : undefined
}

export function parseStandaloneOperation(rawOperation: unknown, dialect: InputDialect): StandaloneOperation {
  const input = inputOf(rawOperation, dialect)
  const type = operationTypeOf(input)
  if (type === 'deletePrefix')
    throw invalid('op', 'deletePrefix must be part of a transaction, not of a batch')
  const operation = operationOf(input, type, 'alone')
  const id = parseWriteId(input)
  let conditions = noConditions
  if (input.has('ifRevision'))
    conditions = [{ type: 'revision', revisions: [input.integer('ifRevision', 1)] }]
  if (input.has('ifAbsent') && input.boolean('ifAbsent')) conditions = [...conditions, { type: 'absent' }]
  return { operation, conditions, id }
}

export function parseWriteId(input: InputReader): WriteId {
  if (!input.has('idempotencyKey') && !input.has('batchIdempotencyKey'))
    return input.has('seq') ? input.integer('seq', 1) : undefined
  const field = input.exactlyOneOf(writeIdFields)
  const key = input.string(field)
  if (!isIdempotencyKey(key)) throw invalid(field, `${field} must be 1 to 128 visible ASCII characters`)
  return field === 'idempotencyKey' ? key : idempotencyKeyInBatch(key, 0)
}

/**
 * Parses a write whose type, store and key the protocol already knows, for example from the URL. `fields` has
 * the remaining JSON fields.
 */
export function parseWrite(
  target: Pick<KeyWrite, 'type' | 'store' | 'key'>,
  fields: Readonly<Record<string, unknown>>,
): KeyWrite {
  return definitionOf(target.type).parse(new InputReader(fields, { base64: true }), target.store, target.key)
}

/** Parses one condition of a transaction. */
export function parseCondition(rawCondition: unknown, dialect: InputDialect): TransactionCondition {
  if (!isObject(rawCondition)) throw invalid(undefined, 'A condition must be an object')
  const input = new InputReader(rawCondition, dialect)
  if (namesRange(rawCondition)) return rangeConditionOf(input)
  input.allowOnly(conditionFields)
  const target = { store: input.string('store'), key: input.utf8('key') }
  const type = input.exactlyOneOf(['revision', 'exists', 'value'])
  if (input.has('expires')) {
    if (type !== 'revision') throw invalid('expires', 'expires must be given together with revision')
    const expires = parseExpectedExpiry(input.string('expires'))
    return { type, ...target, revision: input.integer(type, 0), expires }
  }
  if (type === 'revision') return { type, ...target, revision: input.integer(type, 0) }
  if (type === 'exists') return { type, ...target, exists: input.boolean(type) }
  return { type, ...target, value: input.bytes(type) }
}

/** Whether an unparsed condition is meant as a range condition. */
function namesRange(rawCondition: Readonly<Record<string, unknown>>): boolean {
  return (
    rawCondition['key'] === undefined &&
    Object.keys(rawCondition).some((name) => name !== 'store' && rangeConditionFields.has(name))
  )
}

/** As in a listing, an empty bound restricts nothing. */
function rangeConditionOf(input: InputReader): RangeCondition {
  input.allowOnly(rangeConditionFields)
  const boundOf = (name: string) => (input.has(name) ? input.utf8(name) : noKey)
  const [start, end] = [boundOf('start'), boundOf('end')]
  return {
    type: 'range',
    store: input.string('store'),
    prefix: boundOf('prefix'),
    ...(start.length > 0 && { start }),
    ...(end.length > 0 && { end }),
    count: input.integer('count', 0),
    maxRevision: input.integer('maxRevision', 0),
  }
}

function inputOf(rawOperation: unknown, dialect: InputDialect): InputReader {
  if (isObject(rawOperation)) return new InputReader(rawOperation, dialect)
  throw invalid(undefined, 'An operation must be an object')
}

function operationTypeOf({ op }: InputReader): Operation['type'] {
  if (isOperationType(op)) return op
  throw invalid('op', `op must be one of ${Object.keys(operations).join(', ')}`)
}

function operationOf<Type extends Operation['type']>(
  input: InputReader,
  type: Type,
  context: keyof AllowedFields,
): Operation & { readonly type: Type } {
  input.allowOnly(allowedFieldsByType.get(type)?.[context] ?? new Set())
  const store = input.string('store')
  return definitionOf(type).parse(input, store, type === 'deletePrefix' ? noKey : input.utf8('key'))
}

function isOperationType(type: unknown): type is Operation['type'] {
  return allowedFieldsByType.has(type)
}

export function isWrite(operation: KeyOperation): operation is KeyWrite {
  return accessOf(operation.type) !== 'read'
}

export function targetOf(operation: Operation): AccessTarget {
  const keyOrPrefix = 'key' in operation ? operation.key : operation.prefix
  return { store: operation.store, access: accessOf(operation.type), within: keyOrPrefix }
}

/**
 * Returns the store and key that an unparsed, possibly malformed operation would access. Callers authorize
 * this target first, so that only an authorized client learns what is malformed.
 */
export function rawTargetOf(
  rawOperation: unknown,
  access?: AccessTarget['access'],
): AccessTarget | undefined {
  if (!isObject(rawOperation)) return undefined
  const { store, key, prefix, op } = rawOperation
  if (typeof store !== 'string') return undefined
  const isRange = op === 'deleteRange' || (op === undefined && namesRange(rawOperation))
  const keyOrPrefix = op === 'deletePrefix' ? prefix : isRange ? (prefix ?? '') : key
  return {
    store,
    access: access ?? (isOperationType(op) ? accessOf(op) : 'read-write'),
    within: typeof keyOrPrefix === 'string' ? Buffer.from(keyOrPrefix) : undefined,
  }
}
