// Finds the earliest records and tokens that have expired.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { KeyValuePair } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import type { RowSource } from '../engine/pages.ts'
import type { DueRecord, ExpiredItems } from '../model/commands.ts'
import type { NextExpiryTracker } from '../model/expiry.ts'
import { rowName } from '../rows/record.ts'
import { decodeExpiry, type ExpiryRow, expiryIndexRange } from '../rows/rows.ts'
import type { TokenTable } from '../tables/tokens.ts'

type ExpirySource = RowSource & {
  readonly tokens: TokenTable
  readonly nextExpiry: NextExpiryTracker
  readonly clock: Clock
}

export async function findExpiredItems(
  source: ExpirySource,
  now: number,
  limit: number,
): Promise<ExpiredItems> {
  const { tokens, nextExpiry } = source
  const records = nextExpiry.earliestExpiry > now ? [] : await readExpiredRecords(source, now, limit)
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

/**
 * Returns up to `limit` expired records, earliest first. It includes unwritten rows, so it need not wait
 * for a batch.
 */
async function readExpiredRecords(
  source: ExpirySource,
  now: number,
  limit: number,
): Promise<readonly ExpiryRow[]> {
  const { database, overlay, nextExpiry, clock } = source
  const finishScan = nextExpiry.beginScan()
  const unflushedRows = overlay.unflushedRowsWithin(
    rowName(expiryIndexRange.gte),
    rowName(expiryIndexRange.lt),
  )
  // A row that is deleted in the overlay may still be in LevelDB, and then uses up a place in the result.
  // So one extra row is read for each such delete. One more row tells when the next record expires.
  const maxRows = limit + unflushedRows.filter(({ value }) => value === undefined).length + 1
  const storedRows = await database.lock.read(() =>
    database.iterator({ ...expiryIndexRange, limit: maxRows }).all(),
  )
  const earliestExpiries = await new TimeSlice(clock).runSteps(
    mergeEarliestExpiries(storedRows, unflushedRows, limit + 1),
  )
  finishScan(earliestExpiries[0]?.expires ?? Number.POSITIVE_INFINITY)
  return earliestExpiries.filter(({ expires }) => expires <= now).slice(0, limit)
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
