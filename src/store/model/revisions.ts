// Where revisions continue after a cluster was lost, so that no revision names two writes.
//
// Nobody knows how far the lost cluster had counted, or whether the same copy was restored before. A fixed jump would therefore repeat
// revisions. Only the time is common to all these clusters. So revisions continue at a number that grows with the time, faster than a
// cluster writes.

import { TrivetError } from '../../protocol/errors.ts'

/** Rows keep a revision in 48 bits. */
export const maxRevision = 2 ** 48 - 1

/** Allows for 17 trillion writes. The clock reaches it in 2066. */
const maxFirstRevision = 2 ** 48 - 2 ** 44

// A later version may never compute a lower revision for the same time.
const epoch = Date.UTC(2025, 0, 1)
const revisionsPerMs = 200

/** The jump if the clock is so far behind that it says nothing. */
const fallbackJump = 1_000_000_000

/**
 * The revision at which a restored or recovered cluster begins. `known` is the last revision of its copy, and `time` is the present time in
 * milliseconds since the epoch. Throws `invalid-request` if too few revisions would be left.
 */
export function revisionAfterLoss({
  known,
  time,
}: {
  readonly known: number
  readonly time: number
}): number {
  const byClock = Math.floor(time - epoch) * revisionsPerMs
  const revision = byClock > known ? byClock : known + fallbackJump
  if (revision <= maxFirstRevision) return revision
  const advice = byClock > known ? 'check the clock' : 'use another copy of the data'
  throw new TrivetError(
    'invalid-request',
    `Revisions would continue at ${revision}, above the limit of ${maxFirstRevision}: ${advice}`,
    { field: 'revision', limit: maxFirstRevision },
  )
}
