// Encodes the rows of a store's history. The decoders throw `StateDamagedError` if a row is not what was written.

import assert from 'node:assert/strict'
import {
  asBuffer,
  checkRecord,
  encodeRecord,
  readRecord,
  revisionOf,
  StateDamagedError,
  seal,
  sealSize,
  unseal,
} from '../rows/record.ts'
import type { RowHash } from '../rows/row-hash.ts'
import { type SealedRow, sealJson, unsealJson } from '../rows/rows.ts'
import type { ItemHead } from '../types.ts'
import { changeKey, pastHeaderKey, revisionOfChange, sealedKey, timelineKey } from './past-keys.ts'
import type { ChangeStamp, ChangeType, Position } from './types.ts'

const rowFormat = 1
const changeTypes = ['set', 'delete', 'expire'] as const
const storages = [undefined, 'inline', 'moved', 'purged'] as const

export type RecordHead = Omit<ItemHead, 'key'>

/** The record that a change has replaced. A `moved` record is a row of `pastValues` with this hash. */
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

// change: seal | type u8 | storage u8 | time u48 | author length u16 | author
//   a set: expires u48, 0 for never | size u32 | leased u8 | content type length u8 | content type
//   inline: the replaced row; moved or purged: size u32 | hash 16 bytes | the replaced row without its value
const authorAt = sealSize + 1 + 1 + 6 + 2
const afterSize = 6 + 4 + 1 + 1
const referenceSize = 4 + 16
const noBytes = new Uint8Array()

/** `rowKey` is that of the key's record. */
export function encodeChange(rowKey: Uint8Array, change: StoredChange): SealedRow {
  const { type, revision, time, before, after } = change
  const author = authorBytes(change.by ?? '')
  const tail = before === undefined ? noBytes : encodeReplaced(rowKey, before)
  const setSize = after === undefined ? 0 : afterSize + after.contentType.length
  const row = Buffer.allocUnsafe(authorAt + author.length + setSize + tail.length)
  row[sealSize] = changeTypes.indexOf(type)
  row[sealSize + 1] = storages.indexOf(before?.storage)
  row.writeUIntBE(time, sealSize + 2, 6)
  row.writeUInt16BE(author.length, authorAt - 2)
  row.set(author, authorAt)
  if (after !== undefined) {
    let at = row.writeUIntBE(after.expires ?? 0, authorAt + author.length, 6)
    at = row.writeUInt32BE(after.size, at)
    row[at++] = after.leased ? 1 : 0
    row[at] = after.contentType.length
    row.write(after.contentType, at + 1, 'latin1')
  }
  row.set(tail, row.length - tail.length)
  const key = changeKey(rowKey, revision)
  return { key, value: seal(key, rowFormat, row) }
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

export function checkPastRow(key: Uint8Array, value: Uint8Array): Buffer {
  return unseal(key, rowFormat, value)
}

/** An inline row is a view into `value`. */
export function decodeChange(key: Uint8Array, value: Uint8Array): StoredChange {
  const row = checkPastRow(key, value)
  const type = changeTypeOf(row.readUInt8(sealSize))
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
  const storage = storages[row.readUInt8(sealSize + 1)]
  const before = storage && decodeReplaced(storage, row.subarray(at))
  return { type, revision: revisionOfChange(key), time: row.readUIntBE(sealSize + 2, 6), by, before, after }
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

function changeTypeOf(number: number): ChangeType {
  const type = changeTypes[number]
  assert(type !== undefined, 'A change in a sealed row must have a type')
  return type
}

/** Also checks the revision in the key, because neither checksum nor hash covers it. */
export function checkPastValue(key: Uint8Array, value: Uint8Array): Buffer {
  const row = checkRecord(sealedKey(key), value)
  if (revisionOf(row) === asBuffer(key).readUIntBE(1, 6)) return row
  throw new StateDamagedError('The state on this disk is damaged: a past value has the wrong revision.')
}

/** `last`: the last change of its revision, in any store. */
export type TimelineEvent = Position & {
  readonly type: ChangeType
  readonly last: boolean
  readonly key: Uint8Array
}

/** The position of a chunk's last event, and the log time of all its events. */
export type ChunkHead = Position & { readonly time: number }

// chunk: seal | time u48 | event...
// event: type u8, with a bit for `last` | revision u48 | n u32 | key length u16 | key
const eventsAt = sealSize + 6
const lastBit = 0x80
export const timelineEventSize = 1 + 6 + 4 + 2

export function encodeTimeline(store: number, time: number, events: readonly TimelineEvent[]): SealedRow {
  const end = events.at(-1)
  assert(end !== undefined, 'A chunk must have an event')
  const row = Buffer.allocUnsafe(
    events.reduce((sum, { key }) => sum + timelineEventSize + key.length, eventsAt),
  )
  let at = row.writeUIntBE(time, sealSize, 6)
  for (const { type, last, revision, n, key } of events) {
    row[at] = changeTypes.indexOf(type) | (last ? lastBit : 0)
    at = row.writeUIntBE(revision, at + 1, 6)
    at = row.writeUInt32BE(n, at)
    at = row.writeUInt16BE(key.length, at)
    row.set(key, at)
    at += key.length
  }
  const key = timelineKey(store, end)
  return { key, value: seal(key, rowFormat, row) }
}

export function decodeChunkHead(key: Uint8Array, value: Uint8Array): ChunkHead {
  const time = checkPastRow(key, value).readUIntBE(sealSize, 6)
  return { revision: asBuffer(key).readUIntBE(5, 6), n: asBuffer(key).readUInt32BE(11), time }
}

/** The keys are views into `value`. */
export function decodeTimeline(key: Uint8Array, value: Uint8Array): TimelineEvent[] {
  const row = checkPastRow(key, value)
  const events: TimelineEvent[] = []
  for (let at = eventsAt; at < row.length; ) {
    const flags = row.readUInt8(at)
    const keyAt = at + timelineEventSize
    const end = keyAt + row.readUInt16BE(keyAt - 2)
    events.push({
      type: changeTypeOf(flags & ~lastBit),
      last: flags >= lastBit,
      revision: row.readUIntBE(at + 1, 6),
      n: row.readUInt32BE(at + 7),
      key: row.subarray(keyAt, end),
    })
    at = end
  }
  return events
}

/** It exists while a store has history, and afterwards until the last change is removed. It can outlive the store. */
export type PastHeader = {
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

export function encodePastHeader({
  store,
  clusterId,
  since,
  sinceTime,
  bytes,
  oldest,
}: PastHeader): SealedRow {
  const first = oldest && { revision: oldest.revision, n: oldest.n, time: oldest.time }
  return sealJson(pastHeaderKey(store), { store, clusterId, since, sinceTime, bytes, oldest: first })
}

export function decodePastHeader(key: Uint8Array, value: Uint8Array): PastHeader {
  return unsealJson(key, value) as PastHeader
}
