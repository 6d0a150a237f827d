// Adds up the pages of a revert or a partial restore.

import type { UndoPage } from '../../protocol/undo.ts'
import type { UndoCounts } from '../model/undo-types.ts'

export const zeroUndoCounts: UndoCounts = {
  created: 0,
  overwritten: 0,
  deleted: 0,
  unchanged: 0,
  skipped: {},
}

const countFieldByAction = { create: 'created', overwrite: 'overwritten', delete: 'deleted' } as const

export function addPageToCounts(counts: UndoCounts, { keys, unchanged }: UndoPage): UndoCounts {
  const totalCounts = { ...counts, unchanged: counts.unchanged + unchanged, skipped: { ...counts.skipped } }
  for (const { action, reason = 'changed' } of keys) {
    if (action === 'skip') totalCounts.skipped[reason] = (totalCounts.skipped[reason] ?? 0) + 1
    else totalCounts[countFieldByAction[action]] += 1
  }
  return totalCounts
}

export function writtenKeyCountOf({ created, overwritten, deleted }: UndoCounts): number {
  return created + overwritten + deleted
}
