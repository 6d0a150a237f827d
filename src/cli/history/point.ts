// Parses the flags that name a point in a store's history.

import { InvalidArgumentError } from 'commander'
import { parseDuration } from '../../protocol/duration.ts'
import { lacksZone, parseTime } from '../../protocol/time.ts'
import type { Me } from '../../protocol/tokens.ts'
import { clusterTimeAgo } from '../../sdk/model/fields.ts'

export const historyPointHelp =
  'a revision, a time such as 2027-01-31T12:00:00Z, or how long ago, such as 30m'

/**
 * Converts a duration to the time that long ago in cluster time. Call it once per command, so that all pages
 * refer to the same point.
 */
export async function resolveHistoryPoint(
  text: string | undefined,
  client: { me(): Promise<Me> },
): Promise<string | undefined> {
  const agoMs = text === undefined ? undefined : parseDuration(text)
  if (agoMs === undefined) return text
  return new Date(clusterTimeAgo(await client.me(), agoMs)).toISOString()
}

/**
 * Parses a point in the history. Returns a revision or a time in the REST API's format, or a duration for
 * `resolveHistoryPoint`.
 */
export function parseHistoryPoint(text: string): string {
  if (parseDuration(text) !== undefined || /^\d+$/.test(text)) return text
  const time = parseTime(text)
  if (time !== undefined) return new Date(time).toISOString()
  throw new InvalidArgumentError(
    lacksZone(text) || /^\d\d?:\d\d/.test(text)
      ? 'The time is ambiguous: it must have a date, a time of day and a zone, such as 2027-01-31T12:00:00Z or 2027-01-31T13:00+01:00.'
      : `Must be ${historyPointHelp}.`,
  )
}
