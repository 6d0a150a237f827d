// Times, and matchers for them, that stay valid whenever a test runs and however long it takes.

import { expect } from 'vitest'

/**
 * The tolerance in milliseconds. The cluster time may differ slightly from this machine's clock, and some
 * TTLs are rounded to seconds.
 */
const skewMs = 2000

/** Matches a `Date` or a number that is `ms` after some time between `began` and now. */
export function timeSince(began: number, ms = 0): unknown {
  return expect.toSatisfy(
    (time: Date | number) => Number(time) - ms >= began - skewMs && Number(time) - ms <= Date.now() + skewMs,
    `${ms} ms after a moment since ${new Date(began).toISOString()}`,
  )
}

/** A date such as `2028-01-31`, for an expiry that must lie in the future. */
export function dayInAYear(): string {
  return new Date(Date.now() + 365 * 86_400_000).toISOString().slice(0, 10)
}
