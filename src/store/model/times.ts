// The two times of a cluster, and the conversions between them (`safety.md`, rule 23).
//
// The log time counts the time that passes, and the state stores no other time. The wall time is the log time
// plus an offset, and clients see and send no other time. The offset moves when clocks were set, or when time
// has passed that no node has counted.

import { maxExpiryTime } from './bounds.ts'

declare const timeKind: unique symbol

/**
 * A log time, in milliseconds. A plain number is accepted as one, because log times are added and compared all
 * over the state. A `WallTime` is not.
 */
export type LogTime = number & { readonly [timeKind]?: 'log' }

/** A wall time, in milliseconds since the epoch. Only the functions of this file make one. */
export type WallTime = number & { readonly [timeKind]: 'wall' }

/** Whether a type is `LogTime`, and neither `WallTime` nor a plain number. */
export type IsLogTime<Time> = typeof timeKind extends keyof Time
  ? Time extends WallTime
    ? false
    : true
  : false

/** Declares a time to be a wall time. Use it only for a time from a client, a backup or a wall clock. */
export function asWallTime(epochMs: number): WallTime {
  return epochMs as WallTime
}

/** How far the wall time is ahead of the log time, in milliseconds. The object changes only when the offset moves. */
export type WallOffsets = {
  readonly offset: number
  /** The offsets that applied before the log time `until`, newest first. */
  readonly earlier: readonly { readonly until: LogTime; readonly offset: number }[]
}

export const noOffsets: WallOffsets = { offset: 0, earlier: [] }

/** What a log entry says about the voters' clocks, in milliseconds ahead of its log time. */
export type EntryOffsets = {
  /** The wall time is the log time plus this. */
  readonly offset: number
  /** The right clocks were at most this far ahead. After a stop of all nodes, only the rest counts as downtime. */
  readonly maxOffset: number
}

/** What the state remembers of its entries' offsets. `term` and `maxOffset` are those of the last commands. */
export type LoggedClocks = {
  readonly term: number
  readonly maxOffset: number
  readonly offsets: WallOffsets
}

/** The clocks of a state that has no entry with offsets. */
export const noClocks: LoggedClocks = { term: 0, maxOffset: 0, offsets: noOffsets }

/** Older times are converted with the oldest offset that is left. The digest covers the list. */
const maxEarlierOffsets = 32

/** Returns the state's clocks after an entry. */
export function clocksAfter(
  { offsets }: LoggedClocks,
  { term, time }: { readonly term: number; readonly time: LogTime },
  { offset, maxOffset }: EntryOffsets,
): LoggedClocks {
  if (offset === offsets.offset) return { term, maxOffset, offsets }
  const earlier = [{ until: time, offset: offsets.offset }, ...offsets.earlier].slice(0, maxEarlierOffsets)
  return { term, maxOffset, offsets: { offset, earlier } }
}

/** Converts a log time. A past time gets the offset that applied then, so it never changes. */
export function wallTimeOf(time: LogTime, { offset, earlier }: WallOffsets): WallTime {
  let offsetThen = offset
  for (const step of earlier) {
    if (time >= step.until) break
    offsetThen = step.offset
  }
  return asWallTime(time + offsetThen)
}

/**
 * Returns the last log time at which the wall time was at most `time`. So a time that the clocks have skipped
 * means the moment of that step, and a time that they have shown twice means the later moment.
 */
export function logTimeOf(time: WallTime, { offset, earlier }: WallOffsets): LogTime {
  let logTime = time - offset
  for (const step of earlier) {
    if (logTime >= step.until) break
    logTime = Math.min(step.until - 1, time - step.offset)
  }
  return logTime
}

/** Converts an absolute expiry to the log time that the state stores. */
export function logExpiryOf(expires: WallTime, { offset }: Pick<WallOffsets, 'offset'>): LogTime {
  return storableExpiry(expires - offset)
}

/** The inverse of `logExpiryOf`: the absolute expiry that a write or a backup needs for a stored expiry. */
export function wallExpiryOf(expires: LogTime, { offset }: Pick<WallOffsets, 'offset'>): WallTime {
  return asWallTime(storableExpiry(expires + offset))
}

/** Formats store an expiry of 0 as none, and reserve the numbers above `maxExpiryTime`. */
function storableExpiry(expires: number): number {
  return Math.max(1, Math.min(expires, maxExpiryTime))
}

/** Formats a wall time in ISO 8601. */
export function formatWallTime(time: WallTime): string {
  return new Date(time).toISOString()
}

/** Converts a log time, and formats it in ISO 8601. */
export function formatLogTime(time: LogTime, offsets: WallOffsets): string {
  return formatWallTime(wallTimeOf(time, offsets))
}
