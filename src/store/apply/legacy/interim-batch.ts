// Finishes a range delete that a stored state has only in part. Before command version 9, the rows could be
// removed in several batches, and the metadata row listed the ranges until the last one. The remaining rows
// would come back as keys, so this code removes them before anything is read or applied.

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
