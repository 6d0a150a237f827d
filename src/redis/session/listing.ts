// KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB outside of transactions. They work in pages, so the store may
// have any size.

import { maxResponseBytes } from '../../budget/budget.ts'
import { listedItemOverheadBytes } from '../../budget/reserved-page.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Permit } from '../../service/permit.ts'
import { type Scan, scanPageLimits } from '../../service/reads.ts'
import { fromLatin1, toLatin1 } from '../../service/scripts/key-view.ts'
import { formatLimits } from '../../store/model/limits.ts'
import { memoryTimeoutMs } from '../client-memory.ts'
import {
  boundaryPrefixBetween,
  boundaryPrefixLengthOf,
  cursorForBoundaryPrefix,
  findBoundaryPrefix,
  maxExtraPageKeys,
  unknownCursorError,
} from '../commands/cursor.ts'
import { checkFlushOptions, matchingKeys, parseScan, randomKey } from '../commands/database.ts'
import { literalPrefix } from '../commands/glob.ts'
import type { Args } from '../resp/command-reader.ts'
import { errorReply, RedisError } from '../resp/errors.ts'
import { okReply, type RedisReply } from '../resp/reply.ts'
import type { Client } from './client.ts'

const pageSize = { limit: 1000 + maxExtraPageKeys, maxBytes: 4 * 1024 * 1024 } as const
/** The most memory for the keys in one reply, in bytes. */
const maxReplyKeyBytes = maxResponseBytes / 2
/**
 * `FLUSHDB` empties a large store with several range deletes. This is the most bytes of keys in one of them,
 * because a node keeps the keys of a deleted range in memory.
 */
const maxKeyBytesPerFlushStep = 16 * 1024 * 1024

type ListingOptions = {
  readonly prefix?: Buffer
  /** The first key to list, inclusive. */
  readonly start?: Buffer | undefined
  /**
   * If set, the caller needs only one key for each distinct key prefix of this length. Each new page then
   * begins after all keys that share the prefix of the previous page's last key.
   */
  readonly distinctPrefixLength?: number
  /** Returns how many bytes of earlier pages the caller still retains. */
  readonly retainedBytesOfEarlierPages?: () => number
}

/**
 * Yields the keys that the token may read, sorted and in pages. A token with grants for several prefixes gets
 * one prefix after another. `hasMorePages` says whether the current prefix has another page.
 */
async function* keyPages(
  client: Client,
  listing: ListingOptions,
): AsyncGenerator<{ readonly keys: Buffer[]; readonly hasMorePages: boolean }> {
  const { auth, reads, limits } = client.server.service
  const permit = await client.authorize('read')
  const costOf = (bytes: number): number => (listing.retainedBytesOfEarlierPages?.() ?? 0) + bytes
  const options = { reservation: client.memory.reservations.output, values: false, costOf }
  // Truncate the pattern's prefix, because a pattern may be longer than the longest valid key.
  for (const prefix of reads.readablePrefixes(permit, listing.prefix?.subarray(0, limits.keyBytes))) {
    let lastKey: Buffer | undefined
    let hasMorePages = true
    while (hasMorePages) {
      const pagePermit = await auth.authorize({
        ...permit,
        ...client.waitOptions(memoryTimeoutMs),
        mode: 'stale',
      })
      const page = await reads.list(
        pagePermit,
        { ...pageSize, prefix, start: listing.start, after: lastKey },
        options,
      )
      // Copy the keys, because a view of one key would retain its whole page.
      const keys = page.items.map(({ key }) => Buffer.from(key))
      hasMorePages = page.more
      lastKey = keys.at(-1)
      // Start the next page after all keys with this prefix. The prefix plus the byte 0xff sorts after all of
      // them, because keys are UTF-8 and never contain 0xff.
      if (lastKey !== undefined && lastKey.length > (listing.distinctPrefixLength ?? lastKey.length))
        lastKey = Buffer.concat([lastKey.subarray(0, listing.distinctPrefixLength), Buffer.of(0xff)])
      yield { keys, hasMorePages }
    }
  }
}

/**
 * Yields the keys that the token may read, sorted, in pages and all from one revision. The keys are views that
 * retain their page.
 */
async function* keyPagesAtOneRevision(
  client: Client,
  listing: Pick<ListingOptions, 'prefix' | 'retainedBytesOfEarlierPages'>,
): AsyncGenerator<Buffer[]> {
  const { auth, reads, limits } = client.server.service
  const { output, listingSlot } = client.memory.reservations
  const permit = await client.authorize('read')
  const prefixes = reads.readablePrefixes(permit, listing.prefix?.subarray(0, limits.keyBytes))
  const waitOptions = () => client.waitOptions(memoryTimeoutMs)
  const authorizeAgain = () => auth.authorize({ ...permit, ...waitOptions(), mode: 'stale' })
  const shortListing = await listIfShort(client, await authorizeAgain(), prefixes)
  if (shortListing !== undefined) {
    yield shortListing
    return
  }
  const pageBytes = scanPageLimits.maxBytes + limits.keyBytes + scanPageLimits.limit * listedItemOverheadBytes
  const reservePage = () =>
    output.resize((listing.retainedBytesOfEarlierPages?.() ?? 0) + pageBytes, waitOptions())
  // Wait for the slot without memory, because the listings that have the slots may be waiting for memory.
  output.forceResize(0)
  await listingSlot.resize(1, waitOptions())
  let keyScan: Scan | undefined
  try {
    await reservePage()
    const ranges = prefixes.map((prefix) => ({ prefix }))
    keyScan = await output.keepReservedDuring(reads.scan(await authorizeAgain(), ranges, { values: false }))
    for (;;) {
      const items = await output.keepReservedDuring(keyScan.next())
      if (items === undefined) return
      yield items.map(({ key }) => asBuffer(key))
      await reservePage()
    }
  } finally {
    listingSlot.forceResize(0)
    await keyScan?.close()
  }
}

/** Returns the keys of `prefixes` if one page has them all. Most listings do, and then need no slot and little memory. */
async function listIfShort(
  client: Client,
  permit: Permit,
  prefixes: readonly Buffer[],
): Promise<Buffer[] | undefined> {
  const [prefix] = prefixes
  if (prefix === undefined) return []
  if (prefixes.length > 1) return undefined
  const options = {
    reservation: client.memory.reservations.output,
    values: false,
    costOf: (bytes: number) => bytes,
  }
  const { items, more } = await client.server.service.reads.list(permit, { ...pageSize, prefix }, options)
  return more ? undefined : items.map(({ key }) => asBuffer(key))
}

function memoryBytesOf(keys: readonly Buffer[]): number {
  return keys.reduce((sum, { length }) => sum + listedItemOverheadBytes + length, 0)
}

/**
 * Examines about `keysToExamine` keys, and returns those that match the pattern. If keys remain, `nextBoundary` is
 * the key prefix at which the next page begins.
 */
async function findKeys(
  client: Client,
  {
    pattern,
    start,
    keysToExamine,
  }: { readonly pattern: Buffer; readonly start?: Buffer | undefined; readonly keysToExamine: number },
): Promise<{ readonly foundKeys: readonly Buffer[]; readonly nextBoundary?: Buffer }> {
  const foundKeys: Buffer[] = []
  let foundBytes = 0
  let examinedCount = 0
  for await (const { keys, hasMorePages } of keyPages(client, {
    prefix: literalPrefix(pattern),
    start,
    retainedBytesOfEarlierPages: () => foundBytes,
  })) {
    // Copy the matching keys into new buffers. Otherwise a few matches would keep the shared buffer of all
    // examined keys in memory.
    const matches = matchingKeys(keys, pattern).map((key) => Buffer.from(key))
    foundKeys.push(...matches)
    foundBytes += memoryBytesOf(matches)
    examinedCount += keys.length
    const lastPageKey = keys.at(-1 - maxExtraPageKeys) ?? keys[0]
    const lookaheadKey = keys.at(-1)
    const isPageFull =
      foundBytes > maxReplyKeyBytes || (hasMorePages && examinedCount >= keysToExamine + maxExtraPageKeys)
    if (
      !isPageFull ||
      lastPageKey === undefined ||
      lookaheadKey === undefined ||
      lastPageKey === lookaheadKey
    )
      continue
    const nextBoundary = boundaryPrefixBetween(lastPageKey, lookaheadKey)
    return { foundKeys: foundKeys.filter((key) => key.compare(nextBoundary) < 0), nextBoundary }
  }
  return { foundKeys }
}

export async function scan(client: Client, args: Args): Promise<RedisReply> {
  const { cursor, pattern, keysToExamine, includesStringType } = parseScan(args)
  const { tokenHash, store, isSpin } = client.requireDatabase()
  // The Spin framework gets all keys in one page. If a later page failed, Spin would mistake the error for
  // the end of the listing, and silently miss keys.
  if (isSpin && cursor === 0 && includesStringType) return ['0', await listKeys(client, pattern)]
  const { threadState } = client.server
  const prefix = literalPrefix(pattern)
  const cursorNameOf = (number: number) => `${tokenHash} ${store} ${number}`
  /**
   * The cache key under which this node remembers where its latest page ended, for this token, store and
   * prefix. If a cursor is not in the cache, the search for its position starts there.
   */
  const latestCursorName = `${tokenHash} ${store} latest ${toLatin1(prefix)}`
  let start: Buffer | undefined
  if (cursor !== 0) {
    const cachedBoundary = await threadState.findOnAnyThread('cursor', cursorNameOf(cursor))
    start =
      cachedBoundary === undefined
        ? await findCursorBoundary(client, {
            cursor,
            prefix,
            nearBoundary: await threadState.findOnAnyThread('cursor', latestCursorName),
          })
        : fromLatin1(cachedBoundary)
  }
  const { foundKeys, nextBoundary } = await findKeys(client, { pattern, start, keysToExamine })
  if (!includesStringType) return ['0', []]
  if (nextBoundary === undefined) return ['0', foundKeys]
  const nextCursor = cursorForBoundaryPrefix(nextBoundary)
  for (const name of [cursorNameOf(nextCursor), latestCursorName])
    threadState.rememberCursor(name, toLatin1(nextBoundary))
  return [String(nextCursor), foundKeys]
}

/**
 * Searches the keys for the position (a key prefix) at which a cursor continues. This is needed if the node
 * has not cached the cursor, for example because another node issued it. The search starts at `nearBoundary`,
 * where this node's latest page ended. A scan that alternates between nodes is usually only a few pages
 * further.
 */
async function findCursorBoundary(
  client: Client,
  {
    cursor,
    prefix,
    nearBoundary,
  }: { readonly cursor: number; readonly prefix: Buffer; readonly nearBoundary: string | undefined },
): Promise<Buffer> {
  const { deadline } = client.waitOptions()
  for (const start of nearBoundary === undefined ? [undefined] : [fromLatin1(nearBoundary), undefined]) {
    for await (const { keys } of keyPages(client, {
      prefix,
      start,
      distinctPrefixLength: boundaryPrefixLengthOf(cursor),
    })) {
      const boundary = findBoundaryPrefix(cursor, keys)
      if (boundary !== undefined) return boundary
      if (performance.now() > deadline) throw unknownCursorError()
    }
  }
  throw unknownCursorError()
}

/** Answers `KEYS`. As in Redis, it sees every other command either completely or not at all. */
export async function listKeys(client: Client, pattern: Buffer): Promise<RedisReply> {
  const foundKeys: Buffer[] = []
  let foundBytes = 0
  const listing = { prefix: literalPrefix(pattern), retainedBytesOfEarlierPages: () => foundBytes }
  for await (const keys of keyPagesAtOneRevision(client, listing)) {
    const matches = matchingKeys(keys, pattern).map((key) => Buffer.from(key))
    foundKeys.push(...matches)
    foundBytes += memoryBytesOf(matches)
    if (foundBytes > maxReplyKeyBytes) throw listingTooLargeError(client)
  }
  return foundKeys
}

function listingTooLargeError(client: Client): RedisError {
  return new RedisError(
    client.requireLogin().isSpin
      ? `UNSUPPORTED A listing for Spin must take at most ${maxReplyKeyBytes} bytes of memory: without +spin in the URL, SCAN lists in pages`
      : `UNSUPPORTED The reply of KEYS must take at most ${maxReplyKeyBytes} bytes of memory: use SCAN`,
  )
}

export async function pickRandomKey(client: Client): Promise<RedisReply> {
  return randomKey((await findKeys(client, { pattern: Buffer.from('*'), keysToExamine: 1 })).foundKeys)
}

/** Answers `DBSIZE`. A token with grants for only part of the store gets the number of keys in that part. */
export async function countKeys(client: Client): Promise<number> {
  const { keys: totalKeys } = await client.server.service.admin.getStore(await client.authorize('read'))
  if (totalKeys !== undefined) return totalKeys
  let keyCount = 0
  for await (const keys of keyPagesAtOneRevision(client, {})) keyCount += keys.length
  return keyCount
}

/**
 * Executes `FLUSHDB` or `FLUSHALL`. It is atomic if the store fits into one range delete. Otherwise it
 * deletes one range after another.
 */
export async function flushDatabase(client: Client, args: Args): Promise<RedisReply> {
  checkFlushOptions(args)
  const deleteRange = async (start?: Buffer, endKey?: Buffer) =>
    client.server.service.writes.deleteRange(await client.authorize('read'), { start, end: endKey })
  try {
    const wholeStoreDelete = await deleteRange()
    wholeStoreDelete.unwrap()
    return okReply
  } catch (error) {
    if (!(error instanceof TrivetError) || error.code !== 'range-too-large') throw error
  }
  let start: Buffer | undefined
  try {
    do {
      const endKey = await endKeyOfFlushStep(client, start)
      const reply = await deleteRange(start, endKey)
      reply.unwrap()
      start = endKey
    } while (start !== undefined)
  } catch (error) {
    // If an earlier step has already deleted keys, reply with the plain code `ERR` and say so. Most other
    // error codes tell the client that nothing has changed.
    if (start === undefined) throw error
    throw new RedisError(
      `ERR FLUSHDB deleted only a part of the keys, and must be sent again: ${errorReply(error).message}`,
    )
  }
  return okReply
}

/**
 * Returns the key at which the next step of `FLUSHDB` ends, or undefined if the rest of the store fits into
 * one step.
 */
async function endKeyOfFlushStep(client: Client, start: Buffer | undefined): Promise<Buffer | undefined> {
  const { atomicKeys = formatLimits.rangeKeys } = client.server.service.limits
  // Put only half as many keys into a step as one range delete allows. The step then still fits if clients
  // add keys to its range meanwhile.
  let keysLeft = Math.floor(atomicKeys / 2)
  let keyBytes = 0
  for await (const { keys } of keyPages(client, { start })) {
    if (keys.length > keysLeft) return keys[keysLeft]
    keysLeft -= keys.length
    keyBytes += memoryBytesOf(keys)
    if (keyBytes >= maxKeyBytesPerFlushStep) return keys.at(-1)
  }
  return undefined
}
