// Serves a transaction that only reads from this node's state, after a read barrier and without the log.

import type { Reservation } from '../budget/reservation.ts'
import type { StaleReadLimits } from '../node/node-api.ts'
import { maxReadBytes } from '../store/model/bounds.ts'
import type { Operation, TransactionCondition } from '../store/model/commands.ts'
import { valueSize } from '../store/model/items.ts'
import { isMet } from '../store/model/operations.ts'
import { type Response, responseOfRead } from './operations.ts'
import type { Permit } from './permit.ts'
import { requireTrivetError } from './refusals.ts'
import type { Service } from './service.ts'
import type { Transaction } from './transactions.ts'

type ReadOptions = {
  readonly staleness: StaleReadLimits | undefined
  /**
   * Opens the memory reservation for the values. Without this function, the caller must reserve that memory.
   */
  readonly openReservation?: () => Reservation
}

/** The outcome of a read-only transaction. Its conditions and results show the state at `revision`. */
type ReadOutcome = { readonly succeeded: boolean; readonly revision: number; readonly results: Response[] }

type ReadOperation = Operation & { readonly type: 'get' | 'head' | 'exists' }

const refusalCodes: readonly string[] = ['access-denied', 'no-such-store', 'invalid-key']

/**
 * Serves a transaction in which neither branch writes. The caller must not pass a transaction with a request id,
 * because only the log remembers an outcome for a retry.
 *
 * Returns undefined for any other transaction, if a read is refused, and if the values are too large for one
 * response. The caller must then use `Transactions.execute`, which produces the usual error.
 */
export async function tryReadTransaction(
  { auth, reads }: Service,
  caller: Permit,
  transaction: Transaction,
  { staleness, openReservation }: ReadOptions,
): Promise<ReadOutcome | undefined> {
  const { conditions, onSuccess, onFailure } = transaction
  if (!onSuccess.every(isRead) || !onFailure.every(isRead)) return undefined
  // Both branches are read, so that one read decides everything. The parts that need values come first.
  const parts = [...conditions, ...onSuccess, ...onFailure]
  const partsWithValue = parts.filter(needsValue)
  const orderedParts = [...partsWithValue, ...parts.filter((part) => !needsValue(part))]
  const valueCount = partsWithValue.length
  try {
    const permit = await auth.authorize({
      ...caller,
      mode: 'read',
      staleness: mayBeStale(transaction) ? staleness : undefined,
    })
    const reservation = valueCount > 0 ? openReservation?.() : undefined
    const { items, revision } = await reads.getAcrossStores(permit, orderedParts, {
      valueCount,
      maxBytes: maxReadBytes,
      reservation,
    })
    if (items.some((item, at) => at < valueCount && item !== undefined && item.value === undefined)) {
      reservation?.forceResize(0)
      return undefined
    }
    const itemsByPart = new Map(orderedParts.map((part, at) => [part, items[at]]))
    const succeeded = conditions.every((condition) => {
      const item = itemsByPart.get(condition)
      return isMet(condition, item && { revision: item.revision, size: valueSize(item), value: item.value })
    })
    const results = (succeeded ? onSuccess : onFailure).map((read) =>
      responseOfRead(read.type, itemsByPart.get(read)),
    )
    return { succeeded, revision, results }
  } catch (error) {
    if (refusalCodes.includes(requireTrivetError(error).code)) return undefined
    throw error
  }
}

function isRead(operation: Operation): operation is ReadOperation {
  return operation.type === 'get' || operation.type === 'head' || operation.type === 'exists'
}

function needsValue({ type }: ReadOperation | TransactionCondition): boolean {
  return type === 'get' || type === 'value'
}

/** `maxStale` applies only to reads of one type in one store. Callers rely on all others being linearizable. */
function mayBeStale({ conditions, onSuccess, onFailure }: Transaction): boolean {
  const [first] = onSuccess
  return (
    first !== undefined &&
    conditions.length + onFailure.length === 0 &&
    onSuccess.every(({ type, store }) => type === first.type && store === first.store)
  )
}
