// Reads ranges of keys.

import { TrivetError } from '../../protocol/errors.ts'
import { raceWithAbort } from '../../runtime/abort.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { AppliedState } from '../apply/apply.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { Row } from '../engine/overlay.ts'
import { copyOverlayRowsInRanges } from '../engine/pages.ts'
import { expiryCutoff } from '../model/expiry.ts'
import type { ItemTypeForQuery } from '../model/items.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import {
  type ConsistentRead,
  type KeyRange,
  type ListPage,
  type ListQuery,
  type PageSize,
  shortRead,
} from '../model/reads.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { readMeta } from '../snapshots/verify.ts'
import { readTombstones } from '../tables/tombstones.ts'
import { type KeyReadsOptions, keyPrefixOf, noSuchStoreError, requireKeyPrefix } from './key-reads.ts'
import { type Page, rowRange } from './list.ts'
import { PinnedMemory } from './pinned-memory.ts'
import { RangeView, type RecordVisibility } from './range-view.ts'

type RangeReadsOptions = KeyReadsOptions & {
  /** Throws if the state has failed or is closing. */
  readonly checkUsable: () => void
  readonly maxPinnedBytes: number
  readonly appliedState: Pick<AppliedState, 'revision' | 'thresholds' | 'changes'>
  /** Resolves when everything applied so far is in LevelDB. */
  readonly flush: () => Promise<void>
}

type ListOptions = { readonly signal?: AbortSignal | undefined }

type ResolvedRange = {
  readonly keyPrefix: KeyPrefix
  readonly query: ListQuery
  readonly bounds: RecordRange
}

/** A view, and its first page unless that page needs further steps. */
type StartedRead = { readonly view: RangeView; readonly page: Page | undefined }

/** A read that holds less space than this goes on even on a full disk, because it may be part of the cleanup. */
const maxHeldDiskBytes = 16 * 1024 * 1024

export class RangeReads {
  readonly #options: RangeReadsOptions
  // Limits the concurrent page reads to bound memory. Pointers from older versions lack the metadata, so a
  // listing may have to read whole large rows, for which no memory is reserved.
  readonly #pageReadSlots = new Semaphore(8)

  // Pages that skip very many expired or hidden rows take turns here. Together they would occupy all slots, and
  // hold up the removal of these rows.
  readonly #skippingSlot = new Semaphore(1)

  /** The views that are still open after their first step. */
  readonly #longReads = new PinnedMemory<RangeView>()

  constructor(options: RangeReadsOptions) {
    this.#options = options
  }

  get longReadCount(): number {
    return this.#longReads.readerCount
  }

  async list<Query extends ListQuery>(
    query: Query,
    { signal }: ListOptions = {},
  ): Promise<ListPage<ItemTypeForQuery<Query>>> {
    signal?.throwIfAborted()
    const { view, page } = await this.#start([query], signal)
    try {
      if (page === undefined) await this.#keepOpen(view)
      const { items, more } = page ?? (await this.#finishPage(view, signal))
      return { items: items as ItemTypeForQuery<Query>[], more, revision: view.revision }
    } finally {
      await this.#close(view)
    }
  }

  /** Opens a read of several ranges at one revision, and reads its first page. */
  async openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemTypeForQuery<Size>>> {
    const { view, page } = await this.#start(
      ranges.map((range) => ({ ...range, ...size })),
      undefined,
    )
    if (page?.more === false) {
      await view.close()
      return shortRead(page.items as ItemTypeForQuery<Size>[], view.revision)
    }
    await this.#keepOpen(view)
    return {
      revision: view.revision,
      pages: ({ signal } = {}) =>
        this.#pages(view, page, signal) as AsyncGenerator<ItemTypeForQuery<Size>[], void>,
      close: () => this.#close(view),
    }
  }

  async *#pages(
    view: RangeView,
    firstPage: Page | undefined,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Page['items'], void> {
    this.#options.checkUsable()
    for (let page = firstPage; ; page = await this.#readStep(this.#pageReadSlots, view, signal)) {
      const { items, more } = page ?? (await this.#finishPage(view, signal))
      if (!more) await this.#close(view)
      if (items.length > 0) yield items
      if (!more) return
    }
  }

  async #finishPage(view: RangeView, signal: AbortSignal | undefined): Promise<Page> {
    for (;;) {
      const page = await this.#readStep(this.#skippingSlot, view, signal)
      if (page !== undefined) return page
    }
  }

  #readStep(slots: Semaphore, view: RangeView, signal: AbortSignal | undefined): Promise<Page | undefined> {
    signal?.throwIfAborted()
    this.#longReads.recordProgress(view)
    return slots.run(() => this.#options.runGuardedRead(() => view.readStep(signal)))
  }

  /** Counts a view as a long read. Ends the idlest long reads while they pin too much memory together. */
  async #keepOpen(view: RangeView): Promise<void> {
    const longReads = this.#longReads
    longReads.add(view, view.pinnedSizes())
    while (longReads.bytes > this.#options.maxPinnedBytes && longReads.readerCount > 1)
      await this.#close(longReads.idlestReader ?? view, tooSlowError)
  }

  /** Ends the long reads that keep much deleted data on the disk. Call this while the disk is low on space. */
  async endReadsThatHoldSpace(): Promise<void> {
    for (const view of this.#longReads.readers)
      if (view.heldDiskBytes > maxHeldDiskBytes) await this.#close(view, holdsSpaceError)
  }

  #close(view: RangeView, errorForReader?: () => Error): Promise<void> {
    this.#longReads.remove(view)
    return view.close(errorForReader)
  }

  /** Opens a view that includes everything applied so far, and reads its first step. */
  async #start(queries: readonly ListQuery[], signal: AbortSignal | undefined): Promise<StartedRead> {
    const { database, stores, flush, runGuardedRead } = this.#options
    const ranges = queries.map((query) => {
      const keyPrefix = requireKeyPrefix(stores, query.store)
      return { keyPrefix, query, bounds: rowRange(keyPrefix, query) }
    })
    for (let isFlushed = false; ; isFlushed = true) {
      const openView = async () =>
        isFlushed ? this.#viewStoredState(ranges) : this.#viewAppliedState(ranges)
      const startedRead = await this.#pageReadSlots.run(async () => {
        // The state's health is checked once the lock is acquired. A command may have failed during the wait,
        // and left half of its rows in the overlay.
        const view = await database.lock.read(() => runGuardedRead(openView))
        try {
          return view && { view, page: await runGuardedRead(() => view.readStep(signal)) }
        } catch (error) {
          await view?.close()
          throw error
        }
      })
      if (startedRead !== undefined) return startedRead
      await raceWithAbort(flush(), signal)
    }
  }

  /**
   * Opens a view of LevelDB and the overlay. Returns undefined if a bulk change of the ranges is on its way to
   * LevelDB: its rows are incomplete, too many to sort in one turn, or not in memory.
   */
  #viewAppliedState(ranges: readonly ResolvedRange[]): RangeView | undefined {
    const { appliedState, overlay, tombstones, expiryCutoff } = this.#options
    const { changes, thresholds, revision } = appliedState
    if (ranges.some(({ keyPrefix }) => changes.isChangingStore(keyPrefix.store))) return undefined
    // Each view has its own list of the unwritten rows. The limit shrinks with the number of long reads, so
    // that a crowd of new mirrors shares one batch instead.
    let rowsLeft = thresholds.listedUnwritten / Math.max(1, this.#longReads.readerCount / 8)
    const copy = copyOverlayRowsInRanges(
      overlay,
      ranges.map(({ bounds }) => bounds),
      () => --rowsLeft >= 0,
    )
    const rows = ranges.map(({ bounds }) => copy.unflushedRowsWithin(rowName(bounds.gte), rowName(bounds.lt)))
    if (rowsLeft < 0 || rows.some((list) => list.some((row) => row instanceof DeferredRow))) return undefined
    return this.#view(ranges, rows, { revision, expiryCutoff: expiryCutoff(), tombstones: tombstones.all })
  }

  /** Opens a view of the state as of the last batch. */
  async #viewStoredState(ranges: readonly ResolvedRange[]): Promise<RangeView> {
    const { database, tombstones } = this.#options
    const meta = await readMeta(database)
    return this.#view(ranges, [], {
      revision: meta.revision,
      expiryCutoff: expiryCutoff({ version: meta.commandVersion, logTime: meta.time }),
      tombstones: await readTombstones(database, meta, tombstones.all),
    })
  }

  #view(
    ranges: readonly ResolvedRange[],
    unflushedRowsByRange: readonly (readonly Row[])[],
    visibility: RecordVisibility,
  ): RangeView {
    const { database, stores, tombstones } = this.#options
    const viewedRanges = ranges.map(({ keyPrefix, query, bounds }, at) => {
      // The store may have been dropped while the read waited, and its rows partly removed.
      if (keyPrefixOf(stores, query.store)?.store !== keyPrefix.store) throw noSuchStoreError(query.store)
      const parts = tombstones.subrangesToRead(bounds, visibility.tombstones)
      return { keyPrefix, query, parts, unflushedRows: unflushedRowsByRange[at] ?? [] }
    })
    return new RangeView(database, viewedRanges, visibility)
  }
}

function tooSlowError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has ended the listing, because slow listings held too much memory: read it faster, or in pages',
  )
}

function holdsSpaceError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has ended the listing, because it kept deleted data on a nearly full disk: repeat it, or read it in pages',
  )
}
