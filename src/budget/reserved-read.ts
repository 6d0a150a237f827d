// Reads values only after memory is reserved for them.
//
// The size of the values is unknown beforehand. So a read gets a limit, and returns only the sizes of the
// values that exceed it. The caller then drops the result, waits for enough memory, and reads again.

import type { WaitOptions } from '../node/node-api.ts'
import { type ItemOrMetadata, type ValueBudget, valueSize } from '../store/model/items.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import type { KeyReader } from '../store/model/reads.ts'
import { maxResponseBytes, maxUnreservedBytes } from './budget.ts'
import type { Reservation } from './reservation.ts'

export type ReservedRead = {
  readonly state: KeyReader
  readonly namespace: Namespace
  readonly keys: readonly Uint8Array[]
  /** The caller needs the values of only the first `valueCount` keys. Default: all keys. */
  readonly valueCount?: number
  readonly reservation: Reservation
  readonly wait: WaitOptions
  /**
   * Throws unless the token may still read the keys. Called after a wait, because the read then sees a later
   * state (`safety.md`, rule 20).
   */
  readonly authorize: () => Promise<unknown>
  /** Returns the size to reserve for this many bytes of values. Default: the same size. */
  readonly costOf?: (bytes: number) => number
  /** The total size of the values, if the caller already knows it. */
  readonly expectedBytes?: number
  /**
   * The limit for the total size of the values. An item whose value would exceed it is returned with only its
   * metadata.
   */
  readonly maxBytes?: number
  /**
   * Whether the caller needs no values at all once they exceed `maxBytes`, so that the read can return early.
   */
  readonly needsAllValuesOrNone?: boolean
}

type ReadItems = (ItemOrMetadata | undefined)[]

/**
 * The first attempt reserves up to this many bytes if they are free at once, so that most reads need only one
 * attempt.
 */
const maxFirstAttemptBytes = 2 * 1024 * 1024

/**
 * Reads up to `maxBytes` of values, without reserving memory. On a client thread the result may exceed
 * `maxBytes`. The node's thread may have sent a value ahead, and that value is returned whole because it is
 * in memory anyway.
 */
export function readWithoutReserving(
  state: KeyReader,
  namespace: Namespace,
  keys: readonly Uint8Array[],
  maxBytes: number,
): Promise<ReadItems> {
  return state.getAll(namespace, keys, { maxBytes })
}

/**
 * Returns the items in the order of the keys, at one revision. Afterwards the reservation covers their
 * values. Rejects like `Reservation.resize`.
 */
export function readWithReservedMemory(read: ReservedRead): Promise<ReadItems> {
  const { state, namespace, keys, valueCount = keys.length } = read
  return reserveAndRead(read, valueCount, (budget) => state.getAll(namespace, keys, budget))
}

/** Like `readWithReservedMemory`, for any read of items. Returns the result of the last call of `readItems`. */
export async function reserveAndRead(
  read: Omit<ReservedRead, 'state' | 'namespace' | 'keys' | 'valueCount'>,
  valueCount: number,
  readItems: (budget: ValueBudget) => Promise<ReadItems>,
): Promise<ReadItems> {
  const { reservation, expectedBytes, costOf = unchangedSize, maxBytes = maxResponseBytes } = read
  let readLimitBytes =
    expectedBytes ?? Math.min(valueCount * maxUnreservedBytes, maxFirstAttemptBytes, maxBytes)
  if (expectedBytes === undefined && !reservation.tryResize(costOf(readLimitBytes)))
    readLimitBytes = Math.min(maxUnreservedBytes, maxBytes)
  for (let attempt = expectedBytes === undefined ? 0 : 1; ; attempt++) {
    if (attempt > 0) {
      reservation.forceResize(costOf(0))
      if (!reservation.tryResize(costOf(readLimitBytes))) {
        await reservation.resize(costOf(readLimitBytes), read.wait)
        await read.authorize()
      }
    }
    const items = await reservation.keepReservedDuring(readItems({ maxBytes: readLimitBytes, valueCount }))
    const { bytes, areAllLoaded, exceedsMaxBytes } = measureValues(items.slice(0, valueCount), maxBytes)
    if (exceedsMaxBytes && read.needsAllValuesOrNone === true) return items
    if (areAllLoaded && reservation.tryResize(costOf(bytes))) return items
    items.length = 0
    // The next attempt reserves the size that this read has found, times a factor that doubles with each
    // attempt. So an attempt eventually fits, even if the values keep growing.
    readLimitBytes = Math.min(maxBytes, bytes * 2 ** attempt)
  }
}

type ValueSizes = {
  readonly bytes: number
  readonly areAllLoaded: boolean
  readonly exceedsMaxBytes: boolean
}

/**
 * Returns the size of the values that fit into `maxBytes`, whether all these values were read
 * (`areAllLoaded`), and whether other values do not fit (`exceedsMaxBytes`).
 */
function measureValues(items: ReadItems, maxBytes: number): ValueSizes {
  const sizes = { bytes: 0, areAllLoaded: true, exceedsMaxBytes: false }
  for (const item of items) {
    if (item === undefined) continue
    if (sizes.bytes + valueSize(item) > maxBytes) sizes.exceedsMaxBytes = true
    else {
      sizes.bytes += valueSize(item)
      sizes.areAllLoaded &&= item.value !== undefined
    }
  }
  return sizes
}

function unchangedSize(bytes: number): number {
  return bytes
}
