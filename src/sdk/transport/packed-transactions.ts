// Sends the consecutive sets and deletes of a transaction packed (`protocol/packed-writes.ts`), and falls back to
// plain operations for older nodes (`older-nodes.ts`). Packed and plain writes are the same request to a node, so a
// retry may switch between them under one id.
//
// The same nodes refuse `expires` in a condition, so the plain form also leaves that out.

import { maxPackedKeyBytes, readPackedWrites } from '../../protocol/packed-writes.ts'
import { operationLimits } from '../../protocol/rest.ts'
import { type ResponseFields, readObjectList, requireFields } from '../model/fields.ts'
import type { DeleteOperation, Operation, SetOperation } from '../model/operations.ts'
import type { TransactionRequest } from '../model/results.ts'
import type { Bytes } from '../model/types.ts'
import { PackedWrites, pack, packTransactionBody, unpack } from './codec.ts'

type Write = SetOperation | DeleteOperation

/** Fewer writes gain nothing by packing. */
const minRunLength = 4

/**
 * Encodes a transaction. `estimatedBytes` is the initial size of the buffer. `buildPlainBody` is set if an older
 * node would refuse the body.
 */
export function packTransaction(
  transaction: TransactionRequest,
  estimatedBytes: number,
): ReturnType<typeof packTransactionBody> & { readonly buildPlainBody?: () => Bytes } {
  const { conditions, onSuccess, onFailure } = transaction
  const lists = { conditions, onSuccess: withRuns(onSuccess), onFailure: withRuns(onFailure) }
  const hasRuns = lists.onSuccess.length + lists.onFailure.length < onSuccess.length + onFailure.length
  const hasExpiries = conditions.some((condition) => 'expires' in condition)
  const plainOptions = { isPacked: false, estimatedBytes }
  if (!hasRuns && !hasExpiries) return packTransactionBody(transaction, plainOptions)
  if (Object.values(lists).some((parts) => parts.some(hasByteOrderMark))) {
    const plain = packTransactionBody(
      { ...transaction, conditions: conditions.map(withoutExpiry) },
      plainOptions,
    )
    if (!hasExpiries) return plain
    return {
      ...packTransactionBody(lists, { isPacked: true, estimatedBytes }),
      buildPlainBody: () => plain.body,
    }
  }
  const encoded = packTransactionBody(lists, { isPacked: true, estimatedBytes })
  // The plain body is made from the packed one, because the application may have changed its buffers by then.
  return { ...encoded, buildPlainBody: () => pack(plainFormOf(requireFields(unpack(encoded.body)))) }
}

/** `unpack` drops the mark from the start of a long text, so an older node would get another key. */
function hasByteOrderMark(part: object): boolean {
  return Object.values(part).some((field) => typeof field === 'string' && field.startsWith('\ufeff'))
}

function withRuns(branch: readonly Operation[]): readonly object[] {
  // A branch that is too long stays plain, so that the node's error says how long it is.
  if (branch.length < minRunLength || branch.length > operationLimits.operations) return branch
  const elements: object[] = []
  let run: Write[] = []
  for (const operation of branch) {
    const write = isPackable(operation) ? operation : undefined
    if (run[0] !== undefined && (write === undefined || !continuesRun(run[0], write))) {
      elements.push(...elementsOfRun(run))
      run = []
    }
    if (write === undefined) elements.push(operation)
    else run.push(write)
  }
  return elements.concat(elementsOfRun(run))
}

function elementsOfRun(run: readonly Write[]): readonly object[] {
  if (run.length < minRunLength) return run
  return [{ ...run[0], op: 'packed', key: undefined, value: undefined, writes: new PackedWrites(run) }]
}

/** A set never continues a run that begins with a delete, because a node names the first write in its error. */
function continuesRun(first: Write, write: Write): boolean {
  if (write.store !== first.store) return false
  return (
    write.op === 'delete' ||
    (first.op === 'set' &&
      write.contentType === first.contentType &&
      write.ttl === first.ttl &&
      write.expires === first.expires &&
      write.lease === first.lease)
  )
}

const packableFields = {
  set: new Set(['op', 'store', 'key', 'value', 'contentType', 'ttl', 'expires', 'lease']),
  delete: new Set(['op', 'store', 'key']),
}

/**
 * An application may write an operation by hand. If packing would drop or change one of its fields, the operation
 * stays plain, so that the node refuses it.
 */
function isPackable(operation: Operation): operation is Write {
  if (operation.op === 'set' ? !(operation.value instanceof Uint8Array) : operation.op !== 'delete')
    return false
  const { op, key } = operation as Write
  for (const name in operation) if (!packableFields[op].has(name)) return false
  return typeof key === 'string' && 3 * key.length <= maxPackedKeyBytes
}

function withoutExpiry(condition: object): object {
  return { ...condition, expires: undefined }
}

function plainFormOf(packedFields: ResponseFields): ResponseFields {
  const fields: Record<string, unknown> = { ...packedFields, packed: undefined }
  fields['if'] = readObjectList(fields, 'if').map(withoutExpiry)
  for (const name of ['then', 'else']) fields[name] = readObjectList(fields, name).flatMap(plainOperationsOf)
  return fields
}

const keyDecoder = new TextDecoder('utf-8', { ignoreBOM: true })

function plainOperationsOf(element: ResponseFields): readonly ResponseFields[] {
  if (element['op'] !== 'packed') return [element]
  const { writes, ...shared } = element
  const operations: ResponseFields[] = []
  readPackedWrites(writes as Bytes, (keyBytes, value) => {
    const key = keyDecoder.decode(keyBytes)
    operations.push(
      value ? { ...shared, op: 'set', key, value } : { op: 'delete', store: shared['store'], key },
    )
  })
  return operations
}
