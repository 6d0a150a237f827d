// Encodes the LevelDB keys of a store's history. `history/histories.ts` explains the tables.

import { putUint16, putUint32, putUint48 } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { HistoryPosition } from '../model/history.ts'
import { encode, u32 } from './layout.ts'

export const historyTables = {
  /**
   * The index that finds a key's changes. Key: store u32, escaped key, 0x00 0x00, revision u48. Content: the
   * location of the change in the table `historyTimeline`, or the change itself.
   */
  historyChanges: 0x11,
  /**
   * The old versions of records that are too large for `historyTimeline`. Key: revision u48, row key of the
   * record. Content: a byte-for-byte copy of the record's old row.
   */
  historyValues: 0x12,
  /**
   * All changes of a store in revision order, in chunks. Key: store u32, then revision u48 and n u32 of the
   * chunk's last change. Content: consecutive changes of one log entry, each with the record that it
   * replaced.
   */
  historyTimeline: 0x13,
  /** One summary for each store's history. Key: store u32. Content: `HistoryHeader`. */
  historyHeaders: 0x14,
} as const

/**
 * The size of the table byte and the store number, with which the keys of records and of changes both begin.
 */
const storePrefixSize = 1 + 4
const changeSuffixSize = 2 + 6
const valueKeyPrefixSize = 1 + 6

/**
 * Returns the LevelDB key of a change in the table `historyChanges`, given the row key of the changed record.
 * Two zero bytes separate the user's key from the revision. So a zero byte within the user's key is escaped
 * as 0x00 0xff, and the rows sort by key first.
 *
 * With revision 0 the result is a range bound, which sorts after the changes of all smaller keys.
 */
export function changeIndexKey(rowKey: Uint8Array, revision: number): Buffer {
  const storedKey = { bytes: rowKey, start: storePrefixSize, end: rowKey.length }
  return encodeChangeIndexKey(asBuffer(rowKey).readUInt32BE(1), storedKey, revision)
}

/** Like `changeIndexKey`, given the store's number and the user's key as it is stored, within other bytes. */
export function encodeChangeIndexKey(
  store: number,
  { bytes, start, end }: { readonly bytes: Uint8Array; readonly start: number; readonly end: number },
  revision: number,
  allocate: (size: number) => Buffer = Buffer.allocUnsafe,
): Buffer {
  let size = storePrefixSize + (end - start) + changeSuffixSize
  for (let at = start; at < end; at++) if (bytes[at] === 0) size += 1
  const key = allocate(size)
  key[0] = historyTables.historyChanges
  let keyEnd = putUint32(key, 1, store)
  for (let at = start; at < end; at++) {
    const byte = bytes[at] ?? 0
    key[keyEnd++] = byte
    if (byte === 0) key[keyEnd++] = 0xff
  }
  putUint48(key, putUint16(key, keyEnd, 0), revision)
  return key
}

/** Extracts the user's key, as it is stored, from the LevelDB key of a change. */
export function userKeyOfChangeRow(key: Uint8Array): Uint8Array {
  const escapedKey = key.subarray(storePrefixSize, -changeSuffixSize)
  return escapedKey.includes(0) ? escapedKey.filter((_, at) => escapedKey[at - 1] !== 0) : escapedKey
}

export function revisionOfChange(key: Uint8Array): number {
  return asBuffer(key).readUIntBE(key.length - 6, 6)
}

export function historyValueKey(rowKey: Uint8Array, revision: number): Buffer {
  const key = Buffer.allocUnsafe(valueKeyPrefixSize + rowKey.length)
  key[0] = historyTables.historyValues
  key.writeUIntBE(revision, 1, 6)
  key.set(rowKey, valueKeyPrefixSize)
  return key
}

export function isHistoryValue(key: Uint8Array): boolean {
  return key[0] === historyTables.historyValues
}

/**
 * Returns the key to use when a row's checksum or hash is computed. For an old value in the history, that is
 * the key of the record that once had the value. So a record's row can move into the history unchanged,
 * without being read or hashed again.
 */
export function keyCoveredByChecksum(key: Uint8Array): Uint8Array {
  return isHistoryValue(key) ? key.subarray(valueKeyPrefixSize) : key
}

/**
 * A change's position is its revision and its sequence number `n`. This value of `n` sorts after all changes
 * of a revision.
 */
export const endOfRevision = 0xffff_ffff

export function timelineKey(store: number, { revision, n }: HistoryPosition): Buffer {
  const key = Buffer.allocUnsafe(storePrefixSize + 6 + 4)
  key[0] = historyTables.historyTimeline
  key.writeUInt32BE(store, 1)
  key.writeUIntBE(revision, storePrefixSize, 6)
  key.writeUInt32BE(n, storePrefixSize + 6)
  return key
}

/** Returns the first LevelDB key after all of a store's rows in the table `historyTimeline`. */
export function timelineEnd(store: number): Buffer {
  return timelineKey(store + 1, { revision: 0, n: 0 })
}

export function historyHeaderKey(store: number): Buffer {
  return encode(u32, store, [historyTables.historyHeaders])
}

/** The smallest key after this one. */
export function successorOf(key: Uint8Array): Buffer {
  return Buffer.concat([key, Buffer.of(0)])
}
