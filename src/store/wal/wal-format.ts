// The binary format of the write-ahead log. An entry has the same encoding on disk and on the wire. A segment
// file stores entries in batches.
//
// Integers in a batch header are little-endian. Integers in a body are varints (7 bits per byte, lowest
// first).
//
//   entry           u8 type   1 noop, 2 commands, 3 configuration
//                   varint index, varint term
//                   for 2 and 3: varint length, then the commands' bytes or the configuration as JSON
//   hard state      u8 16, varint term, varint length, the member voted for in UTF-8 (empty: no vote)
//
//   batch, at a multiple of 512 bytes:
//    0  u32  magic
//    4  u32  CRC-32 of bytes 8 to 48, seeded with the segment's salt
//    8  u32  CRC-32 of the body with its padding, seeded with the salt
//   12  u32  length of the body
//   16  u32  mask
//   20  u32  number of the segment that this batch was written to
//   24  u32  offset that this batch was written to
//   28  u32  segment, and
//   32  u32  offset up to which the log was known to be durable when this batch was written
//   36  u32  number of entries in the body
//   40  f64  index of the first entry, 0 without entries
//   48       body: at most one hard state, then entries with consecutive indexes; zeros up to a multiple of 512
//
// Two measures keep a reader from mistaking bytes inside a user's value for a batch:
// - A header contains its own position, so a copy of a segment that a user has stored as a value does not
//   match.
// - The first word of each 512-byte sector of the body is XORed with the mask. The writer chooses the mask so
//   that none of these words equals the magic. This measure works for any value.

import assert from 'node:assert/strict'
import { crc32 } from 'node:zlib'
import type { Configuration, Entry, HardState, Position } from '../../raft/types.ts'
import { ByteReader, varintSize, writeVarint } from '../../runtime/byte-reader.ts'

/**
 * Batches start at multiples of the sector size, because a disk writes a sector either completely or not at
 * all.
 */
export const sectorBytes = 512

export const batchHeaderBytes = 48

/**
 * Marks the start of a batch. The value is unlikely in other data, because it is not text, zero or a small
 * number.
 */
const magic = 0xd3747276

/**
 * A position in the log's files: a segment's number, and an offset in that file. Positions only grow, even
 * when Raft replaces entries and reuses their indexes.
 */
export type WalPosition = { readonly segment: number; readonly offset: number }

/** An entry passes its checksum but cannot be decoded, so another version of Trivet wrote it. */
export class MalformedEntryError extends Error {
  override readonly name = 'MalformedEntryError'
}

/** An entry in this node's own memory fails its check (`commands/entry-check.ts`). The node must stop. */
export class GarbledEntryError extends Error {
  override readonly name = 'GarbledEntryError'

  constructor({ index, term }: Position) {
    super(
      `Entry ${index} of term ${term} is garbled in this node's memory, so the node stops: start it again, and test the machine's memory.`,
    )
  }
}

const recordTags = { noop: 1, commands: 2, configuration: 3, hardState: 16 } as const

/** How many bytes `writeEntry` writes for this entry. */
export function encodedSize(entry: Entry): number {
  const headerBytes = 1 + varintSize(entry.index) + varintSize(entry.term)
  return entry.type === 'noop' ? headerBytes : headerBytes + lengthPrefixedSize(payloadOf(entry))
}

/**
 * Writes the entry at `offset`, and returns the offset after it. The buffer must have `encodedSize` bytes
 * free.
 */
export function writeEntry(buffer: Uint8Array, offset: number, entry: Entry): number {
  buffer[offset] = recordTags[entry.type]
  const payloadOffset = writeVarint(buffer, writeVarint(buffer, offset + 1, entry.index), entry.term)
  return entry.type === 'noop' ? payloadOffset : writeLengthPrefixed(buffer, payloadOffset, payloadOf(entry))
}

function payloadOf(entry: Exclude<Entry, { type: 'noop' }>): Uint8Array {
  return entry.type === 'commands' ? entry.data : Buffer.from(JSON.stringify(entry.configuration))
}

/**
 * Reads an entry. Its `data` is a view of the reader's buffer, not a copy. Throws the reader's error for
 * bytes that `writeEntry` cannot produce.
 */
export function readEntry(reader: ByteReader): Entry {
  const tag = reader.byte()
  const index = reader.varint()
  const term = reader.varint()
  switch (tag) {
    case recordTags.noop:
      return { type: 'noop', index, term }
    case recordTags.commands:
      return { type: 'commands', index, term, data: reader.lengthPrefixedBytes() }
    case recordTags.configuration:
      return { type: 'configuration', index, term, configuration: readConfiguration(reader) }
    default:
      throw reader.malformedError(`an entry has the unknown type ${tag}`)
  }
}

function readConfiguration(reader: ByteReader): Configuration {
  let configuration: unknown
  try {
    configuration = JSON.parse(reader.lengthPrefixedBytes().toString())
  } catch (error) {
    throw error instanceof SyntaxError ? reader.malformedError('a configuration is not JSON') : error
  }
  if (!isConfiguration(configuration)) throw reader.malformedError('a configuration has invalid members')
  return configuration
}

function isConfiguration(value: unknown): value is Configuration {
  return isRecord(value) && Array.isArray(value['members']) && value['members'].every(isMember)
}

function isMember(value: unknown): boolean {
  return (
    hasFields(value, ['peer', 'id', 'http', 'p2p'], ['since', 'commandVersion']) &&
    typeof value['voter'] === 'boolean' &&
    (value['log'] === undefined || hasFields(value['log'], ['id'], ['start', 'nonce', 'boot']))
  )
}

function hasFields(
  value: unknown,
  stringFields: string[],
  integerFields: string[],
): value is Record<string, unknown> {
  return (
    isRecord(value) &&
    stringFields.every((name) => typeof value[name] === 'string') &&
    integerFields.every((name) => Number.isSafeInteger(value[name]))
  )
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}

/** How many bytes `writeHardState` writes for this hard state. */
export function hardStateSize(hardState: HardState): number {
  return 1 + varintSize(hardState.term) + lengthPrefixedSize(Buffer.from(hardState.votedFor ?? ''))
}

/** Writes the hard state at `offset` and returns the offset after it. */
export function writeHardState(buffer: Uint8Array, offset: number, hardState: HardState): number {
  buffer[offset] = recordTags.hardState
  return writeLengthPrefixed(
    buffer,
    writeVarint(buffer, offset + 1, hardState.term),
    Buffer.from(hardState.votedFor ?? ''),
  )
}

/** The content of a batch. */
export type BatchBody = { readonly hardState: HardState | undefined; readonly entries: readonly Entry[] }

/**
 * Decodes a body that `unmaskBody` returned. The entries' data are views of the body. Throws
 * `MalformedEntryError`.
 */
export function readBody(body: Buffer): BatchBody {
  const reader = new ByteReader(body, (fault) => new MalformedEntryError(fault))
  let hardState: HardState | undefined
  if (body[0] === recordTags.hardState) {
    reader.byte()
    const term = reader.varint()
    const votedFor = reader.lengthPrefixedBytes().toString()
    hardState = { term, votedFor: votedFor === '' ? undefined : votedFor }
  }
  const entries: Entry[] = []
  while (reader.remainingBytes > 0) entries.push(readEntry(reader))
  return { hardState, entries }
}

/** The decoded header of a batch. */
export type BatchHeader = {
  /** Size of the body, without padding. */
  readonly bodyBytes: number
  readonly mask: number
  /** The log was known to be durable up to this position when the batch was written. */
  readonly durablePosition: WalPosition
  readonly firstIndex: number
  readonly entryCount: number
}

/** Rounds a size in bytes up to a multiple of the sector size. */
export function roundUpToSectors(bytes: number): number {
  return Math.ceil(bytes / sectorBytes) * sectorBytes
}

/** The size of a batch on disk. */
export function batchBytes(bodyBytes: number): number {
  return roundUpToSectors(batchHeaderBytes + bodyBytes)
}

/** The position a batch is written to, with the salt of that segment. */
export type BatchAddress = WalPosition & { readonly salt: number }

/**
 * Completes the batch whose body begins at `start + batchHeaderBytes` in `buffer`: pads the body with zeros,
 * masks it, and writes the header. The buffer must have space for the padding.
 */
export function sealBatch(
  buffer: Buffer,
  start: number,
  address: BatchAddress,
  header: Omit<BatchHeader, 'mask'>,
): void {
  assert(
    address.offset % sectorBytes === 0 && address.offset + buffer.length < 2 ** 32,
    'a batch must start at a sector and end below 4 GiB',
  )
  const end = start + batchBytes(header.bodyBytes)
  buffer.fill(0, start + batchHeaderBytes + header.bodyBytes, end)
  const mask = chooseMask(buffer, start, end)
  applyMask(buffer, start, end, mask)
  buffer.writeUInt32LE(magic, start)
  buffer.writeUInt32LE(crc32(buffer.subarray(start + batchHeaderBytes, end), address.salt), start + 8)
  buffer.writeUInt32LE(header.bodyBytes, start + 12)
  buffer.writeUInt32LE(mask, start + 16)
  buffer.writeUInt32LE(address.segment, start + 20)
  buffer.writeUInt32LE(address.offset, start + 24)
  buffer.writeUInt32LE(header.durablePosition.segment, start + 28)
  buffer.writeUInt32LE(header.durablePosition.offset, start + 32)
  buffer.writeUInt32LE(header.entryCount, start + 36)
  buffer.writeDoubleLE(header.firstIndex, start + 40)
  buffer.writeUInt32LE(crc32(buffer.subarray(start + 8, start + batchHeaderBytes), address.salt), start + 4)
}

/**
 * Returns the batch header at `start` if it is intact and was written for this address. Does not check the
 * body.
 */
export function readBatchHeader(
  buffer: Buffer,
  start: number,
  address: BatchAddress,
): BatchHeader | undefined {
  if (!isHeaderIntact(buffer, start, address) || buffer.readUInt32LE(start + 24) !== address.offset)
    return undefined
  return {
    bodyBytes: buffer.readUInt32LE(start + 12),
    mask: buffer.readUInt32LE(start + 16),
    durablePosition: durablePositionAt(buffer, start),
    entryCount: buffer.readUInt32LE(start + 36),
    firstIndex: buffer.readDoubleLE(start + 40),
  }
}

/**
 * Reads from the batch header at `start` how far the log was durable when that batch was written. Returns
 * undefined if the header is not intact. A header that the disk has written to the wrong offset is accepted,
 * because its statement is still true.
 */
export function readDurablePosition(
  buffer: Buffer,
  start: number,
  segment: Omit<BatchAddress, 'offset'>,
): WalPosition | undefined {
  return isHeaderIntact(buffer, start, segment) ? durablePositionAt(buffer, start) : undefined
}

function isHeaderIntact(
  buffer: Buffer,
  start: number,
  { segment, salt }: Omit<BatchAddress, 'offset'>,
): boolean {
  if (start + sectorBytes > buffer.length || buffer.readUInt32LE(start) !== magic) return false
  const crc = crc32(buffer.subarray(start + 8, start + batchHeaderBytes), salt)
  return buffer.readUInt32LE(start + 4) === crc && buffer.readUInt32LE(start + 20) === segment
}

function durablePositionAt(buffer: Buffer, start: number): WalPosition {
  return { segment: buffer.readUInt32LE(start + 28), offset: buffer.readUInt32LE(start + 32) }
}

/**
 * Whether `buffer` has the complete body of this batch, and the body passes its checksum. Does not change the
 * buffer.
 */
export function isBodyIntact(
  buffer: Buffer,
  start: number,
  address: BatchAddress,
  header: BatchHeader,
): boolean {
  const end = start + batchBytes(header.bodyBytes)
  if (end > buffer.length) return false
  return (
    buffer.readUInt32LE(start + 8) === crc32(buffer.subarray(start + batchHeaderBytes, end), address.salt)
  )
}

/** Unmasks an intact body in place, and returns the body. Call it only once for the same bytes. */
export function unmaskBody(buffer: Buffer, start: number, header: BatchHeader): Buffer {
  applyMask(buffer, start, start + batchBytes(header.bodyBytes), header.mask)
  const bodyOffset = start + batchHeaderBytes
  return buffer.subarray(bodyOffset, bodyOffset + header.bodyBytes)
}

/**
 * Chooses the mask that is XORed into the first word of each sector of the body, so that no sector begins
 * with the magic number of a batch header. The mask is 0 for nearly every body.
 */
function chooseMask(buffer: Buffer, start: number, end: number): number {
  let sectorOffset = start + sectorBytes
  while (sectorOffset < end && buffer.readUInt32LE(sectorOffset) !== magic) sectorOffset += sectorBytes
  if (sectorOffset >= end) return 0
  const excludedMasks = new Set<number>()
  for (let wordOffset = start + sectorBytes; wordOffset < end; wordOffset += sectorBytes) {
    excludedMasks.add((buffer.readUInt32LE(wordOffset) ^ magic) >>> 0)
  }
  let mask = 1
  while (excludedMasks.has(mask)) mask += 1
  return mask
}

function applyMask(buffer: Buffer, start: number, end: number, mask: number): void {
  if (mask === 0) return
  for (let wordOffset = start + sectorBytes; wordOffset < end; wordOffset += sectorBytes) {
    buffer.writeUInt32LE((buffer.readUInt32LE(wordOffset) ^ mask) >>> 0, wordOffset)
  }
}

function lengthPrefixedSize({ length }: Uint8Array): number {
  return varintSize(length) + length
}

function writeLengthPrefixed(buffer: Uint8Array, offset: number, bytes: Uint8Array): number {
  const start = writeVarint(buffer, offset, bytes.length)
  buffer.set(bytes, start)
  return start + bytes.length
}
