// Decides how many keys the bulk window holds (`bulk-window.ts`).

/**
 * A window has this many keys, plus those that were applied in about the last `windowMs`. So it grows until
 * a write takes longer than that time, however fast or distant the members are.
 */
export const minWindowKeys = 5000
export const windowMs = 500

/** Replaces `minWindowKeys` while the leader is behind, because the windows of all nodes add up there. */
const minWindowKeysWhileBehind = 1000

/**
 * A call enters the first window only if the keys before it take at most this fraction of its time, at the
 * recent rate. The smallest window is exempt, because a node that was idle knows no rate.
 */
const maxTimeFraction = 0.75

type WindowLoad = {
  /** The keys that were applied in about the last `windowMs`. */
  readonly recentKeys: number
  /** The keys in the second window. */
  readonly overtakingKeys: number
  readonly isLeaderBehind: boolean
}

/** The keys at which the first window is full, for a call that has `leftMs` until its deadline. */
export function firstWindowKeys(
  { recentKeys, overtakingKeys, isLeaderBehind }: WindowLoad,
  leftMs: number,
): number {
  const minKeys = isLeaderBehind ? minWindowKeysWhileBehind : minWindowKeys
  const keysInTime = (recentKeys / windowMs) * maxTimeFraction * leftMs
  return Math.min(minKeys + recentKeys, Math.max(minKeys, keysInTime - overtakingKeys))
}
