// Computes the metadata fields that a delete changes before command version 9. The digest covers these
// fields, and a repair applies old entries again, so the results must never change.
//
// Before version 9 there are no tombstones: each range delete removes all its rows before the next command.

import { supports } from '../../model/features.ts'
import type { ReadContext } from '../steps.ts'

const removedKeysPerMs = 5
const deleteCostParameters = { keyCopies: 3, fixedBytes: 150, valueBytes: 2048 } as const

/**
 * Computes the legacy field `Meta.checkpointAfter` for a command that has deleted these ranges. No rule
 * reads the field, but the digest covers it.
 */
export function nextCheckpointAfter(
  currentValue: number | undefined,
  ranges: readonly { readonly rowNames: readonly string[] }[],
  { commandVersion, limits, logTime }: ReadContext & { readonly logTime: number },
): number | undefined {
  const deletedKeyCount = ranges.reduce((sum, range) => sum + range.rowNames.length, 0)
  const versionUsesCheckpointAfter =
    supports(commandVersion, 'largeRanges') && !supports(commandVersion, 'tombstones')
  if (!versionUsesCheckpointAfter || deletedKeyCount <= limits.smallRangeKeys) return currentValue
  return Math.max(currentValue ?? 0, logTime + Math.ceil(deletedKeyCount / removedKeysPerMs))
}

/**
 * Estimates how many bytes the delete of `keyCount` keys adds to a store's history, as command versions
 * before 9 do. `keyBytes` is the total size of the keys, and `valueBytes` is an upper bound for the size of
 * their values.
 */
export function estimateLegacyDeleteCost(
  keyCount: number,
  { keyBytes, valueBytes }: { readonly keyBytes: number; readonly valueBytes: number },
): number {
  const chargedValueBytes = Math.min(valueBytes, keyCount * deleteCostParameters.valueBytes)
  return (
    keyCount * deleteCostParameters.fixedBytes + deleteCostParameters.keyCopies * keyBytes + chargedValueBytes
  )
}
