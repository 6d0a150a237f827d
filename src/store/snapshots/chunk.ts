// Encodes the chunks in which a snapshot is sent to another member. A chunk contains rows, or a fragment of
// one large row, and its position in the snapshot.

import { crc32 } from 'node:zlib'
import { putBytes } from '../../runtime/byte-fields.ts'
import { ByteReader } from '../../runtime/byte-reader.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { bytes, encode, type Layout, storedAs, struct, u16, u32, u48 } from '../rows/layout.ts'

/** An encoded position in a snapshot (`SnapshotPosition`), after which the next chunk begins. */
export type SnapshotCursor = Uint8Array

export type Chunk = {
  readonly bytes: Uint8Array
  /** CRC-32 of the bytes. */
  readonly crc: number
}

/** The receiver has rejected a whole chunk, because the chunk was corrupted in transit or is out of order. */
export class ChunkRefusedError extends Error {
  override readonly name = 'ChunkRefusedError'
}

/** A whole row, or a fragment of a row that is too large for one chunk. */
export type RowFragment = {
  readonly key: Uint8Array
  /** The size of the whole value in bytes. */
  readonly valueSize: number
  /** The offset of the fragment within the value. */
  readonly offset: number
  readonly bytes: Uint8Array
}

/**
 * How far a snapshot has been sent: up to the row with this key. `sentBytes` says how much of that row's
 * value was sent, and is undefined if the whole row was sent.
 */
export type SnapshotPosition = { readonly key: Uint8Array; readonly sentBytes: number | undefined }

/**
 * A decoded chunk. It begins at the cursor `after`, and ends at `next`. `after` is undefined in the first
 * chunk, and `next` in the last chunk.
 */
export type ChunkContent = {
  /** The log index of the snapshot. */
  readonly snapshotIndex: number
  readonly after: SnapshotCursor | undefined
  readonly next: SnapshotCursor | undefined
  readonly fragments: readonly RowFragment[]
}

// The size of a cursor without its key. A cursor is the number of bytes sent of a row (u32, 0 for the whole
// row), followed by the row's key.
const cursorSize = 4

export function encodeCursor({ key, sentBytes }: SnapshotPosition): SnapshotCursor {
  return encode(bytes(), key, encode(u32, sentBytes ?? 0))
}

export function decodeCursor(cursor: SnapshotCursor): SnapshotPosition {
  if (cursor.length <= cursorSize) throw new ChunkRefusedError('The cursor of the snapshot is invalid.')
  const sentBytes = asBuffer(cursor).readUInt32BE(0)
  return { key: cursor.subarray(cursorSize), sentBytes: sentBytes === 0 ? undefined : sentBytes }
}

/** Whether two keys or two cursors are equal. Two undefined values are equal. */
export function isSameOrAbsent(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return Buffer.compare(left, right) === 0
}

// - chunk: format u8 | index u48 | after length u16, after | next length u16, next | fragments
// - fragment: key length u16 | size u32 | offset u32 | length u32 | key | bytes
const chunkFormat = 1
const chunkHeaderSize = 1 + 6 + 2 + 2
const fragmentOverhead = 2 + 4 + 4 + 4

/**
 * The size of a chunk's header in bytes, including the start cursor `after`. The end cursor is not included,
 * because it is not known until the chunk is full.
 */
export function chunkHeaderSizeWithCursor(after: SnapshotCursor | undefined): number {
  return chunkHeaderSize + (after?.length ?? 0)
}

/**
 * The bytes that a row fragment needs in a chunk, besides its part of the value. The chunk's last fragment
 * needs `extraBytesIfLast` more, because the chunk's end cursor repeats its key.
 */
export function overheadOfFragment(key: Uint8Array): {
  readonly overheadBytes: number
  readonly extraBytesIfLast: number
} {
  return { overheadBytes: fragmentOverhead + key.length, extraBytesIfLast: cursorSize + key.length }
}

const cursorLayout = storedAs(
  bytes(u16),
  (cursor: SnapshotCursor | undefined) => cursor ?? new Uint8Array(),
  (stored) => (stored.length === 0 ? undefined : stored),
)

const fragmentsLayout: Layout<readonly RowFragment[]> = {
  size: (fragments) =>
    fragments.reduce((size, { key, bytes }) => size + fragmentOverhead + key.length + bytes.length, 0),
  write(target, start, fragments) {
    let writeOffset = start
    for (const { key, valueSize, offset, bytes } of fragments) {
      writeOffset = target.writeUInt32BE(valueSize, target.writeUInt16BE(key.length, writeOffset))
      writeOffset = target.writeUInt32BE(bytes.length, target.writeUInt32BE(offset, writeOffset))
      writeOffset = putBytes(target, putBytes(target, writeOffset, key), bytes)
    }
    return writeOffset
  },
  read(source) {
    const fragments: RowFragment[] = []
    while (source.remainingBytes > 0) {
      const keyLength = source.uint(2)
      const valueSize = source.uint(4)
      const offset = source.uint(4)
      const length = source.uint(4)
      fragments.push({ key: source.take(keyLength), valueSize, offset, bytes: source.take(length) })
    }
    return fragments
  },
}

const chunkLayout = struct<ChunkContent>({
  snapshotIndex: u48,
  after: cursorLayout,
  next: cursorLayout,
  fragments: fragmentsLayout,
})

export function encodeChunk(content: ChunkContent): Chunk {
  const bytes = encode(chunkLayout, content, [chunkFormat])
  return { bytes, crc: crc32(bytes) }
}

/**
 * Reads a chunk's end cursor without verifying the chunk. With it, the receiver can request the next chunk
 * while it still processes this one. A wrong cursor is harmless, because the loader checks the order of the
 * chunks later. Returns undefined for the last chunk, and for a malformed chunk.
 */
export function peekNextCursor({ bytes }: Chunk): SnapshotCursor | undefined {
  const buffer = asBuffer(bytes)
  if (buffer.length < chunkHeaderSize) return undefined
  const nextCursorOffset = 9 + buffer.readUInt16BE(7)
  if (buffer.length < nextCursorOffset + 2) return undefined
  const nextCursor = buffer.subarray(
    nextCursorOffset + 2,
    nextCursorOffset + 2 + buffer.readUInt16BE(nextCursorOffset),
  )
  return nextCursor.length === 0 ? undefined : nextCursor
}

/**
 * Decodes a chunk. The result contains views of its bytes. Throws `ChunkRefusedError` if the chunk is corrupt
 * or malformed.
 */
export function decodeChunk({ bytes, crc }: Chunk): ChunkContent {
  if (crc32(bytes) !== crc) throw new ChunkRefusedError('A chunk of the snapshot was corrupted in transit.')
  const source = new ByteReader(
    asBuffer(bytes),
    () => new ChunkRefusedError('A chunk of the snapshot is truncated.'),
  )
  const format = source.byte()
  if (format !== chunkFormat) {
    throw new ChunkRefusedError(
      `A chunk of the snapshot has format ${format}, and this build reads format ${chunkFormat}.`,
    )
  }
  return chunkLayout.read(source)
}
