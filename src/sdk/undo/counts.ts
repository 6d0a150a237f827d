// Adds up the pages of a revert or a partial restore, and tells whether a failed one is half done.

import { skipCauseOf, type UndoPage } from '../../protocol/undo.ts'
import type { RestoreOptions, UndoCounts } from '../model/undo-types.ts'
import { halfDoneError } from '../support/failures.ts'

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
  for (const keyAction of keys) {
    const { action } = keyAction
    const cause = skipCauseOf(keyAction) ?? 'changed'
    if (action === 'skip') totalCounts.skipped[cause] = (totalCounts.skipped[cause] ?? 0) + 1
    else totalCounts[countFieldByAction[action]] += 1
  }
  return totalCounts
}

export function writtenKeyCountOf({ created, overwritten, deleted }: UndoCounts): number {
  return created + overwritten + deleted
}

/** Runs a revert or a restore. If it fails after a page that may have written keys, its error says so. */
export async function withHalfDoneError<
  Options extends Pick<RestoreOptions, 'dryRun' | 'onProgress'>,
  Result,
>(options: Options, undo: (options: Options) => Promise<Result>): Promise<Result> {
  let mayHaveWritten = false
  const onProgress: RestoreOptions['onProgress'] = (keys, counts) => {
    // A page that was retried after a lost response counts its own writes as unchanged.
    mayHaveWritten = !options.dryRun && writtenKeyCountOf(counts) + counts.unchanged > 0
    return options.onProgress?.(keys, counts)
  }
  try {
    return await undo({ ...options, onProgress })
  } catch (error) {
    throw mayHaveWritten ? halfDoneError(error) : error
  }
}
