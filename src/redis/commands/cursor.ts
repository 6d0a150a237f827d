// The cursors of SCAN, which any node can resolve from its keys alone.
//
// Clients parse a cursor as a number, some as a double, so it has 53 bits and cannot hold a key. A page ends at a boundary: the
// shortest prefix of the next key that is above the last key. The cursor has the length of that prefix, and 41 bits of its hash.
// Any key with the prefix reveals the boundary again. No such key was returned yet, so a client may delete what it has scanned.

import { hash } from 'node:crypto'
import { RedisError } from '../resp/errors.ts'

/** A page may grow by this many keys to end at a shorter boundary, which more keys share. */
export const lookahead = 200

/** A boundary has 1 to 4,096 bytes. */
const lengths = 4096

export function cursorOf(boundary: Uint8Array): number {
  // Never 0, which ends a scan.
  const digest = 1 + (hash('sha1', boundary, 'buffer').readUIntBE(0, 6) % (2 ** 41 - 1))
  return digest * lengths + boundary.length - 1
}

export function boundaryLength(cursor: number): number {
  return (cursor % lengths) + 1
}

/** The boundary of a cursor, if one of these sorted keys begins with it. */
export function findBoundary(cursor: number, keys: readonly Buffer[]): Buffer | undefined {
  const length = boundaryLength(cursor)
  let previous: Buffer | undefined
  for (const key of keys) {
    const prefix = key.subarray(0, length)
    if (prefix.length < length || previous?.equals(prefix)) continue
    if (cursorOf(prefix) === cursor) return prefix
    previous = prefix
  }
  return undefined
}

/** The shortest boundary that lies between the first and the last of some sorted keys. */
export function boundaryBetween(first: Buffer, last: Buffer): Buffer {
  return last.subarray(0, last.findIndex((byte, at) => byte !== first[at]) + 1)
}

export function unknownCursor(): RedisError {
  return new RedisError('ERR invalid cursor: its position was not found, so the scan must start again at 0')
}
