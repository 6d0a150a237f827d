// Deletes a range of keys: in one request, or with `atomic: false` in as many parts as it needs.

import { TrivetError } from '../../protocol/errors.ts'
import type { RangeDeleted, RangeDeleteGuards } from '../../protocol/keys.ts'
import { operationLimits } from '../../protocol/rest.ts'
import type { Backend } from '../model/backend.ts'
import { itemsOf } from '../model/levels.ts'
import { checkUnicode, type DeleteOperation, type KeyBounds, op } from '../model/operations.ts'
import { checkOptions, refuseEmptyBounds } from '../model/options.ts'
import type { CallOptions, DeleteRangeOptions, Range } from '../model/types.ts'
import { runInWriteOrder } from '../model/write-order.ts'
import { halfDoneError } from '../support/failures.ts'
import { countWithoutLocks, isSparedByRangeDelete } from './lock-keys.ts'
import { executeSeparately, isAtomic } from './many-keys.ts'

/**
 * See `Store.deleteRange`. Options such as `dryRun` are also accepted inside `range`, because `revert` and
 * the listings take their range and their options in one object, and users expect the same here.
 */
export async function deleteRange(
  backend: Backend,
  store: string,
  range: Range & DeleteRangeOptions,
  options: DeleteRangeOptions,
): Promise<RangeDeleted> {
  if (typeof range === 'object') checkOptions('the range of deleteRange', range)
  checkOptions('deleteRange', options)
  const bounds = boundsOf(range)
  const { signal = range.signal, idempotencyKey = range.idempotencyKey, atomic = range.atomic } = options
  const { keepHistory = range.keepHistory } = options
  if (range.dryRun || options.dryRun) return planRangeDelete(backend, store, { ...bounds, signal })
  if (isAtomic({ atomic, idempotencyKey }))
    return backend.deleteRange(store, bounds, { signal, idempotencyKey, keepHistory })
  const writeOrderPlace = backend.client.writeOrder.enter([{ store, bounds }])
  return runInWriteOrder(writeOrderPlace, { signal, keepHistory }, (orderedOptions) =>
    deleteRangeNonAtomic(backend, { store, ...bounds }, orderedOptions),
  )
}

/** Returns the result that a delete of the range would have. */
async function planRangeDelete(
  backend: Backend,
  store: string,
  query: KeyBounds & CallOptions,
): Promise<RangeDeleted> {
  const { revision, count } = await backend.count(store, query)
  const withoutLocks = await countWithoutLocks((options) => backend.count(store, options), query)
  if (withoutLocks.count === count) return { revision, deleted: count }
  // Only a listing tells which of the other keys expire.
  let deleted = 0
  let sparedLocks = 0
  for await (const row of itemsOf(backend.list(store, { ...query, values: false }))) {
    if (isSparedByRangeDelete(row, query.prefix)) sparedLocks += 1
    else deleted += 1
  }
  return rangeDeleted(revision, deleted, sparedLocks)
}

function rangeDeleted(revision: number, deleted: number, sparedLocks: number): RangeDeleted {
  return { revision, deleted, ...(sparedLocks > 0 && { sparedLocks }) }
}

/** Throws `invalid-request` for a range without a bound or with an empty bound, unless it has `all`. */
export function boundsOf(range: Range): KeyBounds {
  if (typeof range !== 'object' || range === null) {
    throw new TrivetError('invalid-request', 'A range must be { prefix, start, end } or { all: true }', {
      field: 'prefix',
    })
  }
  const bounds = {
    prefix: checkUnicode(range.prefix ?? '', 'prefix'),
    start: checkUnicode(range.start ?? '', 'start'),
    end: checkUnicode(range.end ?? '', 'end'),
  }
  if (range.all === true) return bounds
  if (Object.values(bounds).some((bound) => bound !== '')) {
    refuseEmptyBounds('deleteRange', range, ['prefix', 'start', 'end'])
    return bounds
  }
  throw new TrivetError(
    'invalid-request',
    'A range must have a prefix, start or end; pass { all: true } to delete every key',
    { field: 'prefix' },
  )
}

/** The most keys that one range delete may remove, unless the node's refusal names another limit. */
const defaultMaxRangeKeys = 100_000

/** The total length of the keys of one part. In UTF-8 they stay below the 32 MiB that one delete may remove. */
const maxKeyLengthPerPart = 8 * 2 ** 20

/**
 * Deletes a range in one request if possible. If the range has too many keys for that, it is split into
 * smaller ranges, each of which leaves its own entry in the audit log. Keys that are written meanwhile may
 * stay.
 */
export async function deleteRangeNonAtomic(
  backend: Backend,
  { store, ...bounds }: { readonly store: string } & KeyBounds,
  guardedOptions: CallOptions & RangeDeleteGuards,
): Promise<RangeDeleted> {
  let refusal: TrivetError
  try {
    return await backend.deleteRange(store, bounds, guardedOptions)
  } catch (error) {
    if (!(error instanceof TrivetError) || error.code !== 'range-too-large') throw error
    refusal = error
  }
  const { keepHistory, locks: _, ...options } = guardedOptions
  // Each part gets only half as many keys as one range delete may remove. So the part stays within the
  // limit even if other clients add keys to it meanwhile.
  const keysPerPart = Math.ceil((refusal.limit ?? defaultMaxRangeKeys) / 2)
  const partStartKeys: string[] = []
  let roomInPart = { keys: 0, length: 0 }
  for await (const { key } of itemsOf(backend.list(store, { ...bounds, values: false, ...options }))) {
    if (roomInPart.keys === 0 || roomInPart.length < key.length) {
      partStartKeys.push(key)
      roomInPart = { keys: keysPerPart, length: maxKeyLengthPerPart }
    }
    roomInPart.keys -= 1
    roomInPart.length -= key.length
  }
  // The node has refused the range as too large, but the listing has found too few keys to split it, because
  // keys were deleted or have expired. The same range delete might be refused again without end, so the keys
  // are deleted one by one. Such deletes cannot protect the history.
  if (partStartKeys.length <= 1) {
    if (keepHistory) throw refusal
    return deleteKeyByKey(backend, store, { ...bounds, ...options })
  }
  let revision = 0
  let deletedCount = 0
  let sparedCount = 0
  for (const [index, start] of partStartKeys.entries()) {
    const deleteResult = await deleteRangeNonAtomic(
      backend,
      { store, ...bounds, start, end: partStartKeys[index + 1] ?? bounds.end },
      guardedOptions,
    ).catch((error: unknown) => {
      throw deletedCount > 0 ? halfDoneError(error, options.signal) : error
    })
    revision = Math.max(revision, deleteResult.revision)
    deletedCount += deleteResult.deleted
    sparedCount += deleteResult.sparedLocks ?? 0
  }
  return rangeDeleted(revision, deletedCount, sparedCount)
}

/** Lists the keys and deletes them one by one. Keys that are written meanwhile may stay. */
async function deleteKeyByKey(
  backend: Backend,
  store: string,
  { prefix, start, end, ...options }: KeyBounds & CallOptions,
): Promise<RangeDeleted> {
  let revision = 0
  let deletedCount = 0
  let sparedCount = 0
  let group: DeleteOperation[] = []
  const deleteGroup = async () => {
    const deleteResult = await executeSeparately(backend, group, options)
    revision = Math.max(revision, deleteResult.revision)
    deletedCount += deleteResult.results.filter((result) => result.op === 'delete' && result.deleted).length
    group = []
  }
  try {
    for await (const row of itemsOf(backend.list(store, { prefix, start, end, values: false, ...options }))) {
      if (isSparedByRangeDelete(row, prefix)) sparedCount += 1
      else group.push(op.delete(store, row.key))
      if (group.length === operationLimits.operations) await deleteGroup()
    }
    await deleteGroup()
  } catch (error) {
    throw deletedCount > 0 ? halfDoneError(error, options.signal) : error
  }
  return rangeDeleted(revision, deletedCount, sparedCount)
}
