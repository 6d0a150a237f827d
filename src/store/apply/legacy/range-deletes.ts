// What a delete leaves in the metadata row before command version 9. The digest covers it, so it must stay as release 0.3.0 has it.
//
// Such a log has no tombstones: each range delete removes all its rows before the next command.

import { supports } from '../../model/features.ts'
import type { ReadContext } from '../steps.ts'

const removedKeysPerMs = 5
const deleteCost = { keyCopies: 3, fixedBytes: 150, valueBytes: 2048 } as const

/** `Meta.checkpointAfter` after a command that has deleted these ranges. */
export function nextCheckpointAfter(
  present: number | undefined,
  ranges: readonly { readonly names: readonly string[] }[],
  { commandVersion, limits, logTime }: ReadContext & { readonly logTime: number },
): number | undefined {
  const keys = ranges.reduce((sum, range) => sum + range.names.length, 0)
  const isNoted = supports(commandVersion, 'largeRanges') && !supports(commandVersion, 'tombstones')
  if (!isNoted || keys <= limits.smallRangeKeys) return present
  return Math.max(present ?? 0, logTime + Math.ceil(keys / removedKeysPerMs))
}

/** What so many deletes take of the budget for histories. The sizes are those of all keys, and a bound for all values. */
export function estimatedCost(
  keys: number,
  { keyBytes, valueBytes }: { readonly keyBytes: number; readonly valueBytes: number },
): number {
  const values = Math.min(valueBytes, keys * deleteCost.valueBytes)
  return keys * deleteCost.fixedBytes + deleteCost.keyCopies * keyBytes + values
}
