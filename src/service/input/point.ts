// Parses a point in a store's history: a revision or a time.

import { lacksZone, parseTime } from '../../protocol/time.ts'
import type { HistoryPoint } from '../../store/model/history.ts'
import { asWallTime } from '../../store/model/times.ts'
import { invalid } from '../refusals.ts'

/** Parses a revision or a time with a zone. Throws `invalid-request` and names the field. */
export function parsePoint(field: string, text: string): HistoryPoint {
  if (/^(0|[1-9]\d{0,14})$/.test(text)) return { revision: Number(text) }
  const time = parseTime(text)
  if (time !== undefined) return { time: asWallTime(time) }
  if (lacksZone(text))
    throw invalid(
      field,
      `${field} is ambiguous: it must have a time of day and a zone, such as 2027-01-31T12:00:00Z or 2027-01-31T13:00:00+01:00`,
    )
  throw invalid(field, `${field} must be a revision, or a time such as 2027-01-31T12:00:00Z`)
}

export function parseOptionalPoint(field: string, text: string | undefined): HistoryPoint | undefined {
  return text === undefined ? undefined : parsePoint(field, text)
}
