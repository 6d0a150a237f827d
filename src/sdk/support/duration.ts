// Durations as the SDK accepts them: a text such as `5s`, or milliseconds.

import { parseDuration } from '../../protocol/duration.ts'
import { TrivetError } from '../../protocol/errors.ts'

/** `'500ms'`, `'5s'`, `'15m'`, `'24h'`, `'7d'`, a sum such as `'1h30m'`, or a number of milliseconds. */
export type Duration = string | number

type NumberWithUnit = `${bigint}${'ms' | 's' | 'm' | 'h' | 'd'}`

/**
 * A duration of one or two units that the compiler can check, as in `'90s' satisfies DurationText`. Options
 * accept any `Duration`.
 */
export type DurationText = NumberWithUnit | `${NumberWithUnit}${NumberWithUnit}`

/**
 * Converts a duration to milliseconds. Throws `invalid-request` with `field` if it is invalid or below 1 ms.
 */
export function toMilliseconds(duration: Duration, field: string): number {
  const milliseconds = typeof duration === 'number' ? duration : (parseDuration(duration) ?? Number.NaN)
  if (!Number.isFinite(milliseconds) || milliseconds < 1) {
    const form =
      milliseconds < 1 ? 'at least 1 ms' : 'a number and a unit, such as 500ms or 5s, or milliseconds'
    throw new TrivetError('invalid-request', `${field} must be ${form}; it is ${String(duration)}`, { field })
  }
  return milliseconds
}
