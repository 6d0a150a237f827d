// What a duration such as `30m` means as a point in the cluster's time.

/**
 * Most clocks jumped forward by `ms` just after the cluster's time `at`, as they do when a paused virtual machine resumes. The cluster's
 * time does not follow a jump (`safety.md`, rule 23).
 */
export type ClockJump = { readonly at: number; readonly ms: number }

/** Times are in milliseconds since the epoch. */
type ClusterTime = { readonly time: number; readonly clockJump?: ClockJump | undefined }

/** The cluster's time `ms` ago. The jump counts as time that has passed, or else `30m` after a night's pause would reach into yesterday. */
export function timeAgo({ time, clockJump }: ClusterTime, ms: number): number {
  const point = time - ms
  if (clockJump === undefined || point >= clockJump.at) return Math.max(0, point)
  return Math.max(0, Math.min(clockJump.at, point + clockJump.ms))
}
