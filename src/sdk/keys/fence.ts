// Fencing: lets the write of `update` or `transact` take effect only while a lock is held.

import { TrivetError } from '../../protocol/errors.ts'
import type { Backend } from '../model/backend.ts'
import type { TransactionCondition } from '../model/operations.ts'

export type FenceOptions = {
  /**
   * A lock, or its `check`. The write takes effect only while the lock is held, even if the holder has not
   * yet noticed that it lost the lock. Otherwise the call rejects with `condition-failed`, whose `field` is
   * `fence`. An explicit `undefined` is `invalid-request`.
   */
  readonly fence?: { readonly check: TransactionCondition } | TransactionCondition
}

/**
 * Returns the conditions that make a commit fail once the lock is lost. Throws `invalid-request` if `fence`
 * is not a lock, for example if it is a promise of a lock.
 */
export function fenceConditionsOf({ fence }: FenceOptions): readonly TransactionCondition[] {
  if (fence === undefined) return []
  const condition: TransactionCondition | undefined = Object(fence).check ?? fence
  if (typeof condition?.key === 'string' && typeof condition.store === 'string') return [condition]
  throw new TrivetError('invalid-request', 'fence must be a lock, or its check', { field: 'fence' })
}

/**
 * Rejects with `condition-failed` if the lock of the `fence` option is lost. Call it after a failed commit,
 * to tell a lost lock from an ordinary conflict. The commit's result does not say which condition has failed.
 */
export async function requireLockStillHeld(
  backend: Backend,
  conditions: readonly TransactionCondition[],
  signal: AbortSignal,
): Promise<void> {
  const [lockCondition] = conditions
  if (lockCondition === undefined) return
  if ((await backend.transact({ conditions, onSuccess: [], onFailure: [] }, { signal })).succeeded) return
  throw new TrivetError(
    'condition-failed',
    `Nothing was written, because the lock with the key ${JSON.stringify(lockCondition.key)} is no longer held; take the lock again`,
    { field: 'fence' },
  )
}

export function isLockLostError(error: unknown): boolean {
  return error instanceof TrivetError && error.code === 'condition-failed' && error.field === 'fence'
}
