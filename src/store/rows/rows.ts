// Defines the state machine's tables in LevelDB, and their keys. Also encodes the rows that have no file of
// their own, such as the metadata row, stores, tokens and the expiry index.

import assert from 'node:assert/strict'
import type { Configuration } from '../../raft/types.ts'
import { putBytes, putUint32, putUint48 } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { maxExpiryTime } from '../model/bounds.ts'
import type { ChangeInfo } from '../model/history.ts'
import { extendedSettingNames } from '../model/settings.ts'
import type { StoreDefinition } from '../model/stores.ts'
import type { Principal, TokenRow } from '../model/tokens.ts'
import { pickQuota } from '../model/user-quota.ts'
import { historyTables } from './history-keys.ts'
import { bytes, encode, type SealedRow, sealedRowCodec, tableCodec, text, u32, u48 } from './layout.ts'
import { seal, sealSize, unseal } from './record.ts'
import { hashRow, hexOf } from './row-hash.ts'

export type { SealedRow }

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

const expiryFormat = 1
const expiryKeyPrefixSize = 1 + 6 + 4

/** An entry of the expiry index: a record, and the time at which it expires. */
export type ExpiryRow = {
  /** The time of expiry, in milliseconds since the epoch. */
  readonly expires: number
  readonly store: number
  readonly key: Uint8Array
  readonly revision: number
}

/** Encodes the row of the expiry index for the record under `recordKey`. */
export function encodeExpiry(recordKey: Uint8Array, expires: number, revision: number): SealedRow {
  const key = Buffer.allocUnsafe(expiryKeyPrefixSize + keySizeOfRecord(recordKey))
  key[0] = tables.expiries
  // The expiry key and the record key both end with the store number and the user's key.
  putBytes(key, putUint48(key, 1, expires), recordKey, 1)
  const row = Buffer.allocUnsafe(sealSize + 6)
  putUint48(row, sealSize, revision)
  return { key, value: seal(key, expiryFormat, row) }
}

/**
 * Decodes a row of the expiry index. The user's key is a view into the row key. The encoder does not use this
 * layout, because it runs for every write with a TTL.
 */
export const decodeExpiry: (key: Uint8Array, value: Uint8Array) => ExpiryRow = tableCodec(
  [tables.expiries],
  { expires: u48, store: u32, key: bytes() },
  expiryFormat,
  { revision: u48 },
).decode

/** The key range of the expiry index for records that expire from `first` to `last`, inclusive. */
export function expiryRange(
  first: number,
  last = maxExpiryTime,
): { readonly gte: Buffer; readonly lt: Buffer } {
  const boundAt = (time: number) => encode(u48, Math.min(time, maxExpiryTime + 1), [tables.expiries])
  return { gte: boundAt(first), lt: last < maxExpiryTime ? boundAt(last + 1) : tableRange('expiries').lt }
}

/** The content of the metadata row: the values of the replicated state that belong to no table. */
export type Meta = {
  readonly clusterId: string
  /** The cluster's name, as in `cluster.yml`. */
  readonly cluster: string
  readonly lastApplied: number
  readonly lastAppliedTerm: number
  readonly revision: number
  /** The log time of the last entry that had a log time, in milliseconds since the epoch. */
  readonly time: number
  /** The number that the next store gets. */
  readonly nextStore: number
  /** The largest value that any store takes, in bytes. */
  readonly valueBytes: number
  /** The highest command version that every member understands. */
  readonly commandVersion: number
  /**
   * How many more bytes deletes may add to the stores' histories while disk space is low
   * (`LimitHistoryCommand`). Undefined for no limit.
   */
  readonly historyRoom?: number | undefined
  /**
   * The revisions of the range deletes whose tombstones still exist, if there are any. With this list, a
   * reader can look each tombstone up instead of scanning for tombstones.
   */
  readonly tombstones?: readonly number[] | undefined
  /**
   * Where the next `collectRange` continues to remove the rows that the oldest tombstone hides. All such rows
   * before this row name are already gone.
   */
  readonly collectedTo?: string | undefined
  /**
   * Only release 0.3.0 acts on this field. Later releases still compute it, because the digest covers it, and
   * all members must have the same digest (`apply/legacy/range-deletes.ts`).
   */
  readonly checkpointAfter?: number | undefined
  /**
   * The range deletes that were in progress. Only release 0.3.0 writes this field
   * (`apply/legacy/interim-batch.ts`).
   */
  readonly unfinished?: UnfinishedRangeDeletes | undefined
  /** The last cluster configuration that was applied. */
  readonly configuration: Configuration
  /** The sum of the hashes of all replicated rows except the metadata row (`RowSum`). */
  readonly sum: string
  /**
   * The digest at the last log index that is a multiple of `digestInterval`. Members compare it with each
   * other.
   */
  readonly periodicDigest: Digest | undefined
}

/** The metadata row on disk, where the released format stores `periodicDigest` as `checkpoint`. */
type StoredMeta = Omit<Meta, 'periodicDigest'> & { readonly checkpoint?: Digest }

/**
 * The range deletes whose rows release 0.3.0 was still removing in the background, oldest first. Each member
 * made progress at its own speed, so the digest does not cover this list.
 */
type UnfinishedRangeDeletes = {
  readonly removals: readonly {
    readonly stamp: ChangeInfo
    readonly expiryCutoff: number
    /** The deleted ranges. `isKept` says whether the store's history records the deletes. */
    readonly ranges: readonly {
      readonly from: string
      readonly to: string
      readonly store: number
      readonly isKept: boolean
    }[]
  }[]
  /**
   * The digest of the last batch that had no unfinished deletes. The node reports this digest instead of the
   * current one, because no other member has the same half-deleted rows.
   */
  readonly digest: Digest
}

/**
 * The digest of a whole state, as 32 hex digits. It is the same on all members that have applied the entries
 * up to `index`.
 */
export type Digest = { readonly index: number; readonly digest: string }

/**
 * A store, with its internal number and the counts of its content. The store of an app has the name
 * `app:<id>`.
 */
export type StoreRow = {
  readonly number: number
  readonly definition: StoreDefinition
  readonly keys: number
  /** The sum of the sizes of all keys and values. */
  readonly bytes: number
  /** The store was dropped: clients cannot open it any more, and its records are being removed. */
  readonly dropped?: true | undefined
  /** Clients cannot open the store yet, because a restore is filling it. */
  readonly hidden?: true | undefined
  /**
   * By how much the store already exceeded its quotas when they were set, or when the store was restored. The
   * keys of locks may exceed the quotas by a small allowance. This amount is added to the allowance, so that
   * locks work in an overfull store too.
   */
  readonly excess?: { readonly keys: number; readonly bytes: number } | undefined
}

const jsonFormat = 1
const metaFormat = 3
/**
 * The format number of a metadata row that lists unfinished range deletes. The separate number makes older
 * versions refuse the state. They would ignore the list, and serve keys that are deleted.
 */
const metaFormatWithUnfinishedDeletes = 4

export const metaKey: Buffer = Buffer.from([tables.meta])

export function storeKey(number: number): Buffer {
  return encode(u32, number, [tables.stores])
}

export function tokenKey(hash: string): Buffer {
  return encode(text('utf8'), hash, [tables.tokens])
}

/**
 * Returns the digest of the state: the hash of the metadata row, which contains the sum of the hashes of all
 * other rows.
 */
export function digestOf(meta: Meta): Digest {
  return {
    index: meta.lastApplied,
    digest: hexOf(hashRow(metaKey, Buffer.from(JSON.stringify(fieldsCoveredByDigest(meta))))),
  }
}

export function encodeMeta(meta: Meta): SealedRow {
  const { periodicDigest, unfinished } = meta
  const format = unfinished === undefined ? metaFormat : metaFormatWithUnfinishedDeletes
  return sealJson(metaKey, { ...fieldsCoveredByDigest(meta), checkpoint: periodicDigest, unfinished }, format)
}

/**
 * Copies the named fields in the given order. `JSON.stringify` keeps that order, so every member encodes
 * equal values as the same bytes.
 */
export function pickInOrder<Value extends object>(value: Value, ...names: (keyof Value)[]): object {
  const pickedFields: Partial<Value> = {}
  for (const name of names) pickedFields[name] = value[name]
  return pickedFields
}

function fieldsCoveredByDigest(meta: Meta): object {
  const members = meta.configuration.members.map((member) => ({
    ...pickInOrder(member, 'peer', 'id', 'http', 'p2p', 'voter', 'since', 'commandVersion', 'readOnly'),
    log: member.log && pickInOrder(member.log, 'id', 'start', 'nonce', 'boot'),
  }))
  return {
    ...pickInOrder(
      meta,
      'clusterId',
      'cluster',
      'lastApplied',
      'lastAppliedTerm',
      'revision',
      'time',
      'nextStore',
    ),
    ...pickInOrder(
      meta,
      'valueBytes',
      'commandVersion',
      'historyRoom',
      'checkpointAfter',
      'tombstones',
      'collectedTo',
    ),
    configuration: { members },
    sum: meta.sum,
  }
}

export function encodeStore(store: StoreRow): SealedRow {
  const { number, definition } = store
  return sealJson(storeKey(number), {
    number,
    definition: {
      ...pickInOrder(definition, 'name', 'ttl', 'maxValueBytes', ...extendedSettingNames),
      userQuota: definition.userQuota && pickQuota(definition.userQuota),
    },
    ...pickInOrder(store, 'keys', 'bytes', 'dropped', 'hidden', 'excess'),
  })
}

export function encodeToken(token: TokenRow): SealedRow {
  const { name, hash, expires, mintedBy, replaced, identity, team, login, share, quota } = token
  const principal = principalFields(token.principal)
  const secrets = token.secrets?.map((secret) => ({ hash: secret.hash, expires: secret.expires }))
  return sealJson(tokenKey(hash), {
    name,
    hash,
    principal,
    expires,
    mintedBy,
    replaced,
    identity,
    team,
    login,
    share,
    quota: quota && pickQuota(quota),
    secrets,
  })
}

function principalFields(principal: Principal): object {
  const { type } = principal
  if (type === 'component') {
    const grants = principal.grants.map(({ store, access, prefix }) => ({ store, access, prefix }))
    return { type, grants, mint: principal.mint, backup: principal.backup }
  }
  if (type === 'app') {
    const { app, holder } = principal
    return { type, app, holder: { type: holder.type, id: holder.id } }
  }
  return { type }
}

// The decoders below do not validate the JSON, because its checksum and format number show that the matching
// encoder wrote it.
export function decodeMeta(value: Uint8Array): Meta {
  const format = value[0] === metaFormatWithUnfinishedDeletes ? metaFormatWithUnfinishedDeletes : metaFormat
  const { checkpoint, ...fields } = unsealJson(metaKey, value, format) as StoredMeta
  return { ...fields, periodicDigest: checkpoint }
}

export function decodeStore(key: Uint8Array, value: Uint8Array): StoreRow {
  return unsealJson(key, value) as StoreRow
}

export function decodeToken(key: Uint8Array, value: Uint8Array): TokenRow {
  return unsealJson(key, value) as TokenRow
}

export function sealJson(key: Buffer, content: object, format = jsonFormat): SealedRow {
  const text = JSON.stringify(content)
  const row = Buffer.allocUnsafe(sealSize + Buffer.byteLength(text))
  row.write(text, sealSize)
  return { key, value: seal(key, format, row) }
}

export function unsealJson(key: Uint8Array, value: Uint8Array, format = jsonFormat): unknown {
  return JSON.parse(unseal(key, format, value).toString('utf8', sealSize))
}

/** Identifies a LevelDB batch: its number, and the last log entry that it includes. */
export type BatchMarker = { readonly number: number; readonly lastApplied: number }

export function encodeBatch(slot: number, batch: BatchMarker): SealedRow {
  assert(slot < 0x8000, 'Slots lie below the other local rows')
  return encodeBatchMarker(Buffer.from([localTable, slot >> 8, slot & 255]), batch)
}

/**
 * Encodes and decodes a batch marker: a local row that contains a batch's number and last log index. The
 * caller chooses the row's key.
 */
export const { encode: encodeBatchMarker, decode: decodeBatchMarker } = sealedRowCodec<BatchMarker>(1, {
  number: u48,
  lastApplied: u48,
})

export function decodeBatch(key: Uint8Array, value: Uint8Array): BatchMarker & { readonly slot: number } {
  return { slot: asBuffer(key).readUInt16BE(1), ...decodeBatchMarker(key, value) }
}

/**
 * The progress of a snapshot that is being loaded. Loading continues after the cursor `after`, which is
 * undefined at the start.
 */
export type SnapshotLoadingRow = Digest & { readonly term: number; readonly after: Uint8Array | undefined }

export function encodeSnapshotLoading({ index, term, digest, after }: SnapshotLoadingRow): SealedRow {
  const hex = after === undefined ? undefined : asBuffer(after).toString('hex')
  return sealJson(snapshotLoadingKey, { index, term, digest, after: hex })
}

export function decodeSnapshotLoading(value: Uint8Array): SnapshotLoadingRow {
  const { after, ...snapshotPosition } = unsealJson(snapshotLoadingKey, value) as Digest & {
    term: number
    after?: string
  }
  return { ...snapshotPosition, after: after === undefined ? undefined : Buffer.from(after, 'hex') }
}

export const restoreKey: Buffer = Buffer.from([tables.restore, 0])
export const restoreHeaderKey: Buffer = Buffer.from([tables.restore, 1])

/** The progress of the running restore. */
export type RestoreRow = {
  readonly id: string
  /** The number of the next step that the restore expects. */
  readonly next: number
  /** The number of rows received, and their digest (`BackupDigest`). */
  readonly rows: number
  readonly digest: string
  /** The store and key of the last row received, in hex (`locationOfRow`). */
  readonly last: string | undefined
  /** The numbers of the restored stores, in the order of the backup's header. */
  readonly stores: readonly number[]
  /** The log time of the last step, in milliseconds since the epoch. */
  readonly heardAt: number
}

export function encodeRestore({ id, next, rows, digest, last, stores, heardAt }: RestoreRow): SealedRow {
  return sealJson(restoreKey, { id, next, rows, digest, last, stores, heardAt })
}

export function decodeRestore(value: Uint8Array): RestoreRow {
  return unsealJson(restoreKey, value) as RestoreRow
}

export function restoreTokensKey(number: number): Buffer {
  return encode(u32, number, [tables.restore, 2])
}

/**
 * Encodes the backup's header, or a part with tokens, as a row. The bytes are stored unchanged, because the
 * backup's digest covers them.
 */
export function encodeRestorePart(key: Buffer, part: Uint8Array): SealedRow {
  return { key, value: seal(key, jsonFormat, Buffer.concat([Buffer.alloc(sealSize), part])) }
}

export function decodeRestorePart(key: Uint8Array, value: Uint8Array): Uint8Array {
  return unseal(key, jsonFormat, value).subarray(sealSize)
}
