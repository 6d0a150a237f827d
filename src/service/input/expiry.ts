// Parses the expiry of a key: a TTL within bounds, `none`, a fixed time, or a lease. The functions throw
// `invalid-request` and name the field.

import { parseDuration } from '../../protocol/duration.ts'
import { parseTime } from '../../protocol/time.ts'
import { maxTtlMs } from '../../store/model/bounds.ts'
import type { ExpectedExpiry, FixedExpiry, Ttl } from '../../store/model/commands.ts'
import { isLeaseId, type LeaseExpiry } from '../../store/model/leases.ts'
import { asWallTime } from '../../store/model/times.ts'
import { invalid } from '../refusals.ts'

export type ExpiryInput = {
  readonly ttl?: string | undefined
  readonly expires?: string | undefined
  readonly lease?: string | undefined
}

const noExpiry = {}

/** Parses a duration such as `30s`, and returns it in milliseconds. */
export function parseBoundedDuration(field: string, text: string, { min = 1, hint = '' } = {}): number {
  const milliseconds = parseDuration(text)
  if (milliseconds !== undefined && milliseconds >= min && milliseconds <= maxTtlMs) return milliseconds
  throw invalid(field, `${field} must be a duration from ${min}ms to 3650d, such as 30s or 24h${hint}`)
}

export function parseLeaseId(text: string, field = 'lease'): string {
  if (isLeaseId(text)) return text
  throw invalid(field, `${field} must be the id of a lease, 32 hex digits`)
}

/**
 * Parses the fields `ttl`, `expires` and `lease`. Returns an empty object if the request has none of them;
 * the store's default TTL then applies.
 */
export function parseExpiry({ ttl, expires, lease }: ExpiryInput): {
  readonly ttl?: Ttl | FixedExpiry | LeaseExpiry
} {
  if (lease !== undefined) {
    if ((ttl ?? expires) !== undefined)
      throw invalid('lease', 'lease must not be given together with ttl or expires')
    return { ttl: { lease: parseLeaseId(lease) } }
  }
  if (expires === undefined) {
    if (ttl === undefined) return noExpiry
    return { ttl: ttl === 'none' ? ttl : parseBoundedDuration('ttl', ttl, { hint: ', or none' }) }
  }
  const expiryTime = parseTime(expires)
  if (expiryTime === undefined || expiryTime < 1)
    throw invalid('expires', 'expires must be a time since 1970 with a zone, such as 2027-01-31T12:00:00Z')
  if (ttl !== undefined) throw invalid('expires', 'ttl and expires must not be given together')
  return { ttl: { until: asWallTime(expiryTime) } }
}

/**
 * Like `parseExpiry`, but also accepts the TTL `keep`, with which a write keeps the key's current expiry or
 * lease.
 */
export function parseExpiryOrKeep(input: ExpiryInput): {
  readonly ttl?: Ttl | FixedExpiry | LeaseExpiry | 'keep'
} {
  return input.ttl === 'keep' && (input.expires ?? input.lease) === undefined
    ? { ttl: 'keep' }
    : parseExpiry(input)
}

/** Parses the field `expires` of a condition. */
export function parseExpectedExpiry(text: string): ExpectedExpiry {
  if (text === 'none' || text === 'lease') return text
  const time = parseTime(text)
  if (time !== undefined && time >= 0) return asWallTime(time)
  throw invalid('expires', 'expires must be the time that a read has given, or none, or lease')
}
