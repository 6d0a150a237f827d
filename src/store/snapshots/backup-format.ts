// Writes backups, and checks their header and digest. `protocol/backup.ts` describes the format and reads its
// frames.

import { crc32 } from 'node:zlib'
import {
  type BackupEnd,
  type BackupPart,
  type BackupRow,
  backupMagic,
  corruptBackupError,
  decodeFrames,
  frameHeaderSize,
  frameTypes,
  isCount,
  rowHeaderSize,
} from '../../protocol/backup.ts'
import { putLatin1 } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { type Clock, realClock } from '../../runtime/clock.ts'
import { runToCompletion, TimeSlice } from '../../runtime/yielding.ts'
import { RowSum } from '../engine/digest.ts'
import { isName } from '../model/names.ts'
import { pickSettings } from '../model/settings.ts'
import type { StoreDefinition } from '../model/stores.ts'
import { asWallTime, type WallTime } from '../model/times.ts'
import type { TokenExpiry } from '../model/token-expiry.ts'
import type { Principal, Token, TokenHolder } from '../model/tokens.ts'
import { isUserQuota, pickQuota } from '../model/user-quota.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { parseObjectInSlices } from './json-slices.ts'

const backupFirstLineBytes = Buffer.from(backupMagic)

/** A chunk of rows has at most this many bytes, unless it is a single larger row. */
export const chunkBytes = 1024 * 1024

/**
 * The code that encodes or validates a backup's header offers to yield to the event loop each time it has
 * handled this many stores or tokens.
 */
const itemsPerStep = 64

/** One secret of a token in a backup. */
export type BackupToken = Omit<Token, keyof TokenExpiry> & { readonly expires?: WallTime }

/**
 * The type of the principal of a service token with a quota. It differs from `component`, because releases up to
 * 0.8.0 ignore an unknown field. They must refuse such a backup, and not restore the token without its quota.
 */
const typeWithQuota = 'component-with-quota'

/** Everything in a backup except its keys. A backup has only wall times, because its next cluster has other log times. */
export type BackupHeader = {
  /** The name and the id of the cluster. */
  readonly cluster: string
  readonly clusterId: string
  readonly revision: number
  /** The time of the last entry that the backup covers. */
  readonly time: WallTime
  /**
   * The definitions and sizes of all stores. The list includes the private stores of apps, which are named
   * `app:<id>`.
   */
  readonly stores: readonly (StoreDefinition & { readonly keys: number; readonly bytes: number })[]
  /** The names of the dropped stores on which tokens have grants. Absent if there are none. */
  readonly droppedStores?: readonly string[]
  readonly tokens: readonly BackupToken[]
}

export function hashOfHeader(header: Uint8Array): RowHash {
  return hashRow(backupFirstLineBytes, header)
}

/** The digest of a backup, over its header and all rows. It does not depend on the order of the rows. */
export class BackupDigest {
  readonly #sum: RowSum

  /**
   * Starts a digest that covers only the encoded header so far. To continue a digest that was saved as `hex`,
   * use the constructor instead.
   */
  static begin(header: Uint8Array): BackupDigest {
    const digest = new BackupDigest(undefined)
    digest.#sum.add(hashOfHeader(header))
    return digest
  }

  constructor(hex: string | undefined) {
    this.#sum = new RowSum(hex)
  }

  get hex(): string {
    return this.#sum.hex
  }

  /**
   * Updates the digest as if the backup had another header, without hashing the rows again. `before` is the
   * hash of the old header, and `after` the hash of the new one (see `hashOfHeader`).
   */
  replaceHeader({ before, after }: { readonly before: RowHash; readonly after: RowHash }): void {
    this.#sum.remove(before)
    this.#sum.add(after)
  }

  /** Adds an encoded row. */
  add(location: Uint8Array, row: Uint8Array): void {
    this.#sum.add(hashRow(location, row))
  }
}

// ── writing ────────────────────────────────────────────────────────────────────────────────────────────────────

export function encodeHeader(header: BackupHeader): Buffer {
  return runToCompletion(encodeHeaderInSlices(header))
}

/**
 * Encodes the header as JSON. The generator yields regularly so that the caller can let other work run,
 * because the header may list 100,000 stores or tokens.
 */
export function* encodeHeaderInSlices(header: BackupHeader): Generator<void, Buffer> {
  return Buffer.concat(yield* headerParts({ ...header, tokens: header.tokens.map(encodableToken) }))
}

/**
 * Encodes the header as JSON, in parts that the caller concatenates. The last two parts are the final `]` and
 * `}`. So a caller can append more items to the header's last list by inserting them before these two parts.
 */
function* headerParts(
  header: Omit<BackupHeader, 'tokens'> & { readonly tokens: readonly object[] },
): Generator<void, Buffer[]> {
  const parts: Buffer[] = []
  const addPart = (text: string) => parts.push(Buffer.from(text))
  for (const [name, field] of Object.entries(header)) {
    addPart(`${parts.length === 0 ? '{' : ','}${JSON.stringify(name)}:`)
    if (!Array.isArray(field)) {
      addPart(JSON.stringify(field))
      continue
    }
    addPart('[')
    for (let from = 0; from < field.length; from += itemsPerStep) {
      if (from > 0) yield
      addPart(`${from > 0 ? ',' : ''}${JSON.stringify(field.slice(from, from + itemsPerStep)).slice(1, -1)}`)
    }
    addPart(']')
  }
  addPart('}')
  return parts
}

/**
 * Encodes a backup's tokens in parts of about `partBytes` each, so that a restore can write them to the log
 * in several entries. `decodeTokens` reads one part.
 */
export function* encodeTokens(tokens: readonly BackupToken[], partBytes: number): Generator<Buffer, void> {
  let tokenTexts: string[] = []
  let partSize = 0
  for (const [index, token] of tokens.entries()) {
    const text = JSON.stringify(encodableToken(token))
    tokenTexts.push(text)
    partSize += text.length
    if (partSize < partBytes && index < tokens.length - 1) continue
    yield Buffer.from(`{"tokens":[${tokenTexts.join(',')}]}`)
    tokenTexts = []
    partSize = 0
  }
}

function encodableToken(token: BackupToken): object {
  return token.quota === undefined
    ? token
    : { ...token, principal: { ...token.principal, type: typeWithQuota } }
}

function sizeOfRow({ key, contentType, value }: BackupRow): number {
  return rowHeaderSize + key.length + contentType.length + value.length
}

/** Encodes a row into `bytes`, which must have exactly the row's size. */
function writeRowInto(bytes: Buffer, row: BackupRow): Buffer {
  const { key, contentType, value } = row
  let offset = bytes.writeUInt32BE(row.store, 0)
  offset = bytes.writeUIntBE(row.revision, offset, 6)
  offset = bytes.writeUIntBE(row.createdRevision, offset, 6)
  offset = bytes.writeUIntBE(row.expires ?? 0, offset, 6)
  offset = bytes.writeUInt16BE(key.length, offset)
  offset = bytes.writeUInt8(contentType.length, offset)
  offset = bytes.writeUInt32BE(value.length, offset)
  bytes.set(key, offset)
  bytes.set(value, putLatin1(bytes, offset + key.length, contentType))
  return bytes
}

/** Returns the bytes that identify a row in the backup's digest: the store's number, followed by the key. */
export function locationOfRow({ store, key }: Pick<BackupRow, 'store' | 'key'>): Buffer {
  const location = Buffer.allocUnsafe(4 + key.length)
  location.writeUInt32BE(store, 0)
  location.set(key, 4)
  return location
}

/**
 * The input for a backup's header. The tokens are an iterable that is read during the encoding, so that they
 * are never all in memory as objects.
 */
export type HeaderSource = Omit<BackupHeader, 'tokens'> & {
  readonly tokens: Iterable<BackupToken> | AsyncIterable<BackupToken>
}

/** Yields the opening bytes and the header frame of a backup. Returns a digest that covers the header. */
async function* encodeFirstLineAndHeader(
  { tokens, ...fields }: HeaderSource,
  timeSlice: TimeSlice,
): AsyncGenerator<Uint8Array, BackupDigest> {
  const parts = await timeSlice.runSteps(headerParts({ ...fields, tokens: [] }))
  const closingBrackets = parts.splice(-2)
  let separator = ''
  let pendingJson = ''
  for await (const token of tokens) {
    const json = separator + JSON.stringify(encodableToken(token))
    separator = ','
    pendingJson += json
    if (pendingJson.length < chunkBytes / 16) continue
    parts.push(Buffer.from(pendingJson))
    pendingJson = ''
    if (timeSlice.isOver) await timeSlice.yield()
  }
  const headerBytes = Buffer.concat([...parts.splice(0), Buffer.from(pendingJson), ...closingBrackets])
  await timeSlice.yield()
  const digest = BackupDigest.begin(headerBytes)
  await timeSlice.yield()
  yield backupFirstLineBytes
  yield frameHeader(frameTypes.header, headerBytes)
  for (let offset = 0; offset < headerBytes.length; offset += chunkBytes)
    yield Buffer.from(headerBytes.subarray(offset, offset + chunkBytes))
  return digest
}

/**
 * Encodes a backup, and yields at most one chunk at a time. The rows in `pages` must be sorted by store and
 * key.
 */
export async function* encodeBackup(
  header: HeaderSource,
  pages: AsyncIterable<readonly BackupRow[]>,
  clock: Clock = realClock,
): AsyncGenerator<Uint8Array, void> {
  const digest = yield* encodeFirstLineAndHeader(header, new TimeSlice(clock))
  let chunk = Buffer.alloc(0)
  let chunkSize = 0
  let rowCount = 0
  for await (const rows of pages) {
    for (const row of rows) {
      const rowBytes = sizeOfRow(row)
      if (chunkSize > 0 && chunkSize + rowBytes > chunkBytes) {
        yield encodeFrame(frameTypes.rows, chunk.subarray(0, chunkSize))
        chunkSize = 0
      }
      if (chunkSize + rowBytes > chunk.length)
        chunk = Buffer.concat([chunk], Math.max(rowBytes, Math.min(2 * (chunkSize + rowBytes), chunkBytes)))
      digest.add(locationOfRow(row), writeRowInto(chunk.subarray(chunkSize, chunkSize + rowBytes), row))
      chunkSize += rowBytes
    }
    rowCount += rows.length
  }
  if (chunkSize > 0) yield encodeFrame(frameTypes.rows, chunk.subarray(0, chunkSize))
  const endSummary: BackupEnd = { rows: rowCount, digest: digest.hex }
  yield encodeFrame(frameTypes.end, Buffer.from(JSON.stringify(endSummary)))
}

/** Returns a frame with a copy of `content`, so that the caller may reuse that buffer. */
function encodeFrame(type: number, content: Buffer): Buffer {
  return Buffer.concat([frameHeader(type, content), content])
}

function frameHeader(type: number, content: Buffer): Buffer {
  const header = Buffer.allocUnsafe(frameHeaderSize)
  header.writeUInt32BE(content.length, 0)
  header.writeUInt8(type, 8)
  header.writeUInt32BE(crc32(content, crc32(header.subarray(8))), 4)
  return header
}

// ── reading ────────────────────────────────────────────────────────────────────────────────────────────────────

/**
 * Decodes a backup into its parts, and checks the CRC-32 of each frame. It does not check the backup's
 * digest, so the caller must compare the rows with it.
 */
export function decodeBackup(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<BackupPart, void> {
  return decodeFrames(chunks, crc32)
}

/**
 * Whether a chunk of backup rows contains a row with an empty key. It only skips from row to row, and leaves
 * their validation to `decodeRows`.
 */
export function hasEmptyKey(chunk: Uint8Array): boolean {
  const source = asBuffer(chunk)
  for (let offset = 0; offset + rowHeaderSize <= source.length;) {
    const keyLength = source.readUInt16BE(offset + 22)
    if (keyLength === 0) return true
    offset += rowHeaderSize + keyLength + source.readUInt8(offset + 24) + source.readUInt32BE(offset + 25)
  }
  return false
}

/** Decodes a header and checks each field. Throws `invalid-request` if it is not valid. */
export function decodeHeader(bytes: Uint8Array): BackupHeader {
  return runToCompletion(decodeHeaderInSlices(bytes))
}

export function* decodeHeaderInSlices(bytes: Uint8Array): Generator<void, BackupHeader> {
  const { cluster, clusterId, revision, time, stores, droppedStores, tokens } = yield* parseHeader(bytes)
  if (typeof cluster !== 'string' || typeof clusterId !== 'string' || !isCount(revision) || !isCount(time)) {
    throw corruptBackupError('its header lacks required fields')
  }
  if (!Array.isArray(stores) || !Array.isArray(tokens))
    throw corruptBackupError('its header has no stores or tokens')
  if (!isOptional(droppedStores, Array.isArray)) throw corruptBackupError('its dropped stores are not a list')
  return {
    cluster,
    clusterId,
    revision,
    time: asWallTime(time),
    stores: yield* convertItemsInSteps(stores, readStore),
    ...(droppedStores && { droppedStores: yield* convertItemsInSteps(droppedStores, readDroppedStore) }),
    tokens: yield* convertItemsInSteps(tokens, readToken),
  }
}

/** Decodes a part that `encodeTokens` has made. Throws like `decodeHeader`. */
export function* decodeTokens(bytes: Uint8Array): Generator<void, readonly BackupToken[]> {
  const { tokens } = yield* parseHeader(bytes)
  if (!Array.isArray(tokens)) throw corruptBackupError('its header has no stores or tokens')
  return yield* convertItemsInSteps(tokens, readToken)
}

function* parseHeader(bytes: Uint8Array): Generator<void, JsonFields> {
  try {
    return yield* parseObjectInSlices(bytes)
  } catch (error) {
    throw error instanceof SyntaxError ? corruptBackupError('its header is not JSON') : error
  }
}

/**
 * Converts each item with `read`, and yields regularly. It clears each slot of `items` after its conversion,
 * so that the original and the converted list are not both in memory.
 */
function* convertItemsInSteps<Item>(
  items: unknown[],
  read: (item: unknown) => Item,
): Generator<void, Item[]> {
  const convertedItems: Item[] = []
  for (let index = 0; index < items.length; index++) {
    convertedItems.push(read(items[index]))
    items[index] = undefined
    if (convertedItems.length % itemsPerStep === 0) yield
  }
  return convertedItems
}

type JsonFields = Readonly<Record<string, unknown>>

function readStore(from: unknown): BackupHeader['stores'][number] {
  const { name, ttl, maxValueBytes, keys, bytes, userQuota, ...otherSettings } = fieldsOf(from, 'a store')
  const isValid = isText(name) && isCount(keys) && isCount(bytes) && isOptional(ttl, isCount)
  if (!isValid || !isOptional(maxValueBytes, isCount))
    throw corruptBackupError('a store in its header is invalid')
  return {
    name,
    keys,
    bytes,
    ...(ttl === undefined ? {} : { ttl }),
    ...(maxValueBytes === undefined ? {} : { maxValueBytes }),
    ...pickSettings(otherSettings),
    ...(isUserQuota(userQuota) && { userQuota: pickQuota(userQuota) }),
  }
}

function readDroppedStore(name: unknown): string {
  if (isText(name) && isName(name)) return name
  throw corruptBackupError('a dropped store in its header is invalid')
}

function readToken(from: unknown): BackupToken {
  const { name, hash, principal, expires, mintedBy, replaced, quota } = fieldsOf(from, 'a token')
  if (!isText(name) || !isText(hash) || !/^[A-Za-z0-9_-]{43}$/.test(hash))
    throw corruptBackupError('a token is invalid')
  if (!isOptional(expires, isCount) || !isOptional(mintedBy, isText))
    throw corruptBackupError(`the token ${name} is invalid`)
  return {
    name,
    hash,
    ...readPrincipalAndQuota(fieldsOf(principal, 'a principal'), quota),
    ...(expires === undefined ? {} : { expires: asWallTime(expires) }),
    ...(mintedBy === undefined ? {} : { mintedBy }),
    ...(replaced === true ? { replaced } : {}),
  }
}

function readPrincipalAndQuota(from: JsonFields, quota: unknown): Pick<Token, 'principal' | 'quota'> {
  if (from['type'] !== typeWithQuota) return { principal: readPrincipal(from) }
  if (!isUserQuota(quota)) throw corruptBackupError('a quota is invalid')
  return { principal: readPrincipal({ ...from, type: 'component' }), quota: pickQuota(quota) }
}

function readPrincipal(from: JsonFields): Principal {
  const { type, grants, mint, backup, app, holder } = from
  if (type === 'admin' || type === 'monitor') return { type }
  if (type === 'app' && isText(app)) return { type, app, holder: readHolder(fieldsOf(holder, 'a holder')) }
  if (type !== 'component' || !Array.isArray(grants)) throw corruptBackupError('a principal is invalid')
  const validGrants = grants.map((grant) => {
    const { store, access, prefix } = fieldsOf(grant, 'a grant')
    if (!isText(store) || (access !== 'read' && access !== 'read-write') || !isOptional(prefix, isText)) {
      throw corruptBackupError('a grant is invalid')
    }
    return { store, access, ...(prefix === undefined ? {} : { prefix }) } as const
  })
  return {
    type,
    grants: validGrants,
    ...(mint === true ? { mint } : {}),
    ...(backup === true ? { backup } : {}),
  }
}

function readHolder({ type, id }: JsonFields): TokenHolder {
  if ((type !== 'user' && type !== 'bot') || !isText(id)) throw corruptBackupError('a holder is invalid')
  return { type, id }
}

function fieldsOf(value: unknown, description: string): JsonFields {
  if (typeof value !== 'object' || value === null) throw corruptBackupError(`${description} is not an object`)
  return { ...value }
}

function isText(value: unknown): value is string {
  return typeof value === 'string'
}

function isOptional<T>(value: unknown, is: (value: unknown) => value is T): value is T | undefined {
  return value === undefined || is(value)
}
