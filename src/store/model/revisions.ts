// Chooses the revision at which a restored or recovered cluster continues, so that no revision is used for
// two writes.
//
// The lost cluster may have made any number of writes after its backup, and the same backup may have been
// restored before. So adding a fixed amount to the backup's revision could repeat revisions. Instead the new
// revision is derived from the clock, at a rate that is higher than any cluster's rate of writes.

import { TrivetError } from '../../protocol/errors.ts'

/** Rows keep a revision in 48 bits. */
export const maxRevision = 2 ** 48 - 1

/**
 * The highest revision at which a restored or recovered cluster may continue. It leaves 17 trillion revisions
 * for later writes. The revision that is derived from the clock reaches this limit in 2066.
 */
const maxRevisionAfterLoss = 2 ** 48 - 2 ** 44

// A restored cluster's revision is the time since this epoch, multiplied by `revisionsPerMs`. A later version
// of Trivet must never compute a lower revision for the same time, because revisions could then repeat.
const revisionEpochMs = Date.UTC(2025, 0, 1)
const revisionsPerMs = 200

/** How many revisions to skip if the revision derived from the clock is not above the last known revision. */
const fallbackRevisionGap = 1_000_000_000

/**
 * Returns the revision at which a restored or recovered cluster begins. `lastKnownRevision` is the last
 * revision in the backup or copy, and `time` is the current time in milliseconds since the epoch. Throws
 * `invalid-request` if too few revisions would be left.
 */
export function revisionAfterLoss({
  lastKnownRevision,
  time,
}: {
  readonly lastKnownRevision: number
  readonly time: number
}): number {
  const revisionFromClock = Math.floor(time - revisionEpochMs) * revisionsPerMs
  const revision =
    revisionFromClock > lastKnownRevision ? revisionFromClock : lastKnownRevision + fallbackRevisionGap
  if (revision <= maxRevisionAfterLoss) return revision
  const advice = revisionFromClock > lastKnownRevision ? 'check the clock' : 'use another copy of the data'
  throw new TrivetError(
    'invalid-request',
    `Revisions would continue at ${revision}, above the limit of ${maxRevisionAfterLoss}: ${advice}`,
    { field: 'revision', limit: maxRevisionAfterLoss },
  )
}
