// A point in the log, which records when a session or idempotency key was last used. Log points define the
// order in which these expire.

import { struct, u32, u48 } from '../rows/layout.ts'

/** A log point is unique, and is the same on all members. */
export type LogPoint = {
  /** The log time of the entry. It never goes back. */
  readonly time: number
  /** The index of the entry. */
  readonly index: number
  /** A sequence number within the entry. */
  readonly position: number
}

export const logPointLayout = struct<LogPoint>({ time: u48, index: u48, position: u32 })

/** Compares two log points. The result is negative if `left` came first. */
export function compareLogPoints(left: LogPoint, right: LogPoint): number {
  return left.index === right.index ? left.position - right.position : left.index - right.index
}
