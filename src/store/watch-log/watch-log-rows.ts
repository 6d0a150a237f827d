// Encodes the watch log's rows in LevelDB: chunks of events, replaced records, blocks, and the header.

import assert from 'node:assert/strict'
import { putBytes, putLatin1, putUint16, putUint32, putUint48 } from '../../runtime/byte-fields.ts'
import type { Rows } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import type { ChangedRecord, ChangeEvent } from '../model/change.ts'
import { nameOfAuthor } from '../model/identity.ts'
import { sealedRowCodec, storedAs, tableCodec, u48 } from '../rows/layout.ts'
import { revisionOf, seal, sealSize, unseal } from '../rows/record.ts'
import type { RecordChange } from '../rows/record-change.ts'
import { keySizeOfRecord, putKeyOfRecord, watchLogTables } from '../rows/row-keys.ts'

/**
 * A block is a run of consecutive revisions whose events are removed from the watch log together. The size of
 * a replaced record counts towards the block of the revision that replaced it.
 */
export type EventBlock = {
  /** The last revision of the block. */
  readonly lastRevision: number
  /** The log time of the block's last event. */
  readonly time: number
  readonly bytes: number
}

/**
 * The watch log's header row, which every LevelDB batch rewrites. The watch log has all events after the
 * revision `since`, up to `through`.
 */
export type WatchLogHeader = {
  readonly since: number
  readonly through: number
  /**
   * These two fields describe the block of events that is still being filled: the log time of its first
   * event, or undefined if it is empty, and its size in bytes.
   */
  readonly openBlockStartTime: number | undefined
  readonly openBlockBytes: number
}

const rowFormat = 2

export const headerKey = Buffer.from(watchLogTables.header)

const replacedKeyPrefixSize = 2 + 6

function revisionKey(table: readonly [number, number], revision: number, suffixBytes = 0): Buffer {
  const key = Buffer.allocUnsafe(2 + 6 + suffixBytes)
  key[0] = table[0]
  key[1] = table[1]
  key.writeUIntBE(revision, 2, 6)
  return key
}

/**
 * Returns the key under which the watch log keeps a replaced record. The key ends with the record's original
 * `rowKey`. The row's checksum covers that original key, so it can still be verified, and the row is stored
 * unchanged.
 */
export function replacedRecordKey(revision: number, rowKey: Uint8Array): Buffer {
  const key = revisionKey(watchLogTables.replaced, revision, rowKey.length)
  key.set(rowKey, replacedKeyPrefixSize)
  return key
}

/** Like `replacedRecordKey`, but reads the revision from the first bytes of the record's row. */
export function watchLogKeyForReplacedRow(rowKey: Uint8Array, row: Uint8Array): Buffer {
  return replacedRecordKey(revisionOf(row), rowKey)
}

/** The key that the record had before it was replaced. */
export function originalKeyOfReplacedRow(key: Uint8Array): Uint8Array {
  return key.subarray(replacedKeyPrefixSize)
}

// The key of a chunk has the revision and the number of its last event. The row is: seal | event...
//
// An event is: type u8, with one bit for the last event of a revision and one bit for an inline value |
// revision u48 | n u32 | store u32 | key length u16 | key. A set continues with: expires u48, 0 for never |
// value size u32 | content type length u8 | content type | the value, if it is inline.
//
// A pseudo-event sets the time and the author for the events after it. It is a delete in store 0 whose key
// is: time u48 | author. No store has that number, so older versions skip the pseudo-event.
const pseudoEventStoreNumber = 0
const eventTypes = ['set', 'delete', 'expire'] as const
const lastOfRevisionBit = 0x80
const inlineValueBit = 0x40
const eventHeaderSize = 1 + 6 + 4 + 4 + 2
const recordHeaderSize = 6 + 4 + 1
const chunkKeySize = 2 + 6 + 4

/** A chunk, which is a row with many events, takes no more events once it has this many bytes. */
const chunkBytes = 64 * 1024

/** An event as the watch log keeps it, with or without its value. */
export type WatchLogEvent = Omit<ChangeEvent, 'record'> & {
  /** `size` is the size of the value in bytes. */
  readonly record: (ChangedRecord & { readonly size: number }) | undefined
}

/**
 * Packs consecutive events into one row, because LevelDB's cost per row is far higher than the cost of an
 * event.
 */
export class EventChunk {
  /** The size of a chunk without its events, in bytes. */
  static readonly overheadBytes: number = chunkKeySize + sealSize
  #row = Buffer.allocUnsafe(chunkBytes / 32)
  #size = sealSize
  /** The revision of the last event, and that event's number within its revision. */
  #revision = 0
  #lastSequenceNumber = 0
  #currentTime: number | undefined
  #currentAuthor: string | undefined

  get isFull(): boolean {
    return this.#size >= chunkBytes
  }

  /** Adds an event, and returns its size in bytes. */
  add(change: RecordChange, withValue: boolean): number {
    const { revision, n, type, store, rowKey, after, time, by } = change
    const start = this.#size
    this.#revision = revision
    this.#lastSequenceNumber = n
    if (time !== this.#currentTime || by !== this.#currentAuthor) this.#putTimeAndAuthor(time, by)
    const keySize = keySizeOfRecord(rowKey)
    const hasValue = withValue && after !== undefined
    this.#ensureCapacity(
      eventHeaderSize +
        keySize +
        (after ? recordHeaderSize + after.contentType.length : 0) +
        (hasValue ? after.size : 0),
    )
    const row = this.#row
    const flags =
      eventTypes.indexOf(type) | (change.last ? lastOfRevisionBit : 0) | (hasValue ? inlineValueBit : 0)
    let rowOffset = putKeyOfRecord(row, this.#putEventHeader(flags, store, keySize), rowKey)
    if (after !== undefined) {
      rowOffset = putUint32(row, putUint48(row, rowOffset, after.expires ?? 0), after.size)
      row[rowOffset] = after.contentType.length
      rowOffset = putLatin1(row, rowOffset + 1, after.contentType)
      if (hasValue) rowOffset = putBytes(row, rowOffset, after.row, after.row.length - after.size)
    }
    this.#size = rowOffset
    return rowOffset - start
  }

  #putTimeAndAuthor(time: number, by: string | undefined): void {
    this.#currentTime = time
    this.#currentAuthor = by
    const keySize = 6 + Buffer.byteLength(by ?? '')
    this.#ensureCapacity(eventHeaderSize + keySize)
    const rowOffset = putUint48(
      this.#row,
      this.#putEventHeader(eventTypes.indexOf('delete'), pseudoEventStoreNumber, keySize),
      time,
    )
    this.#size = rowOffset + this.#row.write(by ?? '', rowOffset)
  }

  /** Writes the fields of an event before its key, and returns the offset after them. */
  #putEventHeader(flags: number, store: number, keySize: number): number {
    const row = this.#row
    row[this.#size] = flags
    const rowOffset = putUint32(row, putUint48(row, this.#size + 1, this.#revision), this.#lastSequenceNumber)
    return putUint16(row, putUint32(row, rowOffset, store), keySize)
  }

  /** Returns the finished row with its checksum. Call it after the last event. */
  seal(): Row {
    const key = revisionKey(watchLogTables.events, this.#revision, 4)
    key.writeUInt32BE(this.#lastSequenceNumber, 8)
    return { key, value: seal(key, rowFormat, this.#row.subarray(0, this.#size)) }
  }

  #ensureCapacity(bytes: number): void {
    if (this.#size + bytes <= this.#row.length) return
    const largerBuffer = Buffer.allocUnsafeSlow(
      Math.max(Math.min(2 * this.#row.length, chunkBytes), this.#size + bytes),
    )
    largerBuffer.set(this.#row.subarray(0, this.#size))
    this.#row = largerBuffer
  }
}

/** The events of a chunk in order. Their keys and values are views into the row. */
export function decodeChunk(rowKey: Uint8Array, value: Uint8Array): readonly WatchLogEvent[] {
  const row = unseal(rowKey, rowFormat, value)
  const events: WatchLogEvent[] = []
  let time: number | undefined
  let by: string | undefined
  for (let rowOffset = sealSize; rowOffset < row.length;) {
    const flags = row[rowOffset] ?? 0
    const type = eventTypes[flags & ~(lastOfRevisionBit | inlineValueBit)]
    assert(type !== undefined, 'An event in a sealed chunk has a type')
    const keyOffset = rowOffset + eventHeaderSize
    const keyEnd = keyOffset + row.readUInt16BE(keyOffset - 2)
    const commonFields = {
      revision: row.readUIntBE(rowOffset + 1, 6),
      n: row.readUInt32BE(rowOffset + 7),
      type,
      last: (flags & lastOfRevisionBit) !== 0,
      store: row.readUInt32BE(rowOffset + 11),
      key: row.subarray(keyOffset, keyEnd),
    }
    rowOffset = keyEnd
    if (commonFields.store === pseudoEventStoreNumber) {
      time = row.readUIntBE(keyOffset, 6)
      by = nameOfAuthor(row.toString('utf8', keyOffset + 6, keyEnd) || undefined)
      continue
    }
    let record: WatchLogEvent['record']
    if (type === 'set') {
      const expires = row.readUIntBE(rowOffset, 6)
      const size = row.readUInt32BE(rowOffset + 6)
      const contentTypeOffset = rowOffset + recordHeaderSize
      const valueOffset = contentTypeOffset + (row[contentTypeOffset - 1] ?? 0)
      rowOffset = valueOffset + ((flags & inlineValueBit) === 0 ? 0 : size)
      record = {
        contentType: row.toString('latin1', contentTypeOffset, valueOffset),
        expires: expires === 0 ? undefined : expires,
        value: (flags & inlineValueBit) === 0 ? undefined : row.subarray(valueOffset, rowOffset),
        size,
      }
    }
    events.push({ ...commonFields, record, time, by })
  }
  return events
}

/** Returns the key range of a watch log table for the revisions from `first` to `last`, inclusive. */
export function rangeOf(
  table: readonly [number, number],
  first: number,
  last: number,
): { readonly gte: Buffer; readonly lt: Buffer } {
  return { gte: revisionKey(table, first), lt: revisionKey(table, last + 1) }
}

const headerRows = sealedRowCodec<WatchLogHeader>(rowFormat, {
  since: u48,
  through: u48,
  openBlockStartTime: storedAs(
    u48,
    (time) => time ?? 0,
    (time) => time || undefined,
  ),
  openBlockBytes: u48,
})

export function encodeHeader(header: WatchLogHeader): Row {
  return headerRows.encode(headerKey, header)
}

/** Reads the watch log's header. Returns undefined if LevelDB has no watch log. */
export async function readHeader(level: Rows): Promise<WatchLogHeader | undefined> {
  const row = await level.get(headerKey)
  return row && headerRows.decode(headerKey, row)
}

export const blockRows = tableCodec(watchLogTables.blocks, { lastRevision: u48 }, rowFormat, {
  time: u48,
  bytes: u48,
})
