// Serves a read-only transaction on one store from this node's state, without the log, if the client allows
// bounded staleness.

import { responseCost } from '../budget/costs.ts'
import type { Reservation } from '../budget/reservation.ts'
import type { StaleReadLimits } from '../node/node-api.ts'
import { maxReadBytes } from '../store/model/bounds.ts'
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

/**
 * The outcome of a read-only transaction. All results were read at one revision, which is at most `revision`.
 */
type ReadOutcome = { readonly succeeded: true; readonly revision: number; readonly results: Response[] }

const refusalCodes: readonly string[] = ['access-denied', 'no-such-store', 'invalid-key']

/**
 * Serves a simple read-only transaction from this node's state. The transaction must have no conditions, and
 * its operations must be reads of one type in one store.
 *
 * Returns undefined for any other transaction, and also if a read is refused. The caller must then use
 * `Transactions.execute`, which produces the usual error.
 */
export async function tryReadTransaction(
  { auth, reads, status }: Service,
  caller: Permit,
  { conditions, onSuccess, onFailure }: Transaction,
  { staleness, openReservation }: ReadOptions,
): Promise<ReadOutcome | undefined> {
  const [firstOperation] = onSuccess
  if (staleness === undefined || firstOperation === undefined || conditions.length + onFailure.length > 0)
    return undefined
  const { type, store } = firstOperation
  if (type !== 'get' && type !== 'exists' && type !== 'head') return undefined
  const keys = onSuccess.flatMap((operation) =>
    operation.type === type && operation.store === store ? [operation.key] : [],
  )
  if (keys.length < onSuccess.length) return undefined
  try {
    const permit = await auth.authorize({
      ...caller,
      mode: 'read',
      staleness,
      target: { store, access: 'read' },
    })
    const authorize = auth.authorizerForTargets(permit)
    for (const within of keys) authorize({ store, access: 'read', within })
    const maxBytes = type === 'get' ? maxReadBytes : 0
    const reservation = type === 'get' ? openReservation?.() : undefined
    const items = await (reservation === undefined
      ? reads.getManyWithoutReserving(permit, keys, maxBytes)
      : reads.getMany(permit, keys, {
          reservation,
          maxBytes,
          costOf: responseCost,
          needsAllValuesOrNone: true,
        }))
    if (type === 'get' && items.some((item) => item !== undefined && item.value === undefined)) {
      reservation?.forceResize(0)
      return undefined
    }
    return {
      succeeded: true,
      revision: status.revision,
      results: items.map((item) => responseOfRead(type, item)),
    }
  } catch (error) {
    if (refusalCodes.includes(requireTrivetError(error).code)) return undefined
    throw error
  }
}
