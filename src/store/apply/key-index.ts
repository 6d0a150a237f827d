// An ordered index in memory of the records in recently scanned ranges. With it, a range delete, a range condition
// and their admission need no iterator, and a new key in such a range needs no read (`safety.md`, rule 22).
//
// The index is only a cache of the rows, and knows nothing of tombstones or expiry. It stays equal to the rows
// for two reasons. A page of LevelDB is merged with the overlay and enters the index before any batch can be
// written. From then on, the index sees every put into the overlay.

import { asBuffer } from '../../runtime/bytes.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay } from '../engine/overlay.ts'
import { readPage, type StoredRows } from '../engine/pages.ts'
import type { StateGuard } from '../engine/state-guard.ts'
import { RecordView, rowName } from '../rows/record.ts'
import {
  isRecord,
  keySizeOfRecord,
  recordRangeWithPrefix,
  storeNumberOfRecord,
  tables,
} from '../rows/row-keys.ts'
import { keyRangeOf, nameRangeOf, type RowNameRange, rangeOfRow } from '../rows/tombstone.ts'
import { IndexedRecord, KeyLeaves } from './key-leaves.ts'
import type { ReadContext } from './steps.ts'
import { checkedMetadataOf } from './stored-values.ts'

type KeyIndexOptions = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'observePuts' | 'unflushedRowsWithin' | 'unflushedValueOf'>
  readonly readContext: Pick<ReadContext, 'limits' | 'thresholds' | 'tombstones'>
  readonly guard: StateGuard
  readonly clock: Clock
  readonly waitForLargeCommand: () => Promise<void> | undefined
}

/** The state of one caller, which may visit many ranges. */
export type IndexScan = {
  readonly timeSlice: TimeSlice
  /** How many more of the ranges may be loaded from LevelDB. */
  loadableRanges: number
  readonly beforeLoad?: () => Promise<void> | undefined
}

/** `unindexed` is the rest of the range, which the caller must read from the rows. */
type VisitResult = 'complete' | 'stopped' | { readonly unindexed: RowNameRange }

/**
 * A command loads at most this many of its ranges, because each load makes a pass over all unflushed rows. Its
 * other ranges share one such pass.
 */
export const maxLoadedRangesPerCommand = 8

/**
 * The sizes of the pages that a scan loads, in full leaves. The first load of a range may go beyond the range.
 * It is tiny, because a lone delete must not pay for its neighbours. If the range begins in a leaf, the deletes
 * probably advance through adjacent ranges, so the page is larger. Further pages end with the range.
 */
const leavesPerPage = { first: 1 / 16, adjacent: 1 / 2, further: 4 } as const

type PageType = keyof typeof leavesPerPage

/** A leaf is dropped if no scan has used it for this many milliseconds. */
const maxIdleMs = 60_000

/** A larger row goes to a value file, so LevelDB will have at most this many of its bytes. */
const maxStoredBytes = 2048

export class KeyIndex {
  readonly #options: KeyIndexOptions
  readonly #leaves: KeyLeaves
  /** The running loads by their first name. Apply often wants the page that a prefetch is loading. */
  readonly #loads = new Map<string, Promise<void>>()
  /** Set while the index observes the overlay, which an empty index need not do. */
  #unobserve: (() => void) | undefined

  constructor(options: KeyIndexOptions) {
    this.#options = options
    this.#leaves = new KeyLeaves(options.readContext.thresholds)
  }

  /** The estimated memory of the index, in bytes. */
  get bytes(): number {
    return this.#leaves.bytes
  }

  /**
   * True if neither the overlay nor LevelDB has a row for this record, not even a hidden or expired one. False
   * if there is a row, or if the index does not know. It ignores `Overlay.showPendingChanges`.
   */
  hasNoRow(name: string): boolean {
    return this.#leaves.lacks(name)
  }

  /**
   * Visits the records of a range in order, until `visitRecord` returns false. It loads the pages that the
   * index lacks. If commands are applied meanwhile, a record may appear in any version.
   */
  async visit(
    { from, to }: RowNameRange,
    scan: IndexScan,
    visitRecord: (record: IndexedRecord) => boolean,
  ): Promise<VisitResult> {
    const { clock, readContext } = this.#options
    const { timeSlice } = scan
    let hasLoaded = false
    for (let start = from; start < to;) {
      const rest = { from: start, to }
      const isGap = !this.#leaves.covers(start)
      if (isGap && readContext.thresholds.keyIndexBytes > 0 && (hasLoaded || scan.loadableRanges-- > 0)) {
        await scan.beforeLoad?.()
        await this.#loadOnce(rest, hasLoaded ? 'further' : start === from ? 'first' : 'adjacent')
        hasLoaded = true
      }
      const part = this.#leaves.read(rest, clock.monotonic())
      if (part === undefined) return { unindexed: rest }
      for (const record of part.records) {
        if (!visitRecord(record)) return 'stopped'
        if (timeSlice.isOverAfter(record.name.length + record.storedBytes)) await timeSlice.yield()
      }
      if (timeSlice.isOverAfter(0)) await timeSlice.yield()
      start = part.end
    }
    return 'complete'
  }

  /**
   * Loads these ranges before their delete enters the log, because all later commands would wait for a load by
   * apply. It stops at the number of records that one command may delete. Never rejects.
   */
  async prefetch(ranges: readonly RowNameRange[]): Promise<void> {
    const { readContext, guard, clock, waitForLargeCommand: beforeLoad } = this.#options
    const scan = { timeSlice: new TimeSlice(clock), loadableRanges: Number.POSITIVE_INFINITY, beforeLoad }
    let { rangeKeys: keys, rangeKeyBytes: keyBytes } = readContext.limits
    const isWithinLimit = ({ name }: IndexedRecord): boolean => {
      keyBytes -= keySizeOfRecord(name)
      return --keys >= 0 && keyBytes >= 0
    }
    try {
      for (const part of ranges.flatMap((range) => readContext.tombstones.subrangesToRead(keyRangeOf(range))))
        if (
          (await guard.readIfUsable(() => this.visit(nameRangeOf(part), scan, isWithinLimit))) !== 'complete'
        )
          return
    } catch {
      // If the cause was corruption, the guard has stopped the state machine. After any other error, apply
      // reads the range itself.
    }
  }

  /** Drops the leaves that are no longer in use. Call it about every second. */
  dropIdleLeaves(): void {
    this.#leaves.dropUnusedSince(this.#options.clock.monotonic() - maxIdleMs)
    if (this.#leaves.bytes > 0) return
    this.#unobserve?.()
    this.#unobserve = undefined
  }

  readonly #recordPut = (name: string, row: Uint8Array | DeferredRow | undefined): void => {
    if (name.charCodeAt(0) !== tables.records || !this.#leaves.covers(name)) return
    if (row === undefined) this.#leaves.delete(name)
    // The metadata of a deferred row would need a read of its value.
    else if (row instanceof DeferredRow) this.#leaves.dropLeafOf(name)
    else this.#leaves.set(unflushedRecordOf(name, row))
  }

  #loadOnce(range: RowNameRange, pageType: PageType): Promise<void> {
    return this.#loads.getOrInsertComputed(range.from, () =>
      this.#options.database.lock
        .read(() => this.#loadPage(range, pageType))
        .finally(() => this.#loads.delete(range.from)),
    )
  }

  /** Loads the start of a range, if it can. The caller holds the read lock. */
  async #loadPage({ from, to }: RowNameRange, pageType: PageType): Promise<void> {
    const { database, overlay, readContext, clock } = this.#options
    const { keyIndexLeafKeys, keyIndexUnflushedRows } = readContext.thresholds
    const storeEnd = endOfStore(from)
    // The page does not stop at the next leaf, because a range with many small gaps would need a load for each.
    const limit = pageType === 'further' && to < storeEnd ? to : storeEnd
    if (limit <= from || this.#leaves.covers(from)) return
    const { page, isLast } = await readPage(database.stored ?? database, {
      ...keyRangeOf({ from, to: limit }),
      limit: Math.ceil(leavesPerPage[pageType] * keyIndexLeafKeys),
    })
    // Nothing below may wait, because a put in between would be lost.
    const [lastKey] = page.at(-1) ?? []
    let end = isLast || lastKey === undefined ? limit : rangeOfRow(rowName(asBuffer(lastKey))).to
    let unflushedNames = this.#unflushedNamesWithin(from, end)
    if (unflushedNames.length > keyIndexLeafKeys && to < end) {
      end = to
      unflushedNames = unflushedNames.filter((name) => name < to)
    }
    if (unflushedNames.length > keyIndexUnflushedRows) return
    const { records, firstUnknownName } = this.#mergeRecords(page, new Set(unflushedNames))
    if (firstUnknownName !== undefined && firstUnknownName < end) end = firstUnknownName
    this.#leaves.fill({ from, to: end }, records, clock.monotonic())
    this.#unobserve ??= overlay.observePuts(this.#recordPut)
  }

  #unflushedNamesWithin(from: string, to: string): string[] {
    const names: string[] = []
    // The filter rejects all rows, so that the overlay builds and sorts no list of its own.
    this.#options.overlay.unflushedRowsWithin(from, to, (name) => {
      names.push(name)
      return false
    })
    return names
  }

  /**
   * Returns the current records of a page, sorted. They are complete only before `firstUnknownName`, which is
   * the first row whose metadata needs a read of its value: a deferred row, or a pointer of an older version.
   */
  #mergeRecords(
    page: StoredRows,
    unflushedNames: ReadonlySet<string>,
  ): { records: IndexedRecord[]; firstUnknownName: string | undefined } {
    const records: IndexedRecord[] = []
    const unknownNames: string[] = []
    for (const [storedKey, row] of page) {
      const key = asBuffer(storedKey)
      const name = rowName(key)
      if (unflushedNames.has(name)) continue
      const metadata = checkedMetadataOf(key, row)
      if (metadata === undefined) unknownNames.push(name)
      else records.push(new IndexedRecord(name, metadata, row.length))
    }
    for (const name of unflushedNames) {
      const row = this.#options.overlay.unflushedValueOf(name)
      if (row instanceof DeferredRow) unknownNames.push(name)
      else if (row !== undefined) records.push(unflushedRecordOf(name, row))
    }
    if (unflushedNames.size > 0) records.sort((left, right) => (left.name < right.name ? -1 : 1))
    return { records, firstUnknownName: unknownNames.sort()[0] }
  }
}

function unflushedRecordOf(name: string, row: Uint8Array): IndexedRecord {
  return new IndexedRecord(name, new RecordView(row), Math.min(row.length, maxStoredBytes))
}

/** Returns the name after the last record of a row's store, or the empty name if the row is no record. */
function endOfStore(name: string): string {
  const key = Buffer.from(name, 'latin1')
  if (!isRecord(key) || keySizeOfRecord(key) < 0) return ''
  return rowName(recordRangeWithPrefix(storeNumberOfRecord(key), new Uint8Array()).lt)
}
