// Durations as the SDK accepts them: a text such as `5s`, or milliseconds.

import { parseDuration } from '../protocol/duration.ts'
import { TrivetError } from '../protocol/errors.ts'

/** `'500ms'`, `'5s'`, `'15m'`, `'24h'`, `'7d'`, a sum such as `'1h30m'`, or a number of milliseconds. */
export type Duration = string | number

type Term = `${bigint}${'ms' | 's' | 'm' | 'h' | 'd'}`

/** A duration of one or two units that the compiler checks, as in `'90s' satisfies DurationText`. Options take any `Duration`. */
export type DurationText = Term | `${Term}${Term}`

/** The milliseconds of a text; undefined if it is no duration. The server takes one unit only, so it never gets the text. */
export function parseSum(text: string): number | undefined {
  const terms = String(text).match(/\d*\D+|\d+/g) ?? ['']
  const sum = terms.reduce((total, term) => total + (parseDuration(term) ?? Number.NaN), 0)
  return Number.isNaN(sum) ? undefined : sum
}

/** The duration in milliseconds, at least 1. Throws `invalid-request` with `field` for anything else. */
export function toMilliseconds(duration: Duration, field: string): number {
  const milliseconds = typeof duration === 'number' ? duration : (parseSum(duration) ?? Number.NaN)
  if (!Number.isFinite(milliseconds) || milliseconds < 1) {
    throw new TrivetError(
      'invalid-request',
      `${field} must be a whole number and a unit, such as 500ms or 5s, or milliseconds; it is ${String(duration)}`,
      { field },
    )
  }
  return milliseconds
}
