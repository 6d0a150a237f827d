// Encodes and decodes the cursors with which a client requests the next page of a listing. A cursor contains
// the last key of the previous page, and a checksum over the query and the store.

import { hash } from 'node:crypto'
import { TrivetError } from '../protocol/errors.ts'

/**
 * The query that a cursor belongs to. `storeNumber` distinguishes a store from a later store of the same
 * name.
 */
export type CursorQuery = {
  readonly clusterId: string
  readonly storeNumber: number
  readonly prefix: string
  readonly start: string
  readonly end: string
  readonly reverse: boolean
  readonly delimiter?: readonly string[] | undefined
}

/** The query for the cursors of a listing in the permit's store. A missing bound is the same as an empty one. */
export function cursorQueryOf(
  clusterId: string,
  { storeNumber }: { readonly storeNumber: number },
  listing: { readonly [Name in 'prefix' | 'start' | 'end' | 'reverse']?: CursorQuery[Name] | undefined },
): CursorQuery {
  const { prefix = '', start = '', end = '', reverse = false } = listing
  return { clusterId, storeNumber, prefix, start, end, reverse }
}

/** The version of the cursor format, which is the first byte of a cursor. */
const formatVersion = 1
const checksumBytes = 16

/**
 * Returns the cursor for the page that begins after `key`. The cursor's checksum only detects mistakes. A
 * forged cursor grants nothing, because the token is authorized for every page. A cursor is valid on every
 * node of the cluster.
 */
export function encodeCursor(query: CursorQuery, key: Uint8Array): string {
  return Buffer.concat([Buffer.of(formatVersion), checksumOf(query, key), key]).toString('base64url')
}

/**
 * Returns the last key of the previous page. Throws `invalid-cursor` for a cursor that this cluster did not
 * issue, or that belongs to another query.
 */
export function decodeCursor(query: CursorQuery, cursor: string): Uint8Array {
  const cursorBytes = Buffer.from(cursor, 'base64url')
  const key = cursorBytes.subarray(1 + checksumBytes)
  const isValid =
    cursorBytes[0] === formatVersion &&
    cursorBytes.toString('base64url') === cursor &&
    cursorBytes.subarray(1, 1 + checksumBytes).equals(checksumOf(query, key))
  if (!isValid) {
    throw new TrivetError(
      'invalid-cursor',
      'This cursor was not issued for this listing: pass it back unchanged, with the same store, prefix, start, end, delimiter and reverse',
      { field: 'cursor' },
    )
  }
  return key
}

function checksumOf(query: CursorQuery, key: Uint8Array): Buffer {
  // The fields are hashed as JSON, because JSON keeps them apart whatever characters they contain.
  const hashedJson = JSON.stringify([
    'trivet cursor',
    formatVersion,
    query.clusterId,
    query.storeNumber,
    query.prefix,
    query.start,
    query.end,
    query.reverse,
    Buffer.from(key).toString('base64url'),
    ...(query.delimiter ?? []),
  ])
  return hash('sha256', hashedJson, 'buffer').subarray(0, checksumBytes)
}
