// Reads ranges of keys, and the records that are due to expire.

import { TrivetError } from '../../protocol/errors.ts'
import { raceWithAbort } from '../../runtime/abort.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { AppliedState } from '../apply/apply.ts'
import type { KeyValuePair, Rows } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import { mergeWithUnflushedRows, type RangeIterableRows } from '../engine/pages.ts'
import type { DueRecord, ExpiredItems } from '../model/commands.ts'
import { expiryCutoff, type NextExpiryTracker } from '../model/expiry.ts'
import type { ItemOrMetadata, ItemTypeForQuery } from '../model/items.ts'
import type { Namespace } from '../model/namespaces.ts'
import { type KeyPrefix, storeNameOf } from '../model/namespaces.ts'
import type { ConsistentRead, KeyRange, ListPage, ListQuery, PageSize } from '../model/reads.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { decodeExpiry, type ExpiryRow, expiryIndexRange } from '../rows/rows.ts'
import type { Tombstone } from '../rows/tombstone.ts'
import type { PinnedRows } from '../snapshots/checkpoint-pool.ts'
import { readMeta } from '../snapshots/verify.ts'
import type { TokenTable } from '../tables/tokens.ts'
import { readTombstones } from '../tables/tombstones.ts'
import { type KeyReadsOptions, keyPrefixOf } from './key-reads.ts'
import { readPage, rowRange } from './list.ts'

type RangeReadsOptions = KeyReadsOptions & {
  readonly tokens: TokenTable
  readonly nextExpiry: NextExpiryTracker
  readonly appliedState: Pick<AppliedState, 'revision' | 'thresholds' | 'changes'>
  /** Resolves when everything applied so far is in LevelDB. */
  readonly flush: () => Promise<void>
  /** Returns a checkpoint (a read-only copy of LevelDB), which stays available until the caller closes it. */
  readonly acquireCheckpoint: () => Promise<PinnedRows>
}

type ListOptions = { readonly signal?: AbortSignal | undefined }

type PageLimits = { readonly maxSeeks?: number; readonly maxHiddenRows?: number }

/** The revision of a state, and the facts that decide which of its records are visible. */
type RecordVisibility = {
  readonly revision: number
  readonly expiryCutoff: number
  readonly tombstones: readonly Tombstone[]
  readonly subrangesToRead: (range: RecordRange) => readonly RecordRange[]
}

/**
 * While a listing holds Trivet's own read lock (`ReadWriteLock`), it skips at most this many rows that a
 * range delete has hidden, because the lock blocks writes. A listing that must skip more continues in a
 * checkpoint.
 */
const maxDeletedRowsToSkip = 2000

export class RangeReads {
  readonly #options: RangeReadsOptions
  // Limits the concurrent page reads to bound memory. Pointers from older versions lack the metadata, so a
  // listing may have to read whole large rows, for which no memory is reserved.
  readonly #pageReadSlots = new Semaphore(8)

  // Listings that skip very many rows under tombstones run one at a time. Several of them together would hold
  // up the leader's removal of these rows, so such listings would stay slow.
  readonly #hiddenRowScanSlots = new Semaphore(1)

  constructor(options: RangeReadsOptions) {
    this.#options = options
  }

  readonly #guardPageRead: RangeReadsOptions['runGuardedRead'] = (...read) =>
    this.#pageReadSlots.run(() => this.#options.runGuardedRead(...read))

  async list<Query extends ListQuery>(
    query: Query,
    { signal }: ListOptions = {},
  ): Promise<ListPage<ItemTypeForQuery<Query>>> {
    signal?.throwIfAborted()
    const { database, flush, acquireCheckpoint } = this.#options
    const runGuardedRead = this.#guardPageRead
    const keyPrefix = keyPrefixOf(this.#options.stores, query.store)
    if (keyPrefix === undefined) throw noSuchStoreError(query.store)
    const readWithVisibility = async (
      rows: RangeIterableRows,
      { revision, ...visibility }: RecordVisibility,
      limits: PageLimits,
    ) => {
      const { endedEarly, ...page } = await readPage(
        rows,
        keyPrefix,
        { ...query, ...limits, ...visibility },
        signal,
      )
      this.#checkStoreExists(query.store, keyPrefix)
      return {
        endedEarly,
        hasTombstones: visibility.tombstones.length > 0,
        page: { ...page, revision } as ListPage<ItemTypeForQuery<Query>>,
      }
    }
    const readFromRows = async (rows: Rows, limits: PageLimits) =>
      readWithVisibility(rows, await this.#visibilityOf(rows), limits)
    // The state's health is checked again once the lock is acquired. A command may have failed during the
    // wait, and left half of its rows in the overlay.
    const runUnderReadLock = <Read>(run: () => Promise<Read>) =>
      runGuardedRead(() => database.lock.read(() => this.#options.runGuardedRead(run)))
    // The listing must include rows that are not in LevelDB yet. It first tries to merge them in from the
    // overlay. Waiting for the next batch could take long, because that batch may include a large command on
    // another store.
    const pageWithoutFlush = await runUnderReadLock(async () => {
      const { appliedState, tombstones, expiryCutoff } = this.#options
      if (appliedState.changes.isChangingStore(keyPrefix.store)) return undefined
      const rows = mergeWithUnflushedRows(
        this.#options,
        rowRange(keyPrefix, query),
        appliedState.thresholds.listedUnwritten,
      )
      return (
        rows &&
        readWithVisibility(rows, this.#visibility(appliedState.revision, expiryCutoff(), tombstones.all), {
          maxHiddenRows: maxDeletedRowsToSkip,
        })
      )
    })
    if (pageWithoutFlush === undefined || pageWithoutFlush.endedEarly) await raceWithAbort(flush(), signal)
    const { endedEarly, hasTombstones, page } =
      pageWithoutFlush ??
      (await runUnderReadLock(() => readFromRows(database, { maxHiddenRows: maxDeletedRowsToSkip })))
    if (endedEarly !== true) return page
    // This page has to skip many large prefixes or deleted rows, which would block LevelDB writes for too
    // long. So read it from a checkpoint, which needs no lock.
    const readFromCheckpoint = async () => {
      signal?.throwIfAborted()
      let checkpoint: PinnedRows
      try {
        checkpoint = await acquireCheckpoint()
      } catch (error) {
        if (!(error instanceof TrivetError) || error.code !== 'storage-full') throw error
        // The disk has no space for a checkpoint, so the short page is returned. An empty page would not do,
        // because the caller continues after the page's last item. In that case the page is read under the
        // lock again, without the limit on hidden rows.
        return page.items.length > 0 ? page : (await runUnderReadLock(() => readFromRows(database, {}))).page
      }
      return (
        await runGuardedRead(() => readFromRows(checkpoint.rows, { maxSeeks: query.limit })).finally(
          checkpoint.close,
        )
      ).page
    }
    return hasTombstones ? this.#hiddenRowScanSlots.run(readFromCheckpoint) : readFromCheckpoint()
  }

  async #visibilityOf(rows: Rows): Promise<RecordVisibility> {
    const meta = await readMeta(rows)
    const tombstones = await readTombstones(rows, meta, this.#options.tombstones.all)
    return this.#visibility(
      meta.revision,
      expiryCutoff({ version: meta.commandVersion, logTime: meta.time }),
      tombstones,
    )
  }

  #visibility(revision: number, expiryCutoff: number, tombstones: readonly Tombstone[]): RecordVisibility {
    const subrangesToRead = (range: RecordRange) =>
      this.#options.tombstones.subrangesToRead(range, tombstones)
    return { revision, expiryCutoff, tombstones, subrangesToRead }
  }

  /**
   * Opens a read of several ranges at one revision. If all items fit into one page, they are read at once.
   * Otherwise the pages are read from a checkpoint (a read-only copy of LevelDB).
   */
  async openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemTypeForQuery<Size>>> {
    const { database, flush, acquireCheckpoint } = this.#options
    const runGuardedRead = this.#guardPageRead
    const resolvedRanges = ranges.map((range) => {
      const keyPrefix = keyPrefixOf(this.#options.stores, range.store)
      if (keyPrefix === undefined) throw noSuchStoreError(range.store)
      return { keyPrefix, range }
    })
    await flush()
    const checkStoreExists = () => {
      for (const { keyPrefix, range } of resolvedRanges) this.#checkStoreExists(range.store, keyPrefix)
    }
    const singlePage = await runGuardedRead(() =>
      database.lock.read(async () =>
        readSinglePage(database, resolvedRanges, size, await this.#visibilityOf(database)),
      ),
    )
    if (singlePage !== undefined) {
      checkStoreExists()
      return singlePage as ConsistentRead<ItemTypeForQuery<Size>>
    }
    const { rows, close } = await acquireCheckpoint()
    try {
      checkStoreExists()
      const { revision, ...visibility } = await runGuardedRead(() => this.#visibilityOf(rows))
      async function* pages({ signal }: ListOptions = {}): AsyncGenerator<ItemTypeForQuery<Size>[], void> {
        for (const { keyPrefix, range } of resolvedRanges) {
          let after: Uint8Array | undefined
          for (let more = true; more; ) {
            const page = await runGuardedRead(() =>
              readPage(rows, keyPrefix, { ...range, ...size, after, ...visibility }, signal),
            )
            after = page.items.at(-1)?.key
            more = page.more
            if (page.items.length > 0) yield page.items as ItemTypeForQuery<Size>[]
          }
        }
      }
      return { revision, pages, close }
    } catch (error) {
      await close()
      throw error
    }
  }

  async findExpiredItems(now: number, limit: number): Promise<ExpiredItems> {
    const { runGuardedRead, tokens, nextExpiry } = this.#options
    return runGuardedRead(async () => {
      const records = nextExpiry.earliestExpiry > now ? [] : await this.#readExpiredRecords(now, limit)
      const expiredItems: {
        readonly expires: number
        readonly record?: DueRecord
        readonly token?: string
      }[] = [
        ...tokens.expiredSecrets(now, limit).map(({ expires, hash }) => ({ expires, token: hash })),
        ...records.map(({ expires, store, key, revision }) => ({
          expires,
          record: { store, key, revision },
        })),
      ]
      const earliestItems = expiredItems.sort((left, right) => left.expires - right.expires).slice(0, limit)
      return {
        records: earliestItems.flatMap(({ record }) => (record === undefined ? [] : [record])),
        tokens: earliestItems.flatMap(({ token }) => (token === undefined ? [] : [token])),
      }
    })
  }

  /**
   * Returns up to `limit` expired records, earliest first. It includes unwritten rows, so it need not wait
   * for a batch.
   */
  async #readExpiredRecords(now: number, limit: number): Promise<readonly ExpiryRow[]> {
    const { database, overlay, nextExpiry, clock } = this.#options
    const finishScan = nextExpiry.beginScan()
    const unflushedRows = overlay.unflushedRowsWithin(
      rowName(expiryIndexRange.gte),
      rowName(expiryIndexRange.lt),
    )
    // A row that is deleted in the overlay may still be in LevelDB, and then uses up a place in the result.
    // So one extra row is read for each such delete. One more row tells when the next record expires.
    const maxRows = limit + unflushedRows.filter(({ value }) => value === undefined).length + 1
    const storedRows = await database.lock.read(() =>
      database.iterator({ ...expiryIndexRange, limit: maxRows }).all(),
    )
    const earliestExpiries = await new TimeSlice(clock).runSteps(
      mergeEarliestExpiries(storedRows, unflushedRows, limit + 1),
    )
    finishScan(earliestExpiries[0]?.expires ?? Number.POSITIVE_INFINITY)
    return earliestExpiries.filter(({ expires }) => expires <= now).slice(0, limit)
  }

  /**
   * Throws if the store is gone. Call it after a read, because the store may have been dropped meanwhile, and
   * its rows partly removed.
   */
  #checkStoreExists(namespace: Namespace, keyPrefix: KeyPrefix): void {
    if (keyPrefixOf(this.#options.stores, namespace)?.store !== keyPrefix.store)
      throw noSuchStoreError(namespace)
  }
}

/**
 * Merges stored and unwritten rows of the expiry index, and returns the first `limit`. Both lists are sorted
 * by time of expiry. For equal keys the unwritten row wins.
 */
function* mergeEarliestExpiries(
  storedRows: readonly KeyValuePair[],
  unflushedRows: readonly Row[],
  limit: number,
): Generator<void, ExpiryRow[]> {
  const earliestExpiries: ExpiryRow[] = []
  let storedIndex = 0
  let unflushedIndex = 0
  for (let step = 1; earliestExpiries.length < limit; step++) {
    const storedRow = storedRows[storedIndex]
    const unflushedRow = unflushedRows[unflushedIndex]
    const order =
      storedRow && unflushedRow ? Buffer.compare(storedRow[0], unflushedRow.key) : storedRow ? -1 : 1
    const [key, value] = order < 0 && storedRow ? storedRow : [unflushedRow?.key, unflushedRow?.value]
    if (key === undefined) break
    if (order <= 0) storedIndex += 1
    if (order >= 0) unflushedIndex += 1
    if (value !== undefined) earliestExpiries.push(decodeExpiry(key, value))
    if (step % 1024 === 0) yield
  }
  return earliestExpiries
}

/** Returns all items if they fit into one page; undefined otherwise. */
async function readSinglePage(
  rows: Rows,
  resolvedRanges: readonly { readonly keyPrefix: KeyPrefix; readonly range: KeyRange }[],
  size: PageSize,
  { revision, ...visibility }: RecordVisibility,
): Promise<ConsistentRead<ItemOrMetadata> | undefined> {
  const pagesRead: ItemOrMetadata[][] = []
  const remainingLimits = { ...size }
  for (const { keyPrefix, range } of resolvedRanges) {
    const { items, more } = await readPage(
      rows,
      keyPrefix,
      { ...range, ...remainingLimits, ...visibility, maxHiddenRows: maxDeletedRowsToSkip },
      undefined,
    )
    if (more) return undefined
    remainingLimits.limit -= items.length
    for (const { key, value } of items) remainingLimits.maxBytes -= key.length + (value?.length ?? 0)
    if (remainingLimits.limit <= 0 || remainingLimits.maxBytes <= 0) return undefined
    if (items.length > 0) pagesRead.push(items)
  }
  async function* pages(): AsyncGenerator<ItemOrMetadata[], void> {
    yield* pagesRead
  }
  return { revision, pages, close: () => Promise.resolve() }
}

function noSuchStoreError(namespace: Namespace): TrivetError {
  return new TrivetError('no-such-store', `There is no store ${storeNameOf(namespace)}.`)
}
