// Parses the flags that name a point in a store's history.

import { InvalidArgumentError } from 'commander'
import { parseDuration } from '../../protocol/duration.ts'

export const pointHelp = 'a revision, a time such as 2027-01-31T12:00:00Z, or how long ago, such as 30m'

/** Returns a revision or a time as REST takes it. The cluster checks the calendar. */
export function point(text: string): string {
  const ago = parseDuration(text)
  if (ago !== undefined) return new Date(Math.max(0, Date.now() - ago)).toISOString()
  if (/^\d+$/.test(text)) return text
  // Also as `date --rfc-3339` and `git log --date=iso` write it.
  const time = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)? ?(?:Z|UTC|([+-]\d\d):?(\d\d)?)$/i.exec(
    text,
  )
  if (time !== null) {
    const [, day, minute, seconds = ':00', offsetHours, offsetMinutes = '00'] = time
    const zone = offsetHours === undefined ? 'Z' : `${offsetHours}:${offsetMinutes}`
    return `${day}T${minute}${seconds.replace(',', '.').slice(0, 7)}${zone}`
  }
  throw new InvalidArgumentError(
    /^\d{4}-\d\d-\d\d|^\d\d?:\d\d/.test(text)
      ? 'The time is ambiguous: it must have a date, a time of day and a zone, such as 2027-01-31T12:00:00Z or 2027-01-31T13:00+01:00.'
      : `Must be ${pointHelp}.`,
  )
}
