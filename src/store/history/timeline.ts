// Encodes a store's timeline: all its changes in revision order, packed into rows called chunks. Also encodes
// the rows of the per-key index `historyChanges`, which point into these chunks.
//
// LevelDB compacts a table again and again if its keys arrive in random order, as the keys of the index do.
// So the index rows are tiny and few. The values are stored in the timeline instead, whose keys arrive in
// ascending order.

import assert from 'node:assert/strict'
import { putBytes, putUint16, putUint32, putUint48, uint16At, uint48At } from '../../runtime/byte-fields.ts'
import { asBuffer, ScratchBuffer } from '../../runtime/bytes.ts'
import type { ChangeType, HistoryPosition } from '../model/history.ts'
import { encodeChangeIndexKey, timelineKey } from '../rows/history-keys.ts'
import {
  type ChunkHeader,
  changeSize,
  changeTypeOf,
  changeTypes,
  checkHistoryRow,
  hasMovedRecord,
  readChange,
  type StoredChange,
  sealHistoryRow,
  writeChange,
} from '../rows/history-rows.ts'
import { sealSize } from '../rows/record.ts'
import type { RecordChange } from '../rows/record-change.ts'
import { avalanche } from '../rows/row-hash.ts'
import { keySizeOfRecord, putKeyOfRecord } from '../rows/row-keys.ts'
import type { SealedRow } from '../rows/rows.ts'

/**
 * One change of a key, as a store's history lists it. `last` is true if no other change, in any store,
 * follows in the same revision.
 */
export type TimelineEvent = HistoryPosition & {
  readonly type: ChangeType
  readonly last: boolean
  readonly key: Uint8Array
}

/**
 * An event that was read from a chunk (a row of the timeline). `offsetInChunk` is the event's position in the
 * chunk. It is undefined if the chunk has only the key and the revision, and the details of the change are in
 * a separate row.
 */
export type StoredEvent = TimelineEvent & { readonly offsetInChunk: number | undefined }

// The layout of a chunk and of its events. The type byte also has the three flag bits below.
//
//   chunk  seal | time u48 | event...
//   event  type u8 | revision u48 | n u32 | key length u16 | change length u16 | key | change
const eventsOffset = sealSize + 6
const lastOfRevisionBit = 0x80
const containsChangeBit = 0x40
const unindexedBit = 0x20
const typeBits = 0x1f
const eventHeaderSize = 1 + 6 + 4 + 2 + 2

// The layout of an index row that refers into a chunk. The tag differs from every change type.
//
//   reference  seal | tag u8 | revision u48 and n u32 of the chunk's key | offset u16
const chunkReferenceTag = 0xff
const chunkReferenceRowSize = sealSize + 1 + 6 + 4 + 2
/** The offset of the revision and `n` in a chunk's row key. */
const revisionOffsetInChunkKey = 1 + 4

/**
 * Whether a change gets a row in the per-key index `historyChanges`. An unindexed change can only be found
 * through the key's next change or current record, which names its revision. The result determines replicated
 * rows, so this function must never change.
 *
 * A removal is always indexed, because it leaves no record that names its revision. A change that shares its
 * revision with other changes is always indexed, because the revision alone would not locate it.
 *
 * Of the other sets, one in eight is indexed, so that readers follow only short chains. The choice also
 * depends on the time, so that no pattern of writes can avoid the index.
 */
function isIndexed({ type, revision, n, last }: RecordChange, time: number): boolean {
  if (type !== 'set' || n !== 1 || !last) return true
  return avalanche(avalanche(time | 0) ^ revision) >>> 29 === 0
}

/** A timeline chunk that is being filled. Each change is encoded into the chunk's buffer at once. */
export class OpenChunk {
  #row = Buffer.allocUnsafe(512)
  #size = eventsOffset
  #time = 0
  #lastRevision = 0
  #lastSequenceNumber = 0

  /** The size of the chunk's events, in bytes. */
  get bytes(): number {
    return this.#size - eventsOffset
  }

  /** Empties the chunk, so that it can take the changes of the entry with this log time. */
  begin(time: number): void {
    this.#time = time
    this.#size = putUint48(this.#row, sealSize, time)
  }

  /**
   * Appends one change to the chunk. Its old and new records are included only if
   * `change.isRecordedInHistory` is set. Otherwise the chunk has only the key and the position, and a
   * separate row in `historyChanges` has the rest.
   */
  add(change: RecordChange): void {
    const { type, last, revision, n, rowKey, isRecordedInHistory } = change
    const keySize = keySizeOfRecord(rowKey)
    const size = isRecordedInHistory ? changeSize(change) : 0
    const start = this.#size
    this.#size += eventHeaderSize + keySize + size
    if (this.#size > this.#row.length) this.#row = Buffer.concat([this.#row], 2 * this.#size)
    const row = this.#row
    const flagBits = (last ? lastOfRevisionBit : 0) | (isRecordedInHistory ? containsChangeBit : 0)
    row[start] = changeTypes.indexOf(type) | flagBits | (isIndexed(change, this.#time) ? 0 : unindexedBit)
    let at = putUint32(row, putUint48(row, start + 1, revision), n)
    at = putKeyOfRecord(row, putUint16(row, putUint16(row, at, keySize), size), rowKey)
    if (isRecordedInHistory) writeChange(row, at, rowKey, change)
    this.#lastRevision = revision
    this.#lastSequenceNumber = n
  }

  /** Returns the finished chunk as a row. The row is a copy, so `begin` can reuse the buffer. */
  seal(store: number): SealedRow {
    assert(this.bytes > 0, 'A chunk must have an event')
    const key = timelineKey(store, { revision: this.#lastRevision, n: this.#lastSequenceNumber })
    return sealHistoryRow(key, Buffer.from(this.#row.subarray(0, this.#size)))
  }
}

/**
 * Visits the rows of the per-key index that refer into this chunk, whose checksum must already be verified.
 * The rows are computed from the chunk alone, so a trim can delete them without reading them. The buffers are
 * reused, so the visitor must not keep them.
 */
export function forEachIndexRow(
  { key: chunkKey, value: chunk }: SealedRow,
  visit: (key: Buffer, value: Buffer) => void,
): void {
  const store = chunkKey.readUInt32BE(1)
  const offsetField = putBytes(reference, sealSize + 1, chunkKey, revisionOffsetInChunkKey)
  for (let at = eventsOffset; at < chunk.length; at = eventEnd(chunk, at)) {
    if (!hasIndexRow(chunk, at)) continue
    const storedKey = { bytes: chunk, start: at + eventHeaderSize, end: changeStart(chunk, at) }
    const key = encodeChangeIndexKey(store, storedKey, uint48At(chunk, at + 1), indexKeys.ofSize)
    putUint16(reference, offsetField, at)
    visit(key, sealHistoryRow(key, reference).value)
  }
}

const indexKeys = new ScratchBuffer()
const reference = Buffer.alloc(chunkReferenceRowSize, chunkReferenceTag)

/**
 * Decodes a row of `historyChanges` that refers into a chunk. Returns undefined if the row contains the
 * change itself.
 */
export function decodeChunkReference(
  key: Uint8Array,
  value: Uint8Array,
): { readonly chunkKey: Buffer; readonly offset: number } | undefined {
  if (value[sealSize] !== chunkReferenceTag) return undefined
  const row = checkHistoryRow(key, value)
  const chunk = { revision: row.readUIntBE(sealSize + 1, 6), n: row.readUInt32BE(sealSize + 7) }
  return {
    chunkKey: timelineKey(asBuffer(key).readUInt32BE(1), chunk),
    offset: row.readUInt16BE(sealSize + 11),
  }
}

export function decodeChunkHeader(key: Uint8Array, value: Uint8Array): ChunkHeader {
  const time = checkHistoryRow(key, value).readUIntBE(sealSize, 6)
  return {
    revision: asBuffer(key).readUIntBE(revisionOffsetInChunkKey, 6),
    n: asBuffer(key).readUInt32BE(revisionOffsetInChunkKey + 6),
    time,
  }
}

/** Decodes the events of a chunk. Their keys are views of `value`. */
export function decodeTimeline(key: Uint8Array, value: Uint8Array): StoredEvent[] {
  const chunk = checkHistoryRow(key, value)
  const events: StoredEvent[] = []
  for (let at = eventsOffset; at < chunk.length; at = eventEnd(chunk, at)) events.push(eventAt(chunk, at))
  return events
}

/**
 * Counts the events in a verified chunk. Also returns the events that own further rows, which a trim must
 * delete together with the chunk. Such a row contains a large replaced record, or the details of the change.
 */
export function eventsWithSeparateRows(chunk: Buffer): {
  readonly totalEventCount: number
  readonly events: readonly StoredEvent[]
} {
  const events: StoredEvent[] = []
  let totalEventCount = 0
  for (let at = eventsOffset; at < chunk.length; at = eventEnd(chunk, at)) {
    if (!containsChangeDetails(chunk, at) || hasMovedRecord(chunk, changeStart(chunk, at)))
      events.push(eventAt(chunk, at))
    totalEventCount += 1
  }
  return { totalEventCount, events }
}

function eventAt(chunk: Buffer, offset: number): StoredEvent {
  const flags = chunk.readUInt8(offset)
  return {
    type: changeTypeOf(flags & typeBits),
    last: (flags & lastOfRevisionBit) !== 0,
    revision: chunk.readUIntBE(offset + 1, 6),
    n: chunk.readUInt32BE(offset + 7),
    key: chunk.subarray(offset + eventHeaderSize, changeStart(chunk, offset)),
    offsetInChunk: containsChangeDetails(chunk, offset) ? offset : undefined,
  }
}

/**
 * Returns the offsets of this key's changes that have no index row. The chunk's checksum must already be
 * verified.
 */
export function unindexedChangeOffsets(chunk: Buffer, key: Uint8Array): number[] {
  const offsets: number[] = []
  for (let at = eventsOffset; at < chunk.length; at = eventEnd(chunk, at)) {
    if (!containsChangeDetails(chunk, at) || hasIndexRow(chunk, at)) continue
    const keyStart = at + eventHeaderSize
    if (
      changeStart(chunk, at) - keyStart === key.length &&
      key.every((byte, n) => byte === chunk[keyStart + n])
    )
      offsets.push(at)
  }
  return offsets
}

/**
 * Decodes the change at an offset in a verified chunk. The result is a copy, so it does not keep the chunk in
 * memory.
 */
export function decodeChangeAt(chunk: Buffer, offset: number): StoredChange {
  return readChange(
    Buffer.from(chunk.subarray(changeStart(chunk, offset), eventEnd(chunk, offset))),
    chunk.readUIntBE(offset + 1, 6),
  )
}

/**
 * Overwrites a change with zeros, so that the other changes keep their offsets. The caller must recompute the
 * chunk's checksum.
 */
export function eraseChange(chunk: Buffer, offset: number): void {
  chunk[offset] = chunk.readUInt8(offset) & ~containsChangeBit
  chunk.fill(0, changeStart(chunk, offset), eventEnd(chunk, offset))
}

/** Whether the change at an offset in a verified chunk is the only change of its revision, in any store. */
export function isAloneInRevision(chunk: Buffer, offset: number): boolean {
  const { n, last } = eventAt(chunk, offset)
  return n === 1 && last
}

function containsChangeDetails(chunk: Buffer, offset: number): boolean {
  return ((chunk[offset] ?? 0) & containsChangeBit) !== 0
}

function hasIndexRow(chunk: Buffer, offset: number): boolean {
  return ((chunk[offset] ?? 0) & (containsChangeBit | unindexedBit)) === containsChangeBit
}

function changeStart(chunk: Buffer, offset: number): number {
  return offset + eventHeaderSize + uint16At(chunk, offset + eventHeaderSize - 4)
}

function eventEnd(chunk: Buffer, offset: number): number {
  return changeStart(chunk, offset) + uint16At(chunk, offset + eventHeaderSize - 2)
}
