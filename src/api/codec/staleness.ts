// Parses the query parameters of a read with bounded staleness: `maxStale`, `seenIndex` and `seenRevision`.

import type { StaleReadLimits } from '../../node/node-api.ts'
import { parseDuration } from '../../protocol/duration.ts'
import type { TrivetError } from '../../protocol/errors.ts'
import { invalid } from '../../service/refusals.ts'

/**
 * Returns the staleness bound of a read, an error, or undefined if the query sets no bound. This function
 * does not validate `seenIndex` and `seenRevision`, because the route's schema refuses malformed values
 * before any key is read.
 */
export function parseStaleness(
  query: Readonly<Record<string, unknown>>,
): StaleReadLimits | TrivetError | undefined {
  const { maxStale, consistency, seenIndex, seenRevision } = query
  if (maxStale === undefined) {
    if (seenIndex === undefined && seenRevision === undefined) return undefined
    const field = seenIndex === undefined ? 'seenRevision' : 'seenIndex'
    return invalid(field, `The query parameter ${field} must be used together with maxStale`)
  }
  const maxMs = parseDuration(String(maxStale))
  if (maxMs === undefined)
    return invalid('maxStale', 'The query parameter maxStale must be a duration such as 100ms or 5s')
  if (consistency !== undefined)
    return invalid('maxStale', 'maxStale and consistency must not be used together')
  return { maxMs, seenIndex: Number(seenIndex ?? 0), seenRevision: Number(seenRevision ?? 0) }
}

/** Like `parseStaleness`, but throws the error instead of returning it. */
export function parseStalenessOrThrow(query: Readonly<Record<string, unknown>>): StaleReadLimits | undefined {
  const staleness = parseStaleness(query)
  if (staleness instanceof Error) throw staleness
  return staleness
}
