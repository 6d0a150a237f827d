// Durations and times as the SDK accepts them. Objects of Temporal are recognized by their tags, so that the SDK
// and its types load where Temporal is missing, and accept a polyfill.

import { parseDuration } from '../../protocol/duration.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { tagOf } from './runtime.ts'

/**
 * `'500ms'`, `'5s'`, `'15m'`, `'24h'`, `'7d'`, a sum such as `'1h30m'`, a number of milliseconds, or a
 * `Temporal.Duration`.
 */
export type Duration = string | number | TemporalDuration

/** A `Temporal.Duration` without months or years. A day has 24 hours. It is rounded to milliseconds. */
export type TemporalDuration = { readonly [Symbol.toStringTag]: 'Temporal.Duration' }

/** A `Temporal.Instant`. It is cut to milliseconds. */
export type TemporalInstant = {
  readonly [Symbol.toStringTag]: 'Temporal.Instant'
  readonly epochMilliseconds: number
}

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
  const milliseconds = millisecondsOf(duration, field)
  if (!Number.isFinite(milliseconds) || milliseconds < 1) {
    const form =
      milliseconds < 1 ? 'at least 1 ms' : 'a number and a unit, such as 500ms or 5s, or milliseconds'
    throw new TrivetError('invalid-request', `${field} must be ${form}; it is ${String(duration)}`, { field })
  }
  return milliseconds
}

/** Returns `NaN` for what is no duration. Throws `invalid-request` with `field` for months and years. */
export function millisecondsOf(duration: Duration, field: string): number {
  if (typeof duration === 'number') return duration
  if (!isTemporalDuration(duration)) return parseDuration(duration) ?? Number.NaN
  const fields: Readonly<Record<string, number | undefined>> = Object(duration)
  if (fields['months'] || fields['years']) {
    const message = `${field} must have no months or years, because their length varies; use days instead of ${String(duration)}`
    throw new TrivetError('invalid-request', message, { field })
  }
  // The duration's own `total` refuses weeks.
  return Math.round(temporalUnits.reduce((sum, [unit, unitMs]) => sum + (fields[unit] ?? 0) * unitMs, 0))
}

/** Converts a duration that counts back from now. Throws `invalid-request` with `field` if it is negative. */
export function millisecondsBeforeNow(duration: TemporalDuration, field: string): number {
  const milliseconds = millisecondsOf(duration, field)
  if (milliseconds >= 0) return milliseconds
  const message = `${field} counts back from now, so it must not be negative; it is ${String(duration)}`
  throw new TrivetError('invalid-request', message, { field })
}

const temporalUnits = [
  ['weeks', 7 * 86_400_000],
  ['days', 86_400_000],
  ['hours', 3_600_000],
  ['minutes', 60_000],
  ['seconds', 1000],
  ['milliseconds', 1],
  ['microseconds', 1e-3],
  ['nanoseconds', 1e-6],
] as const

export function isTemporalDuration(value: unknown): value is TemporalDuration {
  return typeof value === 'object' && tagOf(value) === 'Temporal.Duration'
}

/** Converts a `Temporal.Instant` to a `Date`, and returns anything else unchanged. */
export function instantToDate<Other>(time: Other | TemporalInstant): Other | Date {
  const isInstant = (value: unknown): value is TemporalInstant => tagOf(value) === 'Temporal.Instant'
  return isInstant(time) ? new Date(time.epochMilliseconds) : time
}
