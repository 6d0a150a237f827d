// Parses operations and conditions in the shape that REST and the SDK share. The functions throw
// `invalid-request` or `invalid-key`, and name the field.

import { operationLimits } from '../protocol/rest.ts'
import type { Condition, Operation, TransactionCondition } from '../store/model/commands.ts'
import type { AccessTarget } from '../store/model/grants.ts'
import { accessOf } from '../store/model/operations.ts'
import { idempotencyKeyInBatch, isIdempotencyKey } from './idempotency.ts'
import { type InputDialect, InputReader, isObject } from './input/input.ts'
import { definitionOf, type KeyOperation, type KeyWrite, operations } from './operations.ts'
import { invalid } from './refusals.ts'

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
const conditionFields = new Set(['store', 'key', 'revision', 'exists', 'value'])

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

/** Parses one operation of a transaction. */
export function parseOperation(rawOperation: unknown, dialect: InputDialect): Operation {
  const input = inputOf(rawOperation, dialect)
  return operationOf(input, operationTypeOf(input), 'inTransaction')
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
  input.allowOnly(conditionFields)
  const target = { store: input.string('store'), key: input.utf8('key') }
  const type = input.exactlyOneOf(['revision', 'exists', 'value'])
  if (type === 'revision') return { type, ...target, revision: input.integer(type, 0) }
  if (type === 'exists') return { type, ...target, exists: input.boolean(type) }
  return { type, ...target, value: input.bytes(type) }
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
  const keyOrPrefix = op === 'deletePrefix' ? prefix : op === 'deleteRange' ? (prefix ?? '') : key
  return {
    store,
    access: access ?? (isOperationType(op) ? accessOf(op) : 'read-write'),
    within: typeof keyOrPrefix === 'string' ? Buffer.from(keyOrPrefix) : undefined,
  }
}
