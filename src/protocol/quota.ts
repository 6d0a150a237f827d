// Predicts for a dry run whether a write would exceed a quota of its store. It uses the same rule as the
// state machine (`safety.md`, rule 33).

/** A change in a store's number of keys and bytes. Either number may be negative. */
export type Growth = { readonly keys: number; readonly bytes: number }

export const noGrowth: Growth = { keys: 0, bytes: 0 }

/** A store's current number of keys and bytes, and its quotas. */
export type QuotaUsage = Growth & {
  readonly maxKeys?: number | undefined
  readonly maxBytes?: number | undefined
}

/**
 * The growth from one write. `before` and `after` are the sizes of the value, or undefined where the key does
 * not exist.
 */
export function growthOf(
  keyBytes: number,
  { before, after }: { readonly before: number | undefined; readonly after: number | undefined },
): Growth {
  const keys = Number(after !== undefined) - Number(before !== undefined)
  return { keys, bytes: keys * keyBytes + (after ?? 0) - (before ?? 0) }
}

export function addGrowth(sum: Growth, { keys, bytes }: Growth): Growth {
  return { keys: sum.keys + keys, bytes: sum.bytes + bytes }
}

/**
 * Returns the quota that a write would exceed, or undefined. `writeGrowth` is the growth from that write, and
 * `earlierGrowth` is the growth from the writes before it in the same dry run. A write that adds no keys
 * never exceeds the key quota, and a write that adds no bytes never exceeds the byte quota.
 */
export function exceededQuota(
  usage: QuotaUsage,
  earlierGrowth: Growth,
  writeGrowth: Growth,
): 'maxKeys' | 'maxBytes' | undefined {
  const { maxKeys = Number.POSITIVE_INFINITY, maxBytes = Number.POSITIVE_INFINITY } = usage
  if (writeGrowth.keys > 0 && usage.keys + earlierGrowth.keys + writeGrowth.keys > maxKeys) return 'maxKeys'
  return writeGrowth.bytes > 0 && usage.bytes + earlierGrowth.bytes + writeGrowth.bytes > maxBytes
    ? 'maxBytes'
    : undefined
}

/** Whether more than 90% of a quota or limit is used. The alert `TrivetQuotaNearlyFull` has the same threshold. */
export function isNearLimit(used: number, limit = Number.POSITIVE_INFINITY): boolean {
  return used > 0.9 * limit
}
