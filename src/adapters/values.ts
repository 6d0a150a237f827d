// Converts values and TTLs between a store and the libraries that the adapters serve.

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
 * Returns the expiry options for a TTL of any number of milliseconds, including a fraction, zero, centuries
 * or `Infinity`.
 */
export function expiringIn(ttlMs: number): Expiry {
  if (ttlMs <= 0) return expiringAt(0)
  return ttlMs <= maxTtlMs ? { ttl: Math.ceil(ttlMs) } : expiringAt(Date.now() + ttlMs)
}

/**
 * Returns the expiry options for any time, in milliseconds since 1970. `NaN` means that the key never
 * expires.
 */
export function expiringAt(epochMs: number): Expiry {
  return epochMs <= maxExpiryTime ? { expires: Math.max(epochMs, 1) } : { ttl: 'none' }
}
