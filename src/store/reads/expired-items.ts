// Finds the earliest records and tokens that have expired.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { KeyValuePair } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import type { RowSource } from '../engine/pages.ts'
import type { DueRecord, ExpiredItems } from '../model/commands.ts'
import { rowName } from '../rows/record.ts'
import { expiryRange } from '../rows/row-keys.ts'
import { decodeExpiry, type ExpiryRow } from '../rows/rows.ts'
import type { NextExpiries, ScannedExpiries } from '../tables/next-expiries.ts'
import type { TokenTable } from '../tables/tokens.ts'

type ExpirySource = RowSource & {
  readonly tokens: TokenTable
  readonly nextExpiries: NextExpiries
  readonly clock: Clock
}

export async function findExpiredItems(
  source: ExpirySource,
  now: number,
  limit: number,
): Promise<ExpiredItems> {
  const { tokens, nextExpiries } = source
  const records = await nextExpiries.findExpired(now, limit, (start) => scanIndex(source, start, limit))
  const expiredItems: {
    readonly expires: number
    readonly record?: DueRecord
    readonly token?: string
  }[] = [
    ...tokens.expiredSecrets(now, limit).map(({ expires, hash }) => ({ expires, token: hash })),
    ...records.map(({ expires, store, key, revision }) => ({
      expires,
      record: { store, key, revision },
    })),
  ]
  const earliestItems = expiredItems.sort((left, right) => left.expires - right.expires).slice(0, limit)
  return {
    records: earliestItems.flatMap(({ record }) => (record === undefined ? [] : [record])),
    tokens: earliestItems.flatMap(({ token }) => (token === undefined ? [] : [token])),
  }
}

/** Reads the expiry index from the time `start`. It includes unwritten rows, so it need not wait for a batch. */
async function scanIndex(
  { database, overlay, clock }: ExpirySource,
  start: number,
  limit: number,
): Promise<ScannedExpiries> {
  const range = expiryRange(start)
  const unflushedRows = overlay.unflushedRowsWithin(rowName(range.gte), rowName(range.lt))
  // A row that is deleted in the overlay may still be in LevelDB, and then uses up a place in the result.
  // So one extra row is read for each such delete. One more row tells when the next record expires.
  const maxRows = limit + unflushedRows.filter(({ value }) => value === undefined).length + 1
  const storedRows = await database.lock.read(() => database.iterator({ ...range, limit: maxRows }).all())
  const rows = await new TimeSlice(clock).runSteps(
    mergeEarliestExpiries(storedRows, unflushedRows, limit + 1),
  )
  return { rows, end: rows[limit]?.expires ?? Number.POSITIVE_INFINITY }
}

/**
 * Merges stored and unwritten rows of the expiry index, and returns the first `limit`. Both lists are sorted
 * by time of expiry. For equal keys the unwritten row wins.
 */
function* mergeEarliestExpiries(
  storedRows: readonly KeyValuePair[],
  unflushedRows: readonly Row[],
  limit: number,
): Generator<void, ExpiryRow[]> {
  const earliestExpiries: ExpiryRow[] = []
  let storedIndex = 0
  let unflushedIndex = 0
  for (let step = 1; earliestExpiries.length < limit; step++) {
    const storedRow = storedRows[storedIndex]
    const unflushedRow = unflushedRows[unflushedIndex]
    const order =
      storedRow && unflushedRow ? Buffer.compare(storedRow[0], unflushedRow.key) : storedRow ? -1 : 1
    const [key, value] = order < 0 && storedRow ? storedRow : [unflushedRow?.key, unflushedRow?.value]
    if (key === undefined) break
    if (order <= 0) storedIndex += 1
    if (order >= 0) unflushedIndex += 1
    if (value !== undefined) earliestExpiries.push(decodeExpiry(key, value))
    if (step % 1024 === 0) yield
  }
  return earliestExpiries
}
