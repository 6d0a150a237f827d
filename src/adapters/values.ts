// Converts values and TTLs between a store and the libraries that the adapters serve.

import { TrivetError } from '../sdk/index.ts'
import { type Duration, millisecondsOf } from '../sdk/support/duration.ts'

type Expiry = { readonly ttl: number | 'none' } | { readonly expires: number }

/**
 * The largest `ttl` and `expires` that a store accepts. The adapted libraries allow larger values, which the
 * functions below convert.
 */
const maxTtlMs = 3650 * 86_400_000
const maxExpiryTime = Date.UTC(10_000, 0) - 1

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Decodes a value as UTF-8. Throws a `TypeError` for other bytes, which only another application can have
 * written.
 */
export function textOf(value: Uint8Array): string {
  return decoder.decode(value)
}

/**
 * Converts a `ttl` to milliseconds. A number counts in the library's unit, also as text, which is how an
 * environment variable gives it. Throws `invalid-request` for what is neither a number nor a duration.
 */
export function ttlToMilliseconds(ttl: Duration, unitMs = 1): number {
  const count = typeof ttl === 'string' && ttl.trim() !== '' ? Number(ttl) : ttl
  const ttlMs =
    typeof count === 'number' && !Number.isNaN(count) ? count * unitMs : millisecondsOf(ttl, 'ttl')
  if (!Number.isNaN(ttlMs)) return ttlMs
  const message = `ttl must be a number, or a duration such as 1h; it is ${String(ttl) || 'empty'}`
  throw new TrivetError('invalid-request', message, { field: 'ttl' })
}

/**
 * Returns the expiry options for a TTL of any number of milliseconds, including a fraction, zero, centuries
 * or `Infinity`.
 */
export function expiringIn(ttlMs: number): Expiry {
  if (ttlMs <= 0) return expiringAt(0)
  return ttlMs <= maxTtlMs ? { ttl: Math.ceil(ttlMs) } : expiringAt(Date.now() + ttlMs)
}

/** Returns the expiry options for any time, in milliseconds since 1970. Throws `invalid-request` for `NaN`. */
export function expiringAt(epochMs: number): Expiry {
  if (Number.isNaN(epochMs))
    throw new TrivetError('invalid-request', 'An expiry must be a number or a valid date; it is NaN', {
      field: 'expires',
    })
  return epochMs <= maxExpiryTime ? { expires: Math.max(epochMs, 1) } : { ttl: 'none' }
}
