// Encodes the rows of a store's history. The decoders throw `StateCorruptError` if a row is corrupt.

import assert from 'node:assert/strict'
import { putBytes, putLatin1, putUint16, putUint32, putUint48 } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { ChangeInfo, ChangeType, HistoryPosition } from '../model/history.ts'
import type { ItemMetadata } from '../model/items.ts'
import { changeIndexKey, historyHeaderKey, keyCoveredByChecksum, revisionOfChange } from './history-keys.ts'
import {
  checkRecord,
  corruptStateError,
  encodeRecord,
  readRecord,
  recordSize,
  revisionOf,
  seal,
  sealSize,
  unseal,
} from './record.ts'
import type { RowHash } from './row-hash.ts'
import { pickInOrder, type SealedRow, sealJson, unsealJson } from './rows.ts'

const rowFormat = 1
export const changeTypes = ['set', 'delete', 'expire'] as const
const replacedRecordStorageKinds = [undefined, 'inline', 'moved', 'purged'] as const

export type RecordMetadata = Omit<ItemMetadata, 'key'>

/**
 * The previous record that a change has replaced. `storage` tells where its value is: `inline` in the change,
 * `moved` to a separate row of `historyValues` with this hash, or `purged`.
 */
export type ReplacedRecord = { readonly metadata: RecordMetadata } & (
  | { readonly storage: 'inline'; readonly row: Uint8Array }
  | { readonly storage: 'moved'; readonly hash: RowHash }
  | { readonly storage: 'purged' }
)

export type StoredChange = ChangeInfo & {
  readonly before: ReplacedRecord | undefined
  /**
   * The metadata of the record that a `set` wrote. The change does not contain the new value. That value is
   * in the key's current record, or in the `before` of the key's next change.
   */
  readonly after: Pick<RecordMetadata, 'size' | 'contentType' | 'expires' | 'leased'> | undefined
}

// The byte layout of a change:
//
//   every change               type u8 | storage u8 | time u48 | author length u16 | author
//   then, for a set            expires u48, 0 for never | size u32 | leased u8 | content type length u8 |
//                              content type
//   then, if inline            the replaced row
//   or, if moved or purged     size u32 | hash 16 bytes | the replaced row without its value
const authorOffset = 1 + 1 + 6 + 2
const writtenMetadataSize = 6 + 4 + 1 + 1
const sizeAndHashBytes = 4 + 16
const noBytes = new Uint8Array()

/** The number of bytes that `writeChange` writes. */
export function changeSize({ by = '', before, after }: StoredChange): number {
  const headerSize =
    authorOffset + authorBytes(by).length + (after ? writtenMetadataSize + after.contentType.length : 0)
  if (before === undefined) return headerSize
  if (before.storage === 'inline') return headerSize + before.row.length
  return headerSize + sizeAndHashBytes + recordSize(before.metadata.contentType, 0)
}

/**
 * Writes a change at `start`, and returns the offset after it. `rowKey` is the row key of the changed record.
 */
export function writeChange(
  row: Buffer,
  start: number,
  rowKey: Uint8Array,
  { type, time, by = '', before, after }: StoredChange,
): number {
  const author = authorBytes(by)
  row[start] = changeTypes.indexOf(type)
  row[start + 1] = replacedRecordStorageKinds.indexOf(before?.storage)
  let at = putBytes(row, putUint16(row, putUint48(row, start + 2, time), author.length), author)
  if (after !== undefined) {
    at = putUint32(row, putUint48(row, at, after.expires ?? 0), after.size)
    row[at++] = after.leased ? 1 : 0
    row[at++] = after.contentType.length
    at = putLatin1(row, at, after.contentType)
  }
  return before === undefined ? at : writeReplaced(row, at, rowKey, before)
}

/**
 * Encodes a whole change as a row of the index `historyChanges`. Only range deletes and purges need that. The
 * other rows of the index just refer to a change in the table `historyTimeline`.
 */
export function encodeChange(rowKey: Uint8Array, change: StoredChange): SealedRow {
  const row = Buffer.allocUnsafe(sealSize + changeSize(change))
  writeChange(row, sealSize, rowKey, change)
  return sealHistoryRow(changeIndexKey(rowKey, change.revision), row)
}

export function sealHistoryRow(key: Buffer, row: Buffer): SealedRow {
  return { key, value: seal(key, rowFormat, row) }
}

/** The last encoded author is cached, because consecutive changes usually have the same author. */
let lastAuthor = { name: '', bytes: noBytes }

function authorBytes(name: string): Uint8Array {
  if (name !== lastAuthor.name) lastAuthor = { name, bytes: Buffer.from(name) }
  return lastAuthor.bytes
}

function writeReplaced(row: Buffer, start: number, rowKey: Uint8Array, record: ReplacedRecord): number {
  if (record.storage === 'inline') return putBytes(row, start, record.row)
  const { revision, createdRevision, expires, contentType, leased, size } = record.metadata
  let at = putUint32(row, start, size)
  for (let wordIndex = 0; wordIndex < 4; wordIndex++)
    at = putUint32(row, at, record.storage === 'moved' ? (record.hash[wordIndex] ?? 0) : 0)
  const metadata = { revision, createdRevision, expires, contentType, leased, value: noBytes }
  return putBytes(row, at, encodeRecord(rowKey, metadata))
}

export function checkHistoryRow(key: Uint8Array, value: Uint8Array): Buffer {
  return unseal(key, rowFormat, value)
}

/** Decodes a row that `encodeChange` wrote. An `inline` record in the result is a view into `value`. */
export function decodeChange(key: Uint8Array, value: Uint8Array): StoredChange {
  return readChange(checkHistoryRow(key, value).subarray(sealSize), revisionOfChange(key))
}

/** Whether the change at the offset `at` has its replaced record in `historyValues`. */
export function hasMovedRecord(row: Buffer, at: number): boolean {
  return replacedRecordStorageKinds[row.readUInt8(at + 1)] === 'moved'
}

export function readChange(row: Buffer, revision: number): StoredChange {
  const type = changeTypeOf(row.readUInt8(0))
  let at = authorOffset + row.readUInt16BE(authorOffset - 2)
  const by = at === authorOffset ? undefined : row.toString('utf8', authorOffset, at)
  let after: StoredChange['after']
  if (type === 'set') {
    const end = at + writtenMetadataSize + row.readUInt8(at + writtenMetadataSize - 1)
    const contentType = row.toString('latin1', at + writtenMetadataSize, end)
    const leased = row[at + 10] === 1 || undefined
    after = {
      leased,
      expires: row.readUIntBE(at, 6) || undefined,
      size: row.readUInt32BE(at + 6),
      contentType,
    }
    at = end
  }
  const storage = replacedRecordStorageKinds[row.readUInt8(1)]
  const before = storage && decodeReplaced(storage, row.subarray(at))
  return { type, revision, time: row.readUIntBE(2, 6), by, before, after }
}

function decodeReplaced(storage: ReplacedRecord['storage'], bytes: Buffer): ReplacedRecord {
  if (storage === 'inline') return { storage, metadata: recordMetadataOf(bytes), row: bytes }
  const metadata = { ...recordMetadataOf(bytes.subarray(sizeAndHashBytes)), size: bytes.readUInt32BE(0) }
  if (storage === 'purged') return { storage, metadata }
  const hashWordAt = (n: number) => bytes.readInt32BE(4 + 4 * n)
  return { storage, metadata, hash: [hashWordAt(0), hashWordAt(1), hashWordAt(2), hashWordAt(3)] }
}

/** Returns the metadata in a record's row. The caller must have verified the row's checksum. */
export function recordMetadataOf(row: Uint8Array): RecordMetadata {
  const { value, ...fields } = readRecord(row)
  return { ...fields, size: value.length }
}

export function changeTypeOf(typeCode: number): ChangeType {
  const type = changeTypes[typeCode]
  assert(type !== undefined, 'A change in a sealed row must have a type')
  return type
}

/**
 * Verifies an old value from the table `historyValues`. Its checksum and hash cover only the record's
 * original key, and not the revision that the history has added to that key. So the revision is checked
 * separately.
 */
export function checkHistoryValue(key: Uint8Array, value: Uint8Array): Buffer {
  const row = checkRecord(keyCoveredByChecksum(key), value)
  if (revisionOf(row) === asBuffer(key).readUIntBE(1, 6)) return row
  throw corruptStateError('a past value has the wrong revision')
}

/**
 * Identifies one chunk (a row with consecutive changes) of a history: the position of its last change, and
 * the log time that all its changes share.
 */
export type ChunkHeader = HistoryPosition & { readonly time: number }

/**
 * The summary row of one store's history. The row exists while the store keeps a history, and afterwards
 * until the last change is removed. So the row can outlive the store.
 */
export type HistoryHeader = {
  readonly store: number
  /**
   * The id of the cluster that records the changes, or undefined if recording has stopped. A disaster
   * recovery creates a new cluster id, so a history with another id is from before the recovery, and is not
   * valid any more.
   */
  clusterId: string | undefined
  /**
   * The history has every change after the revision `since` and the log time `sinceTime`. Earlier changes may
   * still be on disk, but cannot be read any more.
   */
  since: number
  sinceTime: number
  /** The size of the history's rows, including their keys. */
  bytes: number
  /** The position and log time of the history's oldest chunk of changes. Undefined if it has no chunk. */
  oldest: ChunkHeader | undefined
}

export function encodeHistoryHeader(header: HistoryHeader): SealedRow {
  return sealJson(historyHeaderKey(header.store), {
    ...pickInOrder(header, 'store', 'clusterId', 'since', 'sinceTime', 'bytes'),
    oldest: header.oldest && pickInOrder(header.oldest, 'revision', 'n', 'time'),
  })
}

export function decodeHistoryHeader(key: Uint8Array, value: Uint8Array): HistoryHeader {
  return unsealJson(key, value) as HistoryHeader
}
