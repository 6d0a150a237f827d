// Reads expired records page by page, so that the leader can propose the removal of one page while it reads
// the next.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { rowsWithin } from '../engine/pages.ts'
import type { DueRecord } from '../model/commands.ts'
import { rowName } from '../rows/record.ts'
import { expiryRange, recordKey } from '../rows/row-keys.ts'
import { decodeExpiry } from '../rows/rows.ts'

/** `excluded` lists the records to skip, because their removal is already proposed. */
export type DueRecordsQuery = { readonly excluded: readonly DueRecord[]; readonly pageSize: number }

/**
 * Yields the records that have expired by `now`, earliest first. Commands may be applied meanwhile. That is
 * harmless, because an `expire` command checks each record again.
 */
export async function* dueRecords(
  source: Parameters<typeof rowsWithin>[0] & { readonly clock: Clock },
  { earliestExpiry, now }: { readonly earliestExpiry: number; readonly now: number },
  { excluded, pageSize }: DueRecordsQuery,
): AsyncGenerator<readonly DueRecord[], void> {
  const excludedNames = new Set(excluded.map(nameOf))
  const timeSlice = new TimeSlice(source.clock)
  const page: DueRecord[] = []
  for await (const rows of rowsWithin(source, expiryRange(earliestExpiry, now))) {
    for (const row of rows) {
      const { store, key, revision } = decodeExpiry(row.key, row.value)
      const record = { store, key, revision }
      if (excludedNames.size === 0 || !excludedNames.delete(nameOf(record))) page.push(record)
      if (page.length === pageSize) yield page.splice(0)
      if (timeSlice.isOverAfter(key.length)) await timeSlice.yield()
    }
  }
  if (page.length > 0) yield page
}

function nameOf({ store, key }: DueRecord): string {
  return rowName(recordKey(store, key))
}
