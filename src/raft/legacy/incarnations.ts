// The rules that nodes before command version 9 use for incarnations. An incarnation numbers one process
// start of a member, and under these rules it derives from the wall clock. The rules apply only to members
// for which the configuration records no log id. They can fail if a clock is set back, or if an operator
// restores an older copy of a data directory without declaring it.

import type { Member } from '../types.ts'

/**
 * The fallback for a node that has lost its log and has a wrong clock: it adds this much to the highest
 * process start number (incarnation) that it still knows. The gap skips the numbers of recent starts, which
 * may have been recorded only in the lost log.
 */
const incarnationsSkippedAfterLogLoss = 86_400

/**
 * A node that has lost its log derives the number of its process start from the clock: it counts the 50 ms
 * steps since 2020. No node restarts within 50 ms, so the number has never been used. Until 2033 the number
 * stays below 2^33, the highest that 0.3.0 supports after a downgrade.
 */
const incarnationClockAfterLogLoss = { since: 1_577_836_800_000, stepMs: 50 } as const

/**
 * An incarnation that derives from the clock must be below this number, or the clock is wrong. Higher numbers
 * are reserved for the incarnations that a configuration assigns.
 */
const maxClockIncarnation = 2 ** 39

/**
 * The incarnation of a process that starts at `now`, in milliseconds since the epoch. It follows the clock,
 * so that it grows even if the previous incarnation was lost.
 */
export function nextIncarnation(previous: number, now: number): number {
  return Math.max(previous + 1, Math.floor(now / 1000))
}

/**
 * Returns a new incarnation for a node that has lost its log or was restored from a copy. It is above all
 * incarnations that the node has used before. `highestStoredIncarnation` is the highest incarnation that can
 * still be read from disk.
 *
 * The result derives from the clock, because a copy that is restored twice has the same
 * `highestStoredIncarnation` both times. With a repeated incarnation the cluster would mistake new commands
 * for retries, and acknowledge them without applying them.
 */
export function incarnationAfterLogLoss(highestStoredIncarnation: number, now: number): number {
  const highestKnown = Math.max(highestStoredIncarnation, Math.floor(now / 1000))
  const clockIncarnation = Math.floor(
    (now - incarnationClockAfterLogLoss.since) / incarnationClockAfterLogLoss.stepMs,
  )
  return clockIncarnation > highestKnown && clockIncarnation < maxClockIncarnation
    ? clockIncarnation
    : highestKnown + incarnationsSkippedAfterLogLoss
}

/**
 * Whether a message comes from an outdated process of the member. A process is outdated if its `incarnation`
 * is from before the member's demotion, or is below the `latest` incarnation that this node has heard from.
 */
export function isEarlierIncarnation(
  member: Member | undefined,
  incarnations: { incarnation: number; latest: number },
): boolean {
  return (
    member?.log === undefined && incarnations.incarnation < Math.max(incarnations.latest, member?.since ?? 0)
  )
}

/**
 * Whether the leader has demoted the member to a learner since the member lost its log. `lostAtIncarnation`
 * is the process start at which the loss was noticed.
 */
export function isDemotedSince(member: Member, lostAtIncarnation: number): boolean {
  return member.log === undefined && member.since >= lostAtIncarnation
}

/**
 * Whether a replica that has lost its log may respond to a leader. The replica could contradict its earlier
 * acknowledgements, so it stays silent until the leader has discarded them. `lostAtIncarnation` is the
 * process start at which the log was lost, and `since` is the first process start that the leader counts.
 */
export function mayAnswerAfterLogLoss(lostAtIncarnation: number | undefined, since: number): boolean {
  return lostAtIncarnation === undefined || since >= lostAtIncarnation
}

/**
 * A node with an empty disk may join only as a learner, because nobody could distinguish its new votes from
 * the votes that it has forgotten.
 */
export function mayJoinWithEmptyDisk(member: Member | undefined): boolean {
  return member?.voter === false
}
