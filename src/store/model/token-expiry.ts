// The expiry of a token or a secret, which has a log time and a wall time (`safety.md`, rule 23).
//
// Time that no node has counted makes every TTL end late, and a secret that works too long is a leak. So a secret
// is also refused while the wall time is past the expiry that it was given. Only the log time removes it, because
// clocks that are ahead can be corrected.

import { maxExpiryTime } from './bounds.ts'
import { isExpired } from './expiry.ts'
import {
  asWallTime,
  type LogTime,
  logExpiryOf,
  type WallOffsets,
  type WallTime,
  wallExpiryOf,
} from './times.ts'

/** An object without `expires` never expires. */
export type TokenExpiry = {
  readonly expires?: LogTime
  /** The wall time that `expires` meant when it was set. It is left out if the two are the same number. */
  readonly wallExpires?: WallTime
}

/** The expiry of something that does expire. */
export type FiniteExpiry = TokenExpiry & { readonly expires: LogTime }

/** A moment of the log. */
type Moment = { readonly time: LogTime; readonly offsets: WallOffsets }

function expiryOf(expires: LogTime, wallExpires: WallTime): FiniteExpiry {
  return Number(wallExpires) === expires ? { expires } : { expires, wallExpires }
}

/** The wall time until which a token or secret was given. */
export function givenExpiryOf({ expires, wallExpires }: FiniteExpiry): WallTime {
  return wallExpires ?? asWallTime(expires)
}

export function isExpiring<Item extends TokenExpiry>(item: Item): item is Item & FiniteExpiry {
  return item.expires !== undefined
}

/** Returns the expiry that is `ttl` milliseconds after a moment. */
export function expiryAfter(ttl: number, { time, offsets }: Moment): FiniteExpiry {
  const expires = Math.min(time + ttl, maxExpiryTime)
  return expiryOf(expires, wallExpiryOf(expires, offsets))
}

/** Returns the expiry at a wall time, for a token from a backup. */
export function expiryAt(time: WallTime, offsets: WallOffsets): FiniteExpiry {
  return expiryOf(logExpiryOf(time, offsets), time)
}

/** Whether `one` can outlast `other`, by either time. */
export function expiresLaterThan(one: TokenExpiry, other: TokenExpiry): boolean {
  if (!isExpiring(other)) return false
  return !isExpiring(one) || one.expires > other.expires || givenExpiryOf(one) > givenExpiryOf(other)
}

/** Returns an expiry that outlasts neither argument. It has no other fields. */
export function earlierExpiry(one: FiniteExpiry, other: TokenExpiry): FiniteExpiry
export function earlierExpiry(one: TokenExpiry, other: TokenExpiry): TokenExpiry
export function earlierExpiry(one: TokenExpiry, other: TokenExpiry): TokenExpiry {
  const finite = [one, other].filter(isExpiring)
  if (finite.length === 0) return {}
  return expiryOf(
    Math.min(...finite.map(({ expires }) => expires)),
    asWallTime(Math.min(...finite.map(givenExpiryOf))),
  )
}

/** Returns the item with another expiry, or with none. */
export function replaceExpiry<Item extends TokenExpiry>(
  { expires: _expires, wallExpires: _wallExpires, ...item }: Item,
  { expires, wallExpires }: TokenExpiry,
): Omit<Item, keyof TokenExpiry> & TokenExpiry {
  return {
    ...item,
    ...(expires !== undefined && { expires }),
    ...(wallExpires !== undefined && { wallExpires }),
  }
}

/** Whether a secret is refused at a moment. `time` may be an `expiryCutoff`. */
export function isRefused(secret: TokenExpiry, time: LogTime, { offset }: WallOffsets): boolean {
  return isExpiring(secret) && (isExpired(secret, time) || givenExpiryOf(secret) <= time + offset)
}

/** The wall time from which a secret is refused, unless the offset moves. Undefined if it never expires. */
export function refusedFrom(secret: FiniteExpiry, offsets: WallOffsets): WallTime
export function refusedFrom(secret: TokenExpiry, offsets: WallOffsets): WallTime | undefined
export function refusedFrom(secret: TokenExpiry, offsets: WallOffsets): WallTime | undefined {
  if (!isExpiring(secret)) return undefined
  return asWallTime(Math.min(wallExpiryOf(secret.expires, offsets), givenExpiryOf(secret)))
}
