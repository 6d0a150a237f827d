// Encodes the record of a key. Also encodes the seal, the first five bytes of every row: a format number, and
// a checksum that reveals corruption.

import assert from 'node:assert/strict'
import { crc32 } from 'node:zlib'
import { latin1At, putLatin1, putUint32, putUint48, uint48At } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Item } from '../model/items.ts'

/**
 * The state on this disk is corrupt: a row or a batch of rows is altered or missing. The Raft log and the
 * vote are intact. The node must not serve from this state until it has been replaced (`safety.md`, rule 8).
 */
export class StateCorruptError extends Error {
  override readonly name = 'StateCorruptError'
}

/** Returns the error for a corrupt state. `reason` is a clause that completes the message. */
export function corruptStateError(reason: string, cause?: unknown): StateCorruptError {
  return new StateCorruptError(
    `The state on this disk is corrupt: ${reason}.`,
    cause === undefined ? {} : { cause },
  )
}

/**
 * The size of the seal at the start of every row: the format number (u8), and a CRC-32 (u32) over the key,
 * the format and the rest of the row.
 */
export const sealSize = 5

/**
 * Writes the format and the CRC into the first five bytes of `row`. The CRC covers the key, so that a row
 * under the wrong key counts as corrupt too.
 */
export function seal(key: Uint8Array, format: number, row: Buffer): Buffer {
  row[0] = format
  putUint32(row, 1, checksumOf(key, row))
  return row
}

/** The lookup table for the same CRC-32 that `node:zlib` computes. */
const crcTable = Int32Array.from({ length: 256 }, (_, byte) => ~crc32(Uint8Array.of(byte), 0xffff_ffff))

/**
 * From this input size on, `node:zlib` is faster than a JavaScript loop, despite the cost of a view and a
 * native call.
 */
const minBytesForZlibCrc = 96

/**
 * Continues the CRC-32 `previousCrc` over the bytes from `start` to `end`. Both `previousCrc` and the result
 * are signed 32-bit integers.
 */
function continueCrc(bytes: Uint8Array, start: number, end: number, previousCrc: number): number {
  if (end - start >= minBytesForZlibCrc)
    return crc32(new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start), previousCrc >>> 0) | 0
  let crc = ~previousCrc
  for (let at = start; at < end; at++) crc = (crc >>> 8) ^ (crcTable[(crc ^ (bytes[at] ?? 0)) & 255] ?? 0)
  return ~crc
}

/**
 * Verifies a row's seal and returns the row. Throws `StateCorruptError` if the checksum fails. Throws a plain
 * error if the row has another format, because then another version of Trivet wrote it.
 */
export function unseal(key: Uint8Array, format: number, row: Uint8Array): Buffer {
  const buffer = asBuffer(row)
  if (buffer.length < sealSize || buffer.readInt32BE(1) !== checksumOf(key, buffer))
    throw corruptStateError(`the row ${describeKey(key)} fails its checksum`)
  if (buffer[0] !== format) {
    throw new Error(
      `The state on this disk has a row of format ${buffer.readUInt8(0)}, and this build reads format ${format}: it was written by another version of Trivet.`,
    )
  }
  return buffer
}

function checksumOf(key: Uint8Array, row: Buffer): number {
  return continueCrc(row, sealSize, row.length, continueCrc(key, 0, key.length, row[0] ?? 0))
}

function describeKey(key: Uint8Array): string {
  const hex = asBuffer(key.subarray(0, 32)).toString('hex')
  return key.length > 32 ? `${hex}... (${key.length} bytes)` : hex
}

/** The value of a key with its metadata. */
export type StoredRecord = Omit<Item, 'key'>

// The format number of a record's row, which has this layout:
//
//   format u8 | crc u32 | revision u48 | created revision u48 | expires u48, 0 for never |
//   content type length u8 | content type | value
const recordFormat = 1
/**
 * A record that is attached to a lease has no expiry time of its own, and stores this marker in its `expires`
 * field. The marker is above `maxExpiryTime`, so it cannot be mistaken for a real time.
 */
const leasedExpirySentinel = 2 ** 48 - 1
const fixedHeaderSize = sealSize + 6 + 6 + 6 + 1

/** The size of a record's row, in bytes. */
export function recordSize(contentType: string, valueBytes: number): number {
  return fixedHeaderSize + contentType.length + valueBytes
}

/**
 * Encodes a record. The row is a copy, so it does not keep the value's buffer in memory. `rowKey` is the key
 * in LevelDB.
 */
export function encodeRecord(
  rowKey: Uint8Array,
  record: StoredRecord & { readonly lease?: string | undefined },
): Buffer {
  const { value, contentType } = record
  const contentTypeSize = contentType.length
  assert(contentTypeSize <= 255, 'A content type has at most 255 characters')
  const row = Buffer.allocUnsafe(recordSize(contentType, value.length))
  putUint48(row, 5, record.revision)
  putUint48(row, 11, record.createdRevision)
  putUint48(
    row,
    17,
    record.leased || record.lease !== undefined ? leasedExpirySentinel : (record.expires ?? 0),
  )
  row[23] = contentTypeSize
  row.set(value, putLatin1(row, fixedHeaderSize, contentType))
  return seal(rowKey, recordFormat, row)
}

/**
 * Encodes only the part of a record's row that precedes the value, so that a large value need not be copied.
 * The checksum in that part still covers the whole row.
 */
export function encodeRecordHeader(rowKey: Uint8Array, record: Parameters<typeof encodeRecord>[1]): Buffer {
  const header = encodeRecord(rowKey, { ...record, value: new Uint8Array() })
  putUint32(header, 1, continueCrc(record.value, 0, record.value.length, header.readInt32BE(1)))
  return header
}

/**
 * Verifies and decodes a record's row. The value is a view into the row. Throws `StateCorruptError` if the
 * row is corrupt.
 */
export function decodeRecord(rowKey: Uint8Array, row: Uint8Array): StoredRecord {
  return readRecord(checkRecord(rowKey, row))
}

/** Verifies the checksum of a record's row. Throws `StateCorruptError` if the row is corrupt. */
export function checkRecord(rowKey: Uint8Array, row: Uint8Array): Buffer {
  return unseal(rowKey, recordFormat, row)
}

/** Whether a row has the format number of a record. Does not verify the checksum. */
export function isRecordRow(row: Uint8Array): boolean {
  return row[0] === recordFormat
}

/** The revision of a record, from the first bytes of its row. */
export function revisionOf(row: Uint8Array): number {
  return asBuffer(row).readUIntBE(sealSize, 6)
}

/**
 * Reads the fields of a record from its row, without verifying the checksum. Use it for rows that are
 * verified or have never left memory. The view of the value is created only on access.
 */
export class RecordView implements StoredRecord {
  readonly row: Buffer
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
  readonly leased: true | undefined
  readonly contentType: string
  /** The size of the value in bytes. */
  readonly size: number

  constructor(bytes: Uint8Array) {
    const row = asBuffer(bytes)
    const valueOffset = fixedHeaderSize + (row[23] ?? 0)
    assert(valueOffset <= row.length, 'A record that passes its checksum must be complete')
    const expires = uint48At(row, 17)
    this.row = row
    this.revision = uint48At(row, 5)
    this.createdRevision = uint48At(row, 11)
    this.expires = expires === 0 || expires === leasedExpirySentinel ? undefined : expires
    this.leased = expires === leasedExpirySentinel || undefined
    this.contentType = latin1At(row, fixedHeaderSize, valueOffset)
    this.size = row.length - valueOffset
  }

  get value(): Buffer {
    return this.row.subarray(this.row.length - this.size)
  }
}

/** Like `RecordView`, but returns a plain object. */
export function readRecord(row: Uint8Array): StoredRecord {
  const { revision, createdRevision, expires, leased, contentType, value } = new RecordView(row)
  const record = { revision, createdRevision, expires, contentType, value }
  return leased ? { ...record, leased } : record
}

/** Returns a row's name: its LevelDB key as a latin1 string, one character per byte, for use as a map key. */
export function rowName(key: Buffer): string {
  return key.toString('latin1')
}
