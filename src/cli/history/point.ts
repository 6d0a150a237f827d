// Parses the flags that name a point in a store's history.

import { InvalidArgumentError } from 'commander'
import { parseDuration } from '../../protocol/duration.ts'
import type { Me } from '../../protocol/tokens.ts'
import { clusterTimeAgo } from '../../sdk/transport/responses.ts'

export const pointHelp = 'a revision, a time such as 2027-01-31T12:00:00Z, or how long ago, such as 30m'

/** Turns a duration into a time by the cluster's clock. Call it once for a command, so that all pages are of the same point. */
export async function resolvePoint(
  text: string | undefined,
  client: { me(): Promise<Me> },
): Promise<string | undefined> {
  const ago = text === undefined ? undefined : parseDuration(text)
  if (ago === undefined) return text
  return new Date(clusterTimeAgo(await client.me(), ago)).toISOString()
}

/** Returns a revision or a time as REST takes it, or a duration for `resolvePoint`. The cluster checks the calendar. */
export function point(text: string): string {
  if (parseDuration(text) !== undefined || /^\d+$/.test(text)) return text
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
