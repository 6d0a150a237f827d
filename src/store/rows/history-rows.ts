// Encodes the rows of a store's history. The decoders throw `StateDamagedError` if a row is not what was written.

import assert from 'node:assert/strict'
import { asBuffer } from '../../runtime/bytes.ts'
import type { ChangeStamp, ChangeType, Position } from '../model/history.ts'
import type { ItemHead } from '../model/types.ts'
import { changeKey, historyHeaderKey, revisionOfChange, sealedKey } from './history-keys.ts'
import {
  checkRecord,
  encodeRecord,
  readRecord,
  revisionOf,
  StateDamagedError,
  seal,
  sealSize,
  sealWithin,
  unseal,
} from './record.ts'
import type { RowHash } from './row-hash.ts'
import { type SealedRow, sealJson, unsealJson } from './rows.ts'

const rowFormat = 1
export const changeTypes = ['set', 'delete', 'expire'] as const
const storages = [undefined, 'inline', 'moved', 'purged'] as const

export type RecordHead = Omit<ItemHead, 'key'>

/** The record that a change has replaced. A `moved` record is a row of `historyValues` with this hash. */
export type ReplacedRecord = { readonly head: RecordHead } & (
  | { readonly storage: 'inline'; readonly row: Uint8Array }
  | { readonly storage: 'moved'; readonly hash: RowHash }
  | { readonly storage: 'purged' }
)

export type StoredChange = ChangeStamp & {
  readonly before: ReplacedRecord | undefined
  /** What a `set` wrote. Its value is in the next change of the key, or in the key's record. */
  readonly after: Pick<RecordHead, 'size' | 'contentType' | 'expires' | 'leased'> | undefined
}

// change: type u8 | storage u8 | time u48 | author length u16 | author
//   a set: expires u48, 0 for never | size u32 | leased u8 | content type length u8 | content type
//   inline: the replaced row; moved or purged: size u32 | hash 16 bytes | the replaced row without its value
const authorAt = 1 + 1 + 6 + 2
const afterSize = 6 + 4 + 1 + 1
const referenceSize = 4 + 16
const noBytes = new Uint8Array()

/** A change whose parts are ready to be copied. `size` is in bytes. */
export type PreparedChange = {
  readonly change: StoredChange
  readonly author: Uint8Array
  readonly tail: Uint8Array
  readonly size: number
}

/** `rowKey` is that of the key's record. */
export function prepareChange(rowKey: Uint8Array, change: StoredChange): PreparedChange {
  const { by = '', before, after } = change
  const author = authorBytes(by)
  const tail = before === undefined ? noBytes : encodeReplaced(rowKey, before)
  const setSize = after === undefined ? 0 : afterSize + after.contentType.length
  return { change, author, tail, size: authorAt + author.length + setSize + tail.length }
}

export function writeChange(
  row: Buffer,
  start: number,
  { change, author, tail, size }: PreparedChange,
): void {
  const { type, time, before, after } = change
  row[start] = changeTypes.indexOf(type)
  row[start + 1] = storages.indexOf(before?.storage)
  let at = row.writeUInt16BE(author.length, row.writeUIntBE(time, start + 2, 6))
  row.set(author, at)
  if (after !== undefined) {
    at = row.writeUIntBE(after.expires ?? 0, at + author.length, 6)
    at = row.writeUInt32BE(after.size, at)
    row[at++] = after.leased ? 1 : 0
    row[at++] = after.contentType.length
    row.write(after.contentType, at, 'latin1')
  }
  row.set(tail, start + size - tail.length)
}

/** A row of `historyChanges` that has the change itself. */
export function encodeChange(rowKey: Uint8Array, change: StoredChange): SealedRow {
  const prepared = prepareChange(rowKey, change)
  const row = Buffer.allocUnsafe(sealSize + prepared.size)
  writeChange(row, sealSize, prepared)
  return sealHistoryRow(changeKey(rowKey, change.revision), row)
}

export function sealHistoryRow(key: Buffer, row: Buffer): SealedRow {
  return { key, value: seal(key, rowFormat, row) }
}

/** See `sealWithin`. */
export function sealHistoryRowWithin(bytes: Buffer, keyAt: number, rowAt: number, end: number): void {
  sealWithin(bytes, keyAt, rowAt, end, rowFormat)
}

/** Cached, because consecutive changes mostly have one author. */
let lastAuthor = { name: '', bytes: noBytes }

function authorBytes(name: string): Uint8Array {
  if (name !== lastAuthor.name) lastAuthor = { name, bytes: Buffer.from(name) }
  return lastAuthor.bytes
}

function encodeReplaced(rowKey: Uint8Array, record: ReplacedRecord): Uint8Array {
  if (record.storage === 'inline') return record.row
  const { revision, createdRevision, expires, contentType, leased, size } = record.head
  const head = encodeRecord(rowKey, {
    revision,
    createdRevision,
    expires,
    contentType,
    leased,
    value: noBytes,
  })
  const bytes = Buffer.allocUnsafe(referenceSize + head.length)
  let at = bytes.writeUInt32BE(size)
  for (const lane of record.storage === 'moved' ? record.hash : [0, 0, 0, 0])
    at = bytes.writeInt32BE(lane, at)
  bytes.set(head, at)
  return bytes
}

export function checkHistoryRow(key: Uint8Array, value: Uint8Array): Buffer {
  return unseal(key, rowFormat, value)
}

/** An inline row is a view into `value`. */
export function decodeChange(key: Uint8Array, value: Uint8Array): StoredChange {
  return readChange(checkHistoryRow(key, value).subarray(sealSize), revisionOfChange(key))
}

/** Whether the change that begins here has a `moved` record. */
export function hasMovedRecord(row: Buffer, at: number): boolean {
  return storages[row.readUInt8(at + 1)] === 'moved'
}

export function readChange(row: Buffer, revision: number): StoredChange {
  const type = changeTypeOf(row.readUInt8(0))
  let at = authorAt + row.readUInt16BE(authorAt - 2)
  const by = at === authorAt ? undefined : row.toString('utf8', authorAt, at)
  let after: StoredChange['after']
  if (type === 'set') {
    const end = at + afterSize + row.readUInt8(at + afterSize - 1)
    const contentType = row.toString('latin1', at + afterSize, end)
    const leased = row[at + 10] === 1 || undefined
    after = {
      leased,
      expires: row.readUIntBE(at, 6) || undefined,
      size: row.readUInt32BE(at + 6),
      contentType,
    }
    at = end
  }
  const storage = storages[row.readUInt8(1)]
  const before = storage && decodeReplaced(storage, row.subarray(at))
  return { type, revision, time: row.readUIntBE(2, 6), by, before, after }
}

function decodeReplaced(storage: ReplacedRecord['storage'], bytes: Buffer): ReplacedRecord {
  if (storage === 'inline') return { storage, head: recordHeadOf(bytes), row: bytes }
  const head = { ...recordHeadOf(bytes.subarray(referenceSize)), size: bytes.readUInt32BE(0) }
  if (storage === 'purged') return { storage, head }
  const lane = (n: number) => bytes.readInt32BE(4 + 4 * n)
  return { storage, head, hash: [lane(0), lane(1), lane(2), lane(3)] }
}

/** The row must be checked already. */
export function recordHeadOf(row: Uint8Array): RecordHead {
  const { value, ...fields } = readRecord(row)
  return { ...fields, size: value.length }
}

export function changeTypeOf(number: number): ChangeType {
  const type = changeTypes[number]
  assert(type !== undefined, 'A change in a sealed row must have a type')
  return type
}

/** Also checks the revision in the key, because neither checksum nor hash covers it. */
export function checkHistoryValue(key: Uint8Array, value: Uint8Array): Buffer {
  const row = checkRecord(sealedKey(key), value)
  if (revisionOf(row) === asBuffer(key).readUIntBE(1, 6)) return row
  throw new StateDamagedError('The state on this disk is corrupt: a past value has the wrong revision.')
}

/** The position of a chunk's last event, and the log time of all its events. */
export type ChunkHead = Position & { readonly time: number }

/** It exists while a store has history, and afterwards until the last change is removed. It can outlive the store. */
export type HistoryHeader = {
  readonly store: number
  /** The cluster that records the changes; undefined if they are no longer recorded. A recovery makes another cluster. */
  clusterId: string | undefined
  /** Every change after this revision, and after this log time, is kept. Earlier ones wait to be removed. */
  since: number
  sinceTime: number
  /** The size of its rows with their keys. */
  bytes: number
  /** The first chunk of the timeline. */
  oldest: ChunkHead | undefined
}

export function encodeHistoryHeader({
  store,
  clusterId,
  since,
  sinceTime,
  bytes,
  oldest,
}: HistoryHeader): SealedRow {
  const first = oldest && { revision: oldest.revision, n: oldest.n, time: oldest.time }
  return sealJson(historyHeaderKey(store), { store, clusterId, since, sinceTime, bytes, oldest: first })
}

export function decodeHistoryHeader(key: Uint8Array, value: Uint8Array): HistoryHeader {
  return unsealJson(key, value) as HistoryHeader
}
