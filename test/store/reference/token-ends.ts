// The end of a token in the reference model: a log time, and the wall time that it was given.

import { asWallTime, type WallTime } from '../../../src/store/model/times.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import type { Model } from './state.ts'

/** Both are infinite for a token that never expires. */
export type End = { readonly log: number; readonly wall: number }

export function endOf({ expires = Infinity, wallExpires }: Token): End {
  return { log: expires, wall: wallExpires ?? expires }
}

export function endAfter({ time, offset }: Model, ttl: number | 'none' = 'none'): End {
  const log = ttl === 'none' ? Infinity : time + ttl
  return { log, wall: log + offset }
}

export function earlier(one: End, other: End): End {
  return { log: Math.min(one.log, other.log), wall: Math.min(one.wall, other.wall) }
}

export function isLater(one: End, other: End): boolean {
  return one.log > other.log || one.wall > other.wall
}

export function withEnd({ expires: _log, wallExpires: _wall, ...token }: Token, { log, wall }: End): Token {
  return {
    ...token,
    ...(log !== Infinity && { expires: log }),
    ...(wall !== log && { wallExpires: asWallTime(wall) }),
  }
}

/** The expiry that an outcome names. */
export function shownEnd({ offset }: Model, { log, wall }: End): WallTime {
  return asWallTime(Math.min(log + offset, wall))
}

export function isPastWallExpiry({ hasExactExpiry, time, offset }: Model, token: Token): boolean {
  return hasExactExpiry && endOf(token).wall <= time + offset
}
