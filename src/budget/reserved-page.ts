// Reads a page of a listing only after memory is reserved for it. Most pages are small, so the first attempt
// reserves little.

import { type ItemOrMetadata, valueSize } from '../store/model/items.ts'
import type { ListPage, ListQuery } from '../store/model/reads.ts'
import { maxUnreservedBytes } from './budget.ts'
import type { ReservedRead } from './reserved-read.ts'

type ReservedPageRead = Required<
  Pick<ReservedRead, 'state' | 'reservation' | 'wait' | 'authorize' | 'costOf'>
> & {
  readonly query: ListQuery
  readonly values: boolean
}

/** The approximate memory of one item of a listing, in bytes, not counting its key and value. */
export const listedItemOverheadBytes = 150
/**
 * The assumed size of an item in bytes, for the memory that is reserved before the first attempt to read a
 * page.
 */
export const assumedItemBytes = 1024

/**
 * Reserves memory for one page of a listing, and reads that page. The page is the same as without a memory
 * limit. Afterwards the reservation covers the page. Rejects like `Reservation.resize`.
 */
export async function listWithReservedMemory(read: ReservedPageRead): Promise<ListPage<ItemOrMetadata>> {
  const { state, reservation, query, values } = read
  const costOf = (bytes: number, count = query.limit): number =>
    read.costOf(bytes + count * listedItemOverheadBytes)
  let pageBytes = Math.min(query.maxBytes, Math.max(maxUnreservedBytes, query.limit * assumedItemBytes))
  let { limit } = query
  // If the pool is busy, try a very small page first, so that a short listing need not wait behind large
  // responses.
  if (!reservation.tryResize(costOf(pageBytes))) {
    pageBytes = maxUnreservedBytes / 4
    limit = Math.min(limit, 32)
  }
  /** Returns the page, or the size to reserve for the next attempt if `pageBytes` was too small. */
  const tryReadPage = async (): Promise<ListPage<ItemOrMetadata> | number> => {
    const maxBytes = Math.min(pageBytes, query.maxBytes)
    const page = await state.list(
      { ...query, limit, maxBytes, valueBytes: values ? pageBytes : 0 },
      { signal: read.wait.signal },
    )
    const { items, more } = page
    const bytes = items.reduce((sum, item) => sum + item.key.length + (values ? valueSize(item) : 0), 0)
    if (more && items.length < query.limit && maxBytes < query.maxBytes) return query.maxBytes + bytes
    const isComplete = !values || items.every(({ value }) => value !== undefined)
    return isComplete && reservation.tryResize(costOf(bytes, items.length))
      ? page
      : Math.max(bytes, 2 * pageBytes)
  }
  for (;;) {
    const result = await reservation.keepReservedDuring(tryReadPage())
    if (typeof result !== 'number') return result
    pageBytes = result
    limit = query.limit
    reservation.forceResize(read.costOf(0))
    if (reservation.tryResize(costOf(pageBytes))) continue
    await reservation.resize(costOf(pageBytes), read.wait)
    await read.authorize()
  }
}
