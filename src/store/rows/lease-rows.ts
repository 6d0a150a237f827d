// Encodes the rows of leases, and of the keys that are attached to them.

import { decodeOwner, encodeOwner } from '../model/identity.ts'
import type { LeaseRow } from '../model/leases.ts'
import { type SealedRow, tableCodec, text, u32, u48 } from './layout.ts'
import { tables } from './row-keys.ts'

const leaseRows = tableCodec([tables.leases], { id: text('hex') }, 1, {
  ttl: u48,
  expires: u48,
  owner: text('utf8'),
})

export const leaseKey = leaseRows.keyOf

export function encodeLease({ id, owner: identity, team, ttl, expires }: LeaseRow): SealedRow {
  return leaseRows.encode({ id, ttl, expires, owner: encodeOwner({ identity, team }) })
}

export function decodeLease(key: Uint8Array, value: Uint8Array): LeaseRow {
  const { id, owner, ttl, expires } = leaseRows.decode(key, value)
  const { identity, team } = decodeOwner(owner)
  return { id, owner: identity, team, ttl, expires }
}

export const { encode: encodeLeasedKey, decode: decodeLeasedKey } = tableCodec(
  [tables.leasedKeys],
  {
    /** The LevelDB key of the attached record, as a latin1 string (`rowName`). */
    name: text('latin1'),
  },
  1,
  {
    lease: text('hex', 16),
    /** The revision of the attached record, and the size of its value. */
    revision: u48,
    valueBytes: u32,
  },
)

export type LeasedKeyRow = ReturnType<typeof decodeLeasedKey>

/** The offset of the user's key in a record's row name, which is: table u8 | store u32 | key. */
const keyOffset = 5

export function keySizeOfRowName(name: string): number {
  return name.length - keyOffset
}

/** Splits the row name of a record into the store number and the user's key. */
export function splitRowName(name: string): { readonly store: number; readonly key: Buffer } {
  const rowKey = Buffer.from(name, 'latin1')
  return { store: rowKey.readUInt32BE(1), key: rowKey.subarray(keyOffset) }
}
