// Adds request ids to commands. A client identifies a write by a session or an idempotency key, so that a
// retried write takes effect once (safety rule 18).

import { createHash, type Hash, hash } from 'node:crypto'
import type {
  Command,
  Condition,
  KeyCommand,
  KeyWrite,
  Operation,
  RequestId,
  TransactionCondition,
} from '../store/model/commands.ts'
import type { KeyRangeBounds } from './limits.ts'
import { definitionOf } from './operations.ts'
import { invalid } from './refusals.ts'

type IdempotencyKey = { readonly type: 'key'; readonly key: string }

/**
 * The request id as the client sends it: a session with a sequence number, or an idempotency key. For an
 * idempotency key, `withRequestId` adds a hash of the request.
 */
export type Idempotency = Extract<RequestId, { type: 'session' }> | IdempotencyKey

/**
 * The request id of a whole batch. A session has no `seq` here, because each write of the batch has its own
 * sequence number.
 */
export type BatchIdempotency =
  { readonly type: 'session'; readonly session: string; readonly acked: number } | IdempotencyKey

export type DataCommand = Extract<Command, KeyCommand | { type: 'deleteRange' | 'transaction' }>

export function isIdempotencyKey(text: string): boolean {
  return /^[\x21-\x7e]{1,128}$/.test(text)
}

/**
 * The idempotency key of the write at this position in a batch that has the key `batchKey`. Hashing keeps the
 * new key within the length limit, and makes a collision with a client's own key unlikely.
 */
export function idempotencyKeyInBatch(batchKey: string, position: number): string {
  return `batch/${hash('sha256', `${position} ${batchKey}`, 'base64url')}`
}

/**
 * Derives the request id of one write in a batch. In a session, the write's sequence number `seq` must be
 * above `acked`, the last number whose response the client has acknowledged. Throws `invalid-request` if
 * `seq` is missing or too low, or is given without a session.
 */
export function idempotencyInBatch(
  batch: BatchIdempotency | undefined,
  position: number,
  seqOrKey: number | string | undefined,
): Idempotency | undefined {
  if (typeof seqOrKey === 'string') return { type: 'key', key: seqOrKey }
  const seq = seqOrKey
  if (batch?.type !== 'session') {
    if (seq !== undefined) throw invalid('seq', 'seq requires the header Trivet-Session')
    return batch && { type: 'key', key: idempotencyKeyInBatch(batch.key, position) }
  }
  const { session, acked } = batch
  if (seq === undefined || seq <= acked)
    throw invalid('seq', 'In a session every write must have a seq above acked')
  return { type: 'session', session, seq, acked }
}

export function withRequestId<C extends DataCommand>(command: C, idempotency: Idempotency | undefined): C {
  if (idempotency === undefined) return command
  const requestId =
    idempotency.type === 'session' ? idempotency : { ...idempotency, digest: digestOf(command) }
  return { requestId, ...command }
}

/**
 * Builds the command for the write of one key, with its request id. Unlike `withRequestId`, it copies the
 * operation only once, which matters because most commands are built here.
 */
export function keyCommandOf(
  token: string,
  operation: KeyWrite,
  conditions: readonly Condition[],
  idempotency: Idempotency | undefined,
): KeyCommand {
  return idempotency?.type === 'session'
    ? { token, conditions, requestId: idempotency, ...operation }
    : withRequestId({ token, conditions, ...operation }, idempotency)
}

/**
 * Hashes a request, so that the state machine can detect an idempotency key that is reused for another
 * request. The hashed fields and their format must never change, because a retry may come through a node of
 * another version.
 */
function digestOf(command: DataCommand): Uint8Array {
  const hasher = createHash('sha256')
  switch (command.type) {
    case 'deleteRange':
      hashFields(hasher, [command.type, command.store, toBase64(command.prefix), ...boundsToHash(command)])
      // A caller may answer a refusal by leaving the flag out, and must not get the stored refusal for that.
      if (command.keepsHistory) hashFields(hasher, ['keepsHistory'])
      break
    case 'transaction':
      hashFields(hasher, [command.type, command.if.length, command.then.length, command.else.length])
      for (const condition of command.if) hashCondition(hasher, condition)
      for (const operation of command.then) hashOperation(hasher, operation, [])
      for (const operation of command.else) hashOperation(hasher, operation, [])
      break
    default:
      hashOperation(hasher, command, command.conditions)
  }
  return hasher.digest()
}

/**
 * Returns the bounds `start` and `end` of a range, as input for the request's hash. The state
 * stores that hash, so it must never change, and a range without bounds adds nothing to it.
 */
function boundsToHash({ start, end }: KeyRangeBounds): readonly string[] {
  if (start === undefined && end === undefined) return []
  return [start, end].map((bound) => (bound === undefined ? '' : toBase64(bound)))
}

/** Leaves out `expires`, because a retry loses that field at an older node, or during a hold. */
function hashCondition(hasher: Hash, condition: TransactionCondition): void {
  if (condition.type === 'range') {
    const { type, store, prefix, count, maxRevision } = condition
    hashFields(hasher, [type, store, toBase64(prefix), count, maxRevision, ...boundsToHash(condition)])
    return
  }
  const { type, store, key } = condition
  const fields = [type, store, toBase64(key)]
  if (condition.type === 'value') hashFields(hasher, [...fields, condition.value.length], condition.value)
  else hashFields(hasher, [...fields, condition.type === 'revision' ? condition.revision : condition.exists])
}

function hashOperation(hasher: Hash, operation: Operation, conditions: readonly Condition[]): void {
  const { type, store } = operation
  const conditionTexts = conditions.map((condition) =>
    condition.type === 'revision' ? condition.revisions.join() : condition.type,
  )
  const keyFields = 'key' in operation ? [toBase64(operation.key), conditionTexts] : []
  const fields = definitionOf(type).hashedFields(operation)
  hashFields(
    hasher,
    [type, store, ...keyFields, ...fields],
    'value' in operation ? operation.value : undefined,
  )
}

/**
 * Feeds the fields and an optional value into the hash. `fields` must include the value's length, so that two
 * different requests never feed the same bytes.
 */
function hashFields(hasher: Hash, fields: readonly unknown[], value?: Uint8Array): void {
  hasher.update(JSON.stringify(fields))
  if (value !== undefined) hasher.update(value)
}

function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('base64')
}
