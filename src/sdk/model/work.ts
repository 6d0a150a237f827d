// Estimates how much work a call causes on a node. The estimate decides which calls share a batch, and how
// many are in flight.

import type { PageQuery } from './backend.ts'
import { isRangeCondition, type KeyBounds, type Operation } from './operations.ts'
import type { TransactionRequest } from './results.ts'

export type LeaseOp = 'grantLease' | 'renewLease' | 'revokeLease'

export type Work = {
  /**
   * A batch responds only when its slowest item is done. So unrelated calls share a batch only if they have
   * the same type.
   * - `small`: few operations and few bytes.
   * - `range`: deletes or checks a range, which may have any number of keys.
   * - `values`: a transaction that reads or compares values, which may have any size.
   * - `large`: too many operations or bytes to gain from a batch with unrelated calls.
   * - `renewal`: renews a lock, and must not wait for any other write of its client.
   * - `page`: lists a few keys. Each key that its limit allows counts as an operation.
   * - `grantLease`, `renewLease`, `revokeLease`: the calls of leases.
   */
  readonly type: 'small' | 'range' | 'values' | 'large' | 'renewal' | 'page' | LeaseOp
  /** The number of operations and conditions. */
  readonly operations: number
  /** The estimated size of the call in a request. */
  readonly bytes: number
}

const maxSmallWork = { operations: 64, bytes: 64 * 1024 }

/** The most work in one batch. A call with more is sent alone. */
export const maxBatchWork = { operations: 4000, bytes: 4 * 1024 * 1024 }

export function workOfOperation(operation: Operation): Work {
  return workOf('small', 1, bytesOf(operation))
}

export function workOfRenewal(operation: Operation): Work {
  return workOf('renewal', 1, bytesOf(operation))
}

export function workOfLease(op: LeaseOp): Work {
  return workOf(op, 1, bytesOf({}))
}

/** A page with a higher limit may be large, and then gains nothing from a batch. */
const maxKeysOfSharedPage = 100

/** Returns undefined for a page that must be sent alone. */
export function workOfPage({
  prefix = '',
  start = '',
  end = '',
  cursor = '',
  limit,
}: PageQuery): Work | undefined {
  if (limit > maxKeysOfSharedPage) return undefined
  const { type, bytes } = workOf('page', 1, bytesOf({ prefix: prefix + start + end + cursor }))
  return type === 'page' ? { type, operations: limit, bytes } : undefined
}

export function workOfRangeDelete({ prefix, start, end }: KeyBounds): Work {
  return workOf('range', 1, bytesOf({ prefix: prefix + start + end }))
}

export function workOfTransaction({ conditions, onSuccess, onFailure }: TransactionRequest): Work {
  let readsValues = conditions.some((condition) => 'value' in condition)
  let hasRange = conditions.some(isRangeCondition)
  let bytes = conditions.reduce((sum, condition) => sum + bytesOf(condition), 0)
  for (const branch of [onSuccess, onFailure])
    for (const operation of branch) {
      readsValues ||= operation.op === 'get'
      hasRange ||= operation.op === 'deletePrefix'
      bytes += bytesOf(operation)
    }
  const partCount = conditions.length + onSuccess.length + onFailure.length
  return workOf(hasRange ? 'range' : readsValues ? 'values' : 'small', partCount, bytes)
}

function workOf(type: Work['type'], operations: number, bytes: number): Work {
  const isLarge = operations > maxSmallWork.operations || bytes > maxSmallWork.bytes
  return { type: isLarge ? 'large' : type, operations, bytes }
}

function bytesOf({
  key,
  prefix,
  start = '',
  end = '',
  value,
}: {
  readonly key?: string
  readonly prefix?: string | undefined
  readonly start?: string | undefined
  readonly end?: string | undefined
  readonly value?: Uint8Array
}): number {
  return 100 + 3 * (((key ?? prefix)?.length ?? 0) + start.length + end.length) + (value?.length ?? 0)
}
