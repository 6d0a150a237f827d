// Encodes the cursors of SCAN, so that any node can continue a scan without shared state.
//
// A cursor cannot contain a key: some clients parse the cursor as a double, so it has only 53 bits. Instead,
// a cursor identifies a boundary: the shortest prefix of the next page's first key that sorts after the
// previous page's last key. The cursor contains the boundary's length and 41 bits of its hash. A node finds
// the boundary again by hashing the prefixes of that length of its keys.
//
// The client has not received any key with that prefix yet. So the cursor stays valid even if the client
// deletes the keys that it has received.

import { hash } from 'node:crypto'
import { RedisError } from '../resp/errors.ts'

/**
 * A SCAN page may exceed its size by up to this many keys, so that it can end at a good position. A position
 * is good if the keys before and after it differ early, because the cursor then identifies a short key
 * prefix. A cursor stops working if all keys with its prefix are deleted, and a short prefix is shared by
 * more keys.
 */
export const maxExtraPageKeys = 200

/** The longest key prefix that a cursor can encode, in bytes. */
const maxBoundaryPrefixBytes = 4096

export function cursorForBoundaryPrefix(boundary: Uint8Array): number {
  // The cursor must never be 0, because 0 tells the client that the scan is complete.
  const digest = 1 + (hash('sha1', boundary, 'buffer').readUIntBE(0, 6) % (2 ** 41 - 1))
  return digest * maxBoundaryPrefixBytes + boundary.length - 1
}

export function boundaryPrefixLengthOf(cursor: number): number {
  return (cursor % maxBoundaryPrefixBytes) + 1
}

/**
 * Returns the key prefix that a cursor encodes, or undefined if none of the sorted `keys` begins with that
 * prefix.
 */
export function findBoundaryPrefix(cursor: number, keys: readonly Buffer[]): Buffer | undefined {
  const prefixLength = boundaryPrefixLengthOf(cursor)
  let previousPrefix: Buffer | undefined
  for (const key of keys) {
    const prefix = key.subarray(0, prefixLength)
    if (prefix.length < prefixLength || previousPrefix?.equals(prefix)) continue
    if (cursorForBoundaryPrefix(prefix) === cursor) return prefix
    previousPrefix = prefix
  }
  return undefined
}

/** Returns the shortest prefix of `upperKey` that sorts after `lowerKey`. */
export function boundaryPrefixBetween(lowerKey: Buffer, upperKey: Buffer): Buffer {
  return upperKey.subarray(0, upperKey.findIndex((byte, at) => byte !== lowerKey[at]) + 1)
}

export function unknownCursorError(): RedisError {
  return new RedisError('ERR invalid cursor: its position was not found, so the scan must start again at 0')
}
