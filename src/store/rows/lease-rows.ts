// Encodes the rows of leases, and of the keys that are attached to them.

import { asBuffer } from '../../runtime/bytes.ts'
import { decodeOwner, encodeOwner } from '../model/identity.ts'
import type { LeaseRow } from '../model/leases.ts'
import { rowName, seal, sealSize, unseal } from './record.ts'
import { type SealedRow, tableRange } from './rows.ts'

const format = 1
const leasePrefix = tableRange('leases').gte
const leasedKeyPrefix = tableRange('leasedKeys').gte

export function leaseKey(id: string): Buffer {
  return Buffer.concat([leasePrefix, Buffer.from(id, 'hex')])
}

// seal | ttl u48 | expires u48 | owner
export function encodeLease({ id, owner: identity, team, ttl, expires }: LeaseRow): SealedRow {
  const owner = encodeOwner({ identity, team })
  const key = leaseKey(id)
  const row = Buffer.allocUnsafe(sealSize + 12 + Buffer.byteLength(owner))
  row.writeUIntBE(ttl, sealSize, 6)
  row.writeUIntBE(expires, sealSize + 6, 6)
  row.write(owner, sealSize + 12)
  return { key, value: seal(key, format, row) }
}

export function decodeLease(key: Uint8Array, value: Uint8Array): LeaseRow {
  const row = unseal(key, format, value)
  const { identity, team } = decodeOwner(row.toString('utf8', sealSize + 12))
  return {
    id: asBuffer(key).toString('hex', 1),
    owner: identity,
    team,
    ttl: row.readUIntBE(sealSize, 6),
    expires: row.readUIntBE(sealSize + 6, 6),
  }
}

export type LeasedKeyRow = {
  /** The row name of the key's record. */
  readonly name: string
  readonly lease: string
  /** The revision of that record, and the size of its value. */
  readonly revision: number
  readonly size: number
}

// seal | lease 16 bytes | revision u48 | size u32
export function encodeLeasedKey({ name, lease, revision, size }: LeasedKeyRow): SealedRow {
  const key = Buffer.concat([leasedKeyPrefix, Buffer.from(name, 'latin1')])
  const row = Buffer.allocUnsafe(sealSize + 26)
  row.write(lease, sealSize, 'hex')
  row.writeUIntBE(revision, sealSize + 16, 6)
  row.writeUInt32BE(size, sealSize + 22)
  return { key, value: seal(key, format, row) }
}

export function decodeLeasedKey(key: Uint8Array, value: Uint8Array): LeasedKeyRow {
  const row = unseal(key, format, value)
  return {
    name: rowName(asBuffer(key).subarray(1)),
    lease: row.toString('hex', sealSize, sealSize + 16),
    revision: row.readUIntBE(sealSize + 16, 6),
    size: row.readUInt32BE(sealSize + 22),
  }
}

/** The row name of a record is table u8 | store u32 | key. */
const keyOffset = 5

export function keySizeOf(name: string): number {
  return name.length - keyOffset
}

/** The store number and the key in the row name of a record. */
export function addressOf(name: string): { readonly store: number; readonly key: Buffer } {
  const rowKey = Buffer.from(name, 'latin1')
  return { store: rowKey.readUInt32BE(1), key: rowKey.subarray(keyOffset) }
}
