// Handles `--restored`, with which an operator declares that the data directory was restored from a copy.
// With `--restored=LABEL` the flag takes effect only once, so that a pod can restart with the same flags.

import { join } from 'node:path'
import { readSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import { logEvents } from '../model/log-events.ts'
import type { DataDirectory } from './data-directory.ts'

/**
 * The value of `--restored`. `true` takes effect at every start, and a label only at the first start with
 * that label.
 */
export type RestoredFlag = boolean | string

/** Calls `declareRestored` if `--restored` is given, unless an earlier start has used the same label. */
export async function applyRestoredFlag(
  options: DataDirectory & { readonly restored?: RestoredFlag | undefined },
  declareRestored: () => Promise<void>,
): Promise<void> {
  const { disk, directory, clock, onNotice, restored = false } = options
  if (restored === true) return declareRestored()
  if (restored === false) return
  // Refuse labels that look like booleans, because they would mislead. `--restored=false` would count as a
  // restore, and `--restored=true` would work only once.
  if (/^(true|false|yes|no|on|off|[01]?)$/i.test(restored))
    throw new Error(
      `"${restored}" is not a valid label for --restored, because a label must be new at each restore: give a date, or leave it out.`,
    )
  const path = join(directory, 'restored')
  const fileContent = await readSmallFile(disk, path)
  if (typeof fileContent === 'object' && 'label' in fileContent && fileContent.label === restored) {
    // Earlier releases did not store the time.
    const whenUsed = 'at' in fileContent ? `at ${fileContent.at}` : 'before'
    const notice = `--restored=${restored} has no effect, because this label was used ${whenUsed}: if the data directory was put back again, restart with a new label.`
    onNotice(new Error(notice), logEvents.labelSpent)
    return
  }
  await declareRestored()
  await writeSmallFile(disk, path, { label: restored, at: new Date(clock.wall()).toISOString() })
}
