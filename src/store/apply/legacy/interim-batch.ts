// Finishes a range delete that release 0.3.0 left incomplete when it stopped. That release removed the rows
// in several batches, and listed the ranges in the metadata row until the last batch. This code removes the
// remaining rows before anything is read or applied.

import type { Clock } from '../../../runtime/clock.ts'
import { TimeSlice } from '../../../runtime/yielding.ts'
import { type RowSource, rowsWithin } from '../../engine/pages.ts'
import { checkRecord, RecordView, rowName, StateCorruptError } from '../../rows/record.ts'
import { keySizeOfRecord } from '../../rows/row-keys.ts'
import type { Meta } from '../../rows/rows.ts'
import { keyRangeOf, tombstoneHides, tombstoneOfRemoval } from '../../rows/tombstone.ts'
import type { AppliedState } from '../apply.ts'

/**
 * Removes the remaining rows of an unfinished range delete. The removals stay in the overlay until the next
 * batch.
 */
export async function finishLegacyRangeDeletes(
  { unfinished }: Meta,
  { stores, changes }: Pick<AppliedState, 'stores' | 'changes'>,
  source: RowSource & { readonly clock: Clock },
): Promise<void> {
  const timeSlice = new TimeSlice(source.clock)
  for (const removal of unfinished?.removals ?? []) {
    const tombstone = tombstoneOfRemoval(removal)
    for (const range of removal.ranges) {
      const store = stores.byNumber(range.store)
      if (store === undefined)
        throw new StateCorruptError(
          `The state on this disk is corrupt: the store ${range.store} of a deleted range is missing.`,
        )
      for await (const page of rowsWithin(source, keyRangeOf(range))) {
        for (const { key, value } of page) {
          const name = rowName(key)
          const record = new RecordView(checkRecord(key, value))
          if (!tombstoneHides(tombstone, name, record)) continue
          changes.removeDeletedRow({ key, name }, record, range.isKept ? tombstone.deletion : undefined)
          // Only the store's byte count is reduced. Release 0.3.0 reduced the key count at once when it
          // applied the delete, but reduced the byte count as it removed each row.
          stores.addToCounts(store, { keys: 0, bytes: -keySizeOfRecord(key) - record.size })
          if (timeSlice.isOverAfter(value.length)) await timeSlice.yield()
        }
      }
    }
  }
}
