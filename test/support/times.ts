// Compares times in a way that holds however long a test takes.

import { expect } from 'vitest'

/** A cluster keeps its own time, which may differ from this machine's by a few milliseconds, and some lifetimes are rounded to seconds. */
const skewMs = 2000

/** Matches a `Date` or a number that is `ms` later than some moment between `began` and now. */
export function timeSince(began: number, ms = 0): unknown {
  return expect.toSatisfy(
    (time: Date | number) => Number(time) - ms >= began - skewMs && Number(time) - ms <= Date.now() + skewMs,
    `${ms} ms after a moment since ${new Date(began).toISOString()}`,
  )
}
