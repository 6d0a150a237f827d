// Converts a duration such as `30m` to the point in the cluster's time that was that long ago.

/**
 * Records that most nodes' clocks jumped forward by `ms`, just after the cluster's time `at`. That happens
 * when a paused virtual machine resumes. Only a node of 0.8.0 reports it, because its time does not follow the jump.
 */
type ClockJump = { readonly at: number; readonly ms: number }

/** Times are in milliseconds since the epoch. */
type ClusterTime = { readonly time: number; readonly clockJump: ClockJump | undefined }

/**
 * Returns the cluster's time as it was `agoMs` of real time ago. A clock jump counts as
 * elapsed time. Otherwise,
 * after a pause overnight, "30 minutes ago" would reach back into the previous day.
 */
export function timeAgo({ time, clockJump }: ClusterTime, agoMs: number): number {
  const pastTime = time - agoMs
  if (clockJump === undefined || pastTime >= clockJump.at) return Math.max(0, pastTime)
  return Math.max(0, Math.min(clockJump.at, pastTime + clockJump.ms))
}
