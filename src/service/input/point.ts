// Parses a point in a store's history: a revision or a time.

import type { HistoryPoint } from '../../store/model/history.ts'
import { invalid } from '../refusals.ts'

/**
 * Matches an ISO 8601 time. A space before the time zone counts as `+`, because an unescaped `+` in a query
 * string is decoded as a space.
 */
const timePattern = /^(\d{4}-\d\d-\d\dT\d\d:\d\d)(:\d\d(?:\.\d{1,9})?)?(Z|[-+ ]\d\d:\d\d)?$/

/** Parses a revision or a time with a zone. Throws `invalid-request` and names the field. */
export function parsePoint(field: string, text: string): HistoryPoint {
  if (/^(0|[1-9]\d{0,14})$/.test(text)) return { revision: Number(text) }
  const [, timeUpToMinute, seconds = '', zone] = timePattern.exec(text) ?? []
  if (timeUpToMinute === undefined ? /^\d{4}-\d\d-\d\d$/.test(text) : zone === undefined)
    throw invalid(
      field,
      `${field} is ambiguous: it must have a time of day and a zone, such as 2027-01-31T12:00:00Z or 2027-01-31T13:00:00+01:00`,
    )
  const time =
    timeUpToMinute === undefined
      ? Number.NaN
      : Date.parse(`${timeUpToMinute}${seconds}${zone?.replace(' ', '+')}`)
  // Reject a day that does not exist, such as 30 February. `Date.parse` moves such a day into the next month,
  // so the parsed date is formatted again and compared with the input.
  if (Number.isFinite(time) && new Date(`${timeUpToMinute}Z`).toISOString().startsWith(`${timeUpToMinute}`))
    return { time }
  throw invalid(field, `${field} must be a revision, or a time such as 2027-01-31T12:00:00Z`)
}

export function parseOptionalPoint(field: string, text: string | undefined): HistoryPoint | undefined {
  return text === undefined ? undefined : parsePoint(field, text)
}
