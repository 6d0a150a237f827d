// Defines the state machine's tables in LevelDB, and their keys.

import assert from 'node:assert/strict'
import { putBytes, putUint32 } from '../../runtime/byte-fields.ts'
import { maxExpiryTime } from '../model/bounds.ts'
import { historyTables } from './history-keys.ts'
import { encode, text, u32, u48 } from './layout.ts'

// The tables of the replicated state. A row's key begins with the number of its table. Each comment below
// shows the rest of the key, and after the arrow the row's content. Members that have applied the same
// entries have the same rows, byte for byte. Integers in keys are big-endian, so that LevelDB sorts them by
// value.
export const tables = {
  /** A table with a single row, which has the cluster-wide values of the state (`Meta`). */
  meta: 0x01,
  /** store number u32 → `StoreRow`. */
  stores: 0x02,
  /** hash of the token's secret → `TokenRow`. */
  tokens: 0x03,
  /**
   * peer id → the number of that node's latest start, and the last of its commands whose outcome it no longer
   * needs.
   */
  origins: 0x04,
  /**
   * The outcomes that are kept in case a node resends a command. Key: peer length u8, peer id, incarnation
   * u48, segment u48. Each row has the outcomes of 64 consecutive commands of that node.
   */
  outcomes: 0x05,
  /** session id → a client's session (`tables/sessions.ts`). */
  sessions: 0x06,
  /** 128 bits of the SHA-256 of principal and key → an idempotency key (`tables/idempotency.ts`). */
  idempotencyKeys: 0x07,
  /**
   * The expiry index: expires u48, store number u32, key → the revision of the record that expires at that
   * time.
   */
  expiries: 0x08,
  /**
   * 0 → the running restore, if there is one (`RestoreRow`); 1 → the header of its backup; 2, number u32 →
   * further tokens of the backup.
   */
  restore: 0x09,
  /** lease id → a lease (`lease-rows.ts`). */
  leases: 0x0a,
  /** row key of a record → the lease that the record is attached to. */
  leasedKeys: 0x0b,
  /** id u48 → an entry of the audit log (`tables/audit.ts`). */
  audit: 0x0c,
  /** revision u48 → the ranges that this revision has deleted (`tombstone.ts`). */
  tombstones: 0x0d,
  /** name → nothing. The name belongs to a dropped store on which a token has a grant (`tables/dropped-names.ts`). */
  droppedNames: 0x0e,
  /** store number u32, key → the key's record (`record.ts`). */
  records: 0x10,
  ...historyTables,
} as const

export type ReplicatedTable = keyof typeof tables

const tableOfByte = new Map(
  Object.entries(tables).map(([table, byte]) => [byte as number, table as ReplicatedTable]),
)

/**
 * Returns the table of a replicated row. Throws an error with a message for the operator if this version does
 * not know the table.
 */
export function tableOf(key: Uint8Array): ReplicatedTable {
  const table = tableOfByte.get(key[0] ?? 0)
  if (table !== undefined) return table
  throw new Error(
    `The state on this disk has rows of table ${key[0]}, which this build does not know: it was written by another version of Trivet.`,
  )
}

/** The bounds of a table, for an iterator. */
export function tableRange(table: ReplicatedTable): { readonly gte: Buffer; readonly lt: Buffer } {
  return { gte: Buffer.from([tables[table]]), lt: Buffer.from([tables[table] + 1]) }
}

/** The first key byte of local rows, which belong to this node alone and are not replicated. */
export const localTable = 0x00

/** The key range of all replicated rows. */
export const replicatedRange: { readonly gte: Buffer } = { gte: Buffer.from([localTable + 1]) }

// The key range of the local rows that record the numbers of recent LevelDB batches. The rows form a ring:
// the key is a u16 slot below 0x8000, and each batch overwrites the next slot with its number. A gap in the
// numbers reveals that LevelDB has lost a batch (`engine/writer.ts`).
export const batchNumberRowsRange: { readonly gte: Buffer; readonly lt: Buffer } = {
  gte: Buffer.from([localTable, 0, 0]),
  lt: Buffer.from([localTable, 0x80]),
}
/**
 * The key of the row that marks a clean shutdown. The state machine writes the row just before it closes
 * LevelDB, and deletes it after opening LevelDB. The row contains the number of the last batch.
 */
export const cleanCloseKey: Buffer = Buffer.from([localTable, 0x80])
/**
 * The key of the row that records the progress of loading a snapshot. The row exists only until the snapshot
 * is complete.
 */
export const snapshotLoadingKey: Buffer = Buffer.from([localTable, 0x81])
/**
 * The keys of the watch log (`watch-log/watch-log.ts`): the key of its header, and the key prefixes of its
 * tables.
 */
export const watchLogTables = {
  header: [localTable, 0x82],
  /** revision u48, n u32 → consecutive changes, up to the n-th of this revision. */
  events: [localTable, 0x83],
  /**
   * revision u48, row key of a record → the record that this revision wrote. The row is added when that
   * record is replaced, so that a late watcher can still read the value.
   */
  replaced: [localTable, 0x84],
  /** last revision u48 → the log time at which a block of events ended, and the block's size. */
  blocks: [localTable, 0x85],
} as const

/**
 * The key of the single-version marker, a row that shows that LevelDB has only one version of each key.
 *
 * If a batch is written while a LevelDB snapshot is open, LevelDB may keep two versions of a key, and later
 * return the older version. This build prevents that with a lock (`engine/read-write-lock.ts`), and writes
 * each batch's number into the marker. Older builds do neither. So a marker without the last batch's number
 * shows that an older build has written since.
 */
export const singleVersionMarkerKey: Buffer = Buffer.from([localTable, 0x86])

/** Local rows with the counts under the prefixes of users with a quota (`apply/saved-usage.ts`). */
export const savedUsageRange: { readonly gte: Buffer; readonly lt: Buffer } = {
  gte: Buffer.from([localTable, 0x88]),
  lt: Buffer.from([localTable, 0x89]),
}

/** Whether this is the key of a replaced record that the watch log keeps. */
export function isReplacedRecordKey(rowKey: Uint8Array): boolean {
  return rowKey[0] === localTable && rowKey[1] === watchLogTables.replaced[1]
}

/**
 * Local rows: file number u32 → the size of a value file, and how much of the file is garbage
 * (`values/value-files.ts`).
 */
const valueFilesTable = 0x87
export const valueFilesRange: { readonly gte: Buffer; readonly lt: Buffer } = {
  gte: Buffer.from([localTable, valueFilesTable]),
  lt: Buffer.from([localTable, valueFilesTable + 1]),
}

/**
 * The key ranges between the known tables. A row in such a range was written by another version of Trivet.
 */
export function unknownTableRanges(): readonly { readonly gte: Buffer; readonly lt?: Buffer }[] {
  const knownTables = [localTable, ...Object.values(tables)]
  return knownTables.map((byte, at) => {
    const nextTable = knownTables[at + 1]
    return {
      gte: Buffer.from([byte + 1]),
      ...(nextTable === undefined ? {} : { lt: Buffer.from([nextTable]) }),
    }
  })
}

export const maxStoreNumber = 0xffff_fffe
const recordKeyPrefixSize = 1 + 4

/** Returns the LevelDB key of the record for a user's key in a store. */
export function recordKey(store: number, key: Uint8Array): Buffer {
  assert(store <= maxStoreNumber, 'A store number is a u32')
  const row = Buffer.allocUnsafe(recordKeyPrefixSize + key.length)
  row[0] = tables.records
  putBytes(row, putUint32(row, 1, store), key)
  return row
}

/** Whether this row key belongs to a record. */
export function isRecord(rowKey: Uint8Array): boolean {
  return rowKey[0] === tables.records
}

/** The number of the store in the row key of a record. */
export function storeNumberOfRecord(rowKey: Buffer): number {
  return rowKey.readUInt32BE(1)
}

/** The user's key within the row key of a record, as a view. */
export function keyOfRecord(rowKey: Uint8Array): Uint8Array {
  return rowKey.subarray(recordKeyPrefixSize)
}

/** Copies the user's key within the row key of a record. Returns the offset after it. */
export function putKeyOfRecord(target: Uint8Array, at: number, rowKey: Uint8Array): number {
  return putBytes(target, at, rowKey, recordKeyPrefixSize)
}

/** The length of the user's key within the row key of a record. */
export function keySizeOfRecord(rowKey: Uint8Array | string): number {
  return rowKey.length - recordKeyPrefixSize
}

/** The bounds of all records of a store whose keys begin with these bytes. */
export function recordRangeWithPrefix(
  store: number,
  prefix: Uint8Array,
): { readonly gte: Buffer; readonly lt: Buffer } {
  return { gte: recordKey(store, prefix), lt: endOfPrefix(store, prefix) }
}

/** Returns the first row key after all keys of the store that begin with the prefix. */
function endOfPrefix(store: number, prefix: Uint8Array): Buffer {
  for (let length = prefix.length; length > 0; length--) {
    const lastByte = prefix[length - 1] ?? 0
    if (lastByte < 255)
      return recordKey(store, Buffer.concat([prefix.subarray(0, length - 1), Buffer.of(lastByte + 1)]))
  }
  return recordKey(store + 1, Buffer.alloc(0))
}

/** The key range of the expiry index for records that expire from `first` to `last`, inclusive. */
export function expiryRange(
  first: number,
  last = maxExpiryTime,
): { readonly gte: Buffer; readonly lt: Buffer } {
  const boundAt = (time: number) => encode(u48, Math.min(time, maxExpiryTime + 1), [tables.expiries])
  return { gte: boundAt(first), lt: last < maxExpiryTime ? boundAt(last + 1) : tableRange('expiries').lt }
}

export const metaKey: Buffer = Buffer.from([tables.meta])

export function storeKey(number: number): Buffer {
  return encode(u32, number, [tables.stores])
}

export function tokenKey(hash: string): Buffer {
  return encode(text('utf8'), hash, [tables.tokens])
}

export const restoreKey: Buffer = Buffer.from([tables.restore, 0])
export const restoreHeaderKey: Buffer = Buffer.from([tables.restore, 1])

export function restoreTokensKey(number: number): Buffer {
  return encode(u32, number, [tables.restore, 2])
}
