// Encodes the rows that LevelDB stores about value files: the pointer that stands in for each large row, and
// each file's size and garbage count.

import { asBuffer } from '../../runtime/bytes.ts'
import type { ItemMetadata } from '../model/items.ts'
import { bytes, tableCodec, u32, u48 } from '../rows/layout.ts'
import {
  corruptStateError,
  isRecordRow,
  RecordView,
  revisionOf,
  seal,
  sealSize,
  unseal,
} from '../rows/record.ts'
import type { RowHash } from '../rows/row-hash.ts'
import { valueFilesRange } from '../rows/row-keys.ts'
import type { SealedRow } from '../rows/rows.ts'

/** The location of a row in a value file: the file's number, the row's offset, and its size in bytes. */
export type ValueLocation = { readonly file: number; readonly position: number; readonly size: number }

/** The size of a value file and the size of its garbage, in bytes. */
export type ValueFileUsage = {
  readonly size: number
  readonly garbageBytes: number
  /**
   * Whether `garbageBytes` may be too low. An older version of Trivet counted only the values of dead rows,
   * and not their keys.
   */
  readonly isUndercounted?: boolean
}

/** The format numbers of pointers. No other row uses them, so the first byte identifies a pointer. */
const pointerFormat = 16
const hashedPointerFormat = 17

/**
 * How many bytes at the start of a row contain its checksum and revision. These bytes distinguish the row
 * from every other version of its key.
 */
export const rowPrefixSize: number = sealSize + 6

// A pointer is: seal | file u32 | position u48 | size u32 | in format 17: the row's hash | the first bytes of
// the row
//
// The first bytes are the record's metadata, so that a listing need not read the value file. With the hash, a
// delete need not read the value file either. Older versions of Trivet stored only the first `rowPrefixSize`
// bytes of the row, but can read a pointer with more.
const hashOffset = sealSize + 4 + 6 + 4
const hashSize = 16

export function isPointer(row: Uint8Array): boolean {
  return row[0] === pointerFormat || row[0] === hashedPointerFormat
}

/**
 * Encodes a pointer to a row in a value file. `row` is the whole row, or at least its first `rowPrefixSize`
 * bytes.
 */
export function encodePointer(
  key: Uint8Array,
  { file, position, size }: ValueLocation,
  row: Uint8Array,
  hash?: RowHash,
): Buffer {
  const firstBytes = row.subarray(0, recordHeaderSize(row) ?? rowPrefixSize)
  const pointer = Buffer.allocUnsafe(hashOffset + (hash === undefined ? 0 : hashSize) + firstBytes.length)
  let at = pointer.writeUInt32BE(file, sealSize)
  at = pointer.writeUIntBE(position, at, 6)
  at = pointer.writeUInt32BE(size, at)
  for (const hashWord of hash ?? []) at = pointer.writeInt32BE(hashWord, at)
  pointer.set(firstBytes, at)
  return seal(key, hash === undefined ? pointerFormat : hashedPointerFormat, pointer)
}

function verifyPointer(key: Uint8Array, pointer: Uint8Array): Buffer {
  return unseal(key, pointer[0] === hashedPointerFormat ? hashedPointerFormat : pointerFormat, pointer)
}

/** Returns the location in a pointer. Throws `StateCorruptError` if the pointer is corrupt. */
export function decodePointer(key: Uint8Array, pointer: Uint8Array): ValueLocation {
  const buffer = verifyPointer(key, pointer)
  return {
    file: buffer.readUInt32BE(sealSize),
    position: buffer.readUIntBE(sealSize + 4, 6),
    size: buffer.readUInt32BE(sealSize + 10),
  }
}

/**
 * Returns the row's hash from a verified pointer. Undefined if the pointer has no hash, or if the bytes are
 * no pointer.
 */
export function hashInPointer(pointer: Uint8Array): RowHash | undefined {
  if (pointer[0] !== hashedPointerFormat) return undefined
  const hashWordAt = (n: number) => asBuffer(pointer).readInt32BE(hashOffset + 4 * n)
  return [hashWordAt(0), hashWordAt(1), hashWordAt(2), hashWordAt(3)]
}

/** Returns the pointer's copy of the start of its row: at least `rowPrefixSize` bytes. */
export function firstBytesOf(pointer: Uint8Array): Buffer {
  return asBuffer(pointer).subarray(hashOffset + (pointer[0] === hashedPointerFormat ? hashSize : 0))
}

/** The offset of the content type's length in a record's row (`rows/record.ts`). */
const contentTypeLengthOffset = 23

/**
 * Returns the number of bytes before a record's value, or undefined if `row` is not a record or lacks some of
 * these bytes.
 */
function recordHeaderSize(row: Uint8Array): number | undefined {
  const size = contentTypeLengthOffset + 1 + (row[contentTypeLengthOffset] ?? 0)
  return isRecordRow(row) && size <= row.length ? size : undefined
}

/**
 * Returns the record's metadata from its pointer, or undefined for an older pointer that lacks it. Throws
 * like `decodePointer`.
 */
export function metadataInPointer(
  key: Uint8Array,
  pointer: Uint8Array,
): Omit<ItemMetadata, 'key'> | undefined {
  const firstBytes = firstBytesOf(verifyPointer(key, pointer))
  if (firstBytes.length === rowPrefixSize) return undefined
  const { revision, createdRevision, expires, contentType, leased } = new RecordView(firstBytes)
  const size = pointedRowSize(pointer) - firstBytes.length
  return { revision, createdRevision, expires, contentType, size, ...(leased && { leased }) }
}

/** Returns the record's revision from its pointer. Throws like `decodePointer`. */
export function revisionInPointer(key: Uint8Array, pointer: Uint8Array): number {
  return revisionOf(firstBytesOf(verifyPointer(key, pointer)))
}

/**
 * The LevelDB rows with each value file's size and garbage count. `undercounted` is a one-byte flag that
 * older versions neither write nor read, so it may be empty.
 */
const fileRows = tableCodec(valueFilesRange.gte, { file: u32 }, 1, {
  size: u48,
  garbageBytes: u48,
  undercounted: bytes(),
})

export function valueFileKey(file: number): Buffer {
  return fileRows.keyOf({ file })
}

/** Encodes the LevelDB row with a value file's size and garbage count. */
export function encodeValueFile(
  file: number,
  { size, garbageBytes, isUndercounted }: ValueFileUsage,
): SealedRow {
  return fileRows.encode({
    file,
    size,
    garbageBytes,
    undercounted: Uint8Array.of(isUndercounted === true ? 1 : 0),
  })
}

export function decodeValueFile(
  key: Uint8Array,
  value: Uint8Array,
): readonly [file: number, bytes: ValueFileUsage] {
  const { file, size, garbageBytes, undercounted } = fileRows.decode(key, value)
  return [file, { size, garbageBytes, isUndercounted: garbageBytes > 0 && undercounted[0] !== 0 }]
}

/**
 * Returns the size in bytes of the row that a pointer refers to, without verifying the pointer's checksum.
 * One flipped bit can make a short row look like a pointer. So this function checks the length, and throws if
 * the bytes are too short.
 */
export function pointedRowSize(pointer: Uint8Array): number {
  if (pointer.length < hashOffset) throw corruptStateError('a row is too short for its format')
  return asBuffer(pointer).readUInt32BE(sealSize + 10)
}

/**
 * Returns the checksum and the revision (the first `rowPrefixSize` bytes) of the row that a pointer refers
 * to.
 */
export function rowPrefixOf(pointer: Uint8Array): Buffer {
  return firstBytesOf(pointer).subarray(0, rowPrefixSize)
}

/**
 * Whether the pointer refers to this version of the row. The pointer and the row must belong to the same key.
 */
export function pointsTo(pointer: Uint8Array, row: Uint8Array): boolean {
  return pointedRowSize(pointer) === row.length && rowPrefixOf(pointer).equals(row.subarray(0, rowPrefixSize))
}
