// Encodes the timeline of a store: chunks of consecutive changes, and the references to them that `pastChanges` has.
//
// LevelDB merges rows whose keys come in random order again and again. So those rows are tiny, and the values lie in the timeline, which
// only grows at its end.

import assert from 'node:assert/strict'
import type { ChangeType, Position } from '../past-types.ts'
import { changeKeyOf, timelineKey } from '../rows/past-keys.ts'
import {
  type ChunkHead,
  changeTypeOf,
  changeTypes,
  checkPastRow,
  hasMovedRecord,
  type PreparedChange,
  readChange,
  type StoredChange,
  sealPastRow,
  writeChange,
} from '../rows/past-rows.ts'
import { asBuffer, sealSize } from '../rows/record.ts'
import type { SealedRow } from '../rows/rows.ts'

/** `last`: the last change of its revision, in any store. */
export type TimelineEvent = Position & {
  readonly type: ChangeType
  readonly last: boolean
  readonly key: Uint8Array
}

/** Without `change`, the row in `pastChanges` has the change itself. */
export type NewEvent = TimelineEvent & { readonly change: PreparedChange | undefined }

/** `offset` is the place of the event in its chunk; undefined if the chunk does not have its change. */
export type StoredEvent = TimelineEvent & { readonly offset: number | undefined }

// chunk: seal | time u48 | event...
// event: type u8, with the two bits | revision u48 | n u32 | key length u16 | change length u16 | key | change
const eventsAt = sealSize + 6
const lastBit = 0x80
const changeBit = 0x40
const eventHeadSize = 1 + 6 + 4 + 2 + 2

// reference: seal | mark u8, which is no type of a change | revision u48 and n u32 of the chunk's key | offset u16
const referenceMark = 0xff
const referenceSize = sealSize + 1 + 6 + 4 + 2

export function eventSize({ key, change }: NewEvent): number {
  return eventHeadSize + key.length + (change?.size ?? 0)
}

export function encodeTimeline(
  store: number,
  time: number,
  events: readonly NewEvent[],
): { readonly chunk: SealedRow; readonly references: readonly SealedRow[] } {
  const end = events.at(-1)
  assert(end !== undefined, 'A chunk must have an event')
  const row = Buffer.allocUnsafe(events.reduce((sum, event) => sum + eventSize(event), eventsAt))
  const references: SealedRow[] = []
  let offset = row.writeUIntBE(time, sealSize, 6)
  for (const event of events) {
    const { type, last, revision, n, key, change } = event
    row[offset] = changeTypes.indexOf(type) | (last ? lastBit : 0) | (change === undefined ? 0 : changeBit)
    let at = row.writeUIntBE(revision, offset + 1, 6)
    at = row.writeUInt32BE(n, at)
    at = row.writeUInt16BE(key.length, at)
    at = row.writeUInt16BE(change?.size ?? 0, at)
    row.set(key, at)
    if (change !== undefined) {
      writeChange(row, at + key.length, change)
      references.push(encodeReference(store, event, end, offset))
    }
    offset += eventSize(event)
  }
  return { chunk: sealPastRow(timelineKey(store, end), row), references }
}

/** It follows from its chunk alone, so a trim need not read it. */
export function encodeReference(
  store: number,
  { key, revision }: TimelineEvent,
  chunk: Position,
  offset: number,
): SealedRow {
  const row = Buffer.allocUnsafe(referenceSize)
  row[sealSize] = referenceMark
  row.writeUInt16BE(offset, row.writeUInt32BE(chunk.n, row.writeUIntBE(chunk.revision, sealSize + 1, 6)))
  return sealPastRow(changeKeyOf(store, key, revision), row)
}

/** Undefined if this row of `pastChanges` has the change itself. */
export function decodeReference(
  key: Uint8Array,
  value: Uint8Array,
): { readonly chunkKey: Buffer; readonly offset: number } | undefined {
  if (value[sealSize] !== referenceMark) return undefined
  const row = checkPastRow(key, value)
  const chunk = { revision: row.readUIntBE(sealSize + 1, 6), n: row.readUInt32BE(sealSize + 7) }
  return {
    chunkKey: timelineKey(asBuffer(key).readUInt32BE(1), chunk),
    offset: row.readUInt16BE(sealSize + 11),
  }
}

export function decodeChunkHead(key: Uint8Array, value: Uint8Array): ChunkHead {
  const time = checkPastRow(key, value).readUIntBE(sealSize, 6)
  return { revision: asBuffer(key).readUIntBE(5, 6), n: asBuffer(key).readUInt32BE(11), time }
}

/** The keys are views into `value`. */
export function decodeTimeline(key: Uint8Array, value: Uint8Array): StoredEvent[] {
  const row = checkPastRow(key, value)
  const events: StoredEvent[] = []
  for (let at = eventsAt; at < row.length; at = eventEnd(row, at)) {
    const flags = row.readUInt8(at)
    events.push({
      type: changeTypeOf(flags & ~(lastBit | changeBit)),
      last: (flags & lastBit) !== 0,
      revision: row.readUIntBE(at + 1, 6),
      n: row.readUInt32BE(at + 7),
      key: row.subarray(at + eventHeadSize, changeStart(row, at)),
      offset: (flags & changeBit) === 0 ? undefined : at,
    })
  }
  return events
}

/** A change in a checked chunk. It is a copy, so it does not keep the chunk in memory. */
export function changeIn(chunk: Buffer, offset: number): StoredChange {
  return readChange(
    Buffer.from(chunk.subarray(changeStart(chunk, offset), eventEnd(chunk, offset))),
    chunk.readUIntBE(offset + 1, 6),
  )
}

export function hasMovedRecordIn(chunk: Buffer, offset: number): boolean {
  return hasMovedRecord(chunk, changeStart(chunk, offset))
}

/** Overwrites a change with zeros, so that the others keep their places. The caller seals the chunk again. */
export function eraseChange(chunk: Buffer, offset: number): void {
  chunk[offset] = chunk.readUInt8(offset) & ~changeBit
  chunk.fill(0, changeStart(chunk, offset), eventEnd(chunk, offset))
}

function changeStart(chunk: Buffer, offset: number): number {
  return offset + eventHeadSize + chunk.readUInt16BE(offset + eventHeadSize - 4)
}

function eventEnd(chunk: Buffer, offset: number): number {
  return changeStart(chunk, offset) + chunk.readUInt16BE(offset + eventHeadSize - 2)
}
