// Reads a range of rows page by page, so that other work can run between pages. Some functions read only
// LevelDB, and others merge in the overlay's unwritten rows.

import { countWhile } from '../../runtime/binary-search.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { readAhead } from '../leveldb/read-ahead.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { DeferredRow } from './deferred-row.ts'
import type { RowRange, Rows, StateLevel } from './level.ts'
import type { Overlay, Row } from './overlay.ts'

/** LevelDB, and the overlay whose unwritten rows are merged with LevelDB's rows. */
export type RowSource = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'unflushedRowsWithin'>
}

export type StoredRows = readonly (readonly [key: Uint8Array, value: Uint8Array])[]

type RangeRow = { readonly key: Buffer; readonly value: Uint8Array }

// One page from LevelDB has about this many bytes, and at most this many rows.
const pageBytes = 256 * 1024
const pageRows = 1000

/**
 * Yields the rows of a range in pages. A page has about `maxPageBytes` bytes, and at most as many rows as
 * `maxRowsOfNextPage` returns.
 */
export async function* readPages(
  rows: Rows,
  range: RowRange,
  maxPageBytes = pageBytes,
  maxRowsOfNextPage = () => pageRows,
): AsyncGenerator<StoredRows, void> {
  // The types of abstract-level lack the option `highWaterMarkBytes`. TypeScript rejects unknown properties
  // only in an object literal, so the options are passed in a variable.
  const options = { ...range, highWaterMarkBytes: maxPageBytes }
  const iterator = rows.iterator(options)
  try {
    for (;;) {
      const page = await iterator.nextv(Math.min(pageRows, maxRowsOfNextPage()))
      if (page.length === 0) return
      yield page
    }
  } finally {
    await iterator.close()
  }
}

/**
 * Like `readPages`, but takes the read lock separately for each page, so that batches can be written in between.
 * Each page shows the rows at the time when it is read.
 */
export async function* pagesUnderLock(
  database: StateLevel,
  { gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array },
  rows: Rows = database,
): AsyncGenerator<StoredRows, void> {
  let lowerBound: RowRange = { gte }
  for (;;) {
    const { page, isLast } = await database.lock.read(() => readPage(rows, { ...lowerBound, lt }))
    const lastRow = page.at(-1)
    if (lastRow === undefined) return
    yield page
    if (isLast) return
    lowerBound = { gt: lastRow[0] }
  }
}

/**
 * Reads one page, and reports whether the range ends with it. If LevelDB returns only a few rows, the same
 * iterator is asked again. So a small range is known to be complete, and the caller need not open a second
 * iterator to find that out.
 */
export async function readPage(rows: Rows, range: RowRange): Promise<{ page: StoredRows; isLast: boolean }> {
  const maxRows = Math.min(pageRows / 2, range.limit ?? pageRows)
  let page: StoredRows = []
  for await (const nextRows of readPages(rows, range)) {
    page = page.concat(nextRows)
    const bytes = page.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
    if (page.length >= maxRows || bytes >= pageBytes / 2) return { page, isLast: false }
  }
  return { page, isLast: true }
}

/** The first page of a range; empty if there are no rows. */
export async function firstPage(rows: Rows, range: RowRange): Promise<StoredRows> {
  for await (const page of readPages(rows, range)) return page
  return []
}

/**
 * Yields the rows of a range in key order, including unwritten rows. The caller verifies their checksums. A
 * row that changes meanwhile may appear in any version, or not at all.
 */
export function rowsWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRow[], void> {
  return mergeWithOverlay(source, bounds, pagesUnderLock(source.database, bounds))
}

/**
 * Like `rowsWithin`, but for a record in a value file it yields the pointer instead of the record.
 */
export function rowsOrPointersWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRow[], void> {
  const { database } = source
  return mergeWithOverlay(source, bounds, readAhead(pagesUnderLock(database, bounds, database.stored)))
}

/**
 * Returns a sorted copy of the overlay's rows in these ranges, for a caller that reads the ranges one by one.
 * The overlay itself is unsorted, so each range would otherwise need a pass over all its rows. No command may
 * be applied while the copy is in use. `isWanted` is asked once for each row in the ranges.
 */
export function copyOverlayRowsInRanges(
  overlay: RowSource['overlay'],
  ranges: readonly RecordRange[],
  isWanted = () => true,
): RowSource['overlay'] {
  // A range that ends before its start would cancel out the ranges between its bounds.
  const nonEmptyRanges = ranges.filter(({ gte, lt }) => gte.compare(lt) < 0)
  const starts = nonEmptyRanges.map(({ gte }) => rowName(gte)).sort()
  const ends = nonEmptyRanges.map(({ lt }) => rowName(lt)).sort()
  const isInRange = (name: string) =>
    countWhile(starts, (bound) => bound <= name) > countWhile(ends, (bound) => bound <= name) && isWanted()
  const rows = overlay.unflushedRowsWithin(starts[0] ?? '', ends.at(-1) ?? '', isInRange)
  const countRowsBefore = (name: string) => countWhile(rows, ({ key }) => rowName(asBuffer(key)) < name)
  return { unflushedRowsWithin: (from, to) => rows.slice(countRowsBefore(from), countRowsBefore(to)) }
}

async function* mergeWithOverlay(
  { overlay }: RowSource,
  { gte, lt }: RecordRange,
  storedPages: AsyncIterable<StoredRows>,
): AsyncGenerator<readonly RangeRow[], void> {
  // The unwritten rows are listed only once, at the start. A batch may write them to LevelDB between two
  // pages. That is harmless, because the merger returns a row only once if both sources have it.
  const merger = new RowMerger(overlay.unflushedRowsWithin(rowName(gte), rowName(lt)), 1)
  for await (const page of storedPages) yield merger.mergePage(page)
  yield merger.remainingRows()
}

/**
 * Merges the overlay's unwritten rows into pages from LevelDB. Both are in key order, or in reverse order if
 * `direction` is -1.
 */
export class RowMerger {
  readonly #unflushedRows: readonly Row[]
  readonly #direction: 1 | -1
  #nextUnflushedIndex = 0

  constructor(unflushedRows: readonly Row[], direction: 1 | -1) {
    this.#unflushedRows = unflushedRows
    this.#direction = direction
  }

  /** Whether all unwritten rows have been returned. */
  get isDone(): boolean {
    return this.#nextUnflushedIndex === this.#unflushedRows.length
  }

  mergePage(page: StoredRows): RangeRow[] {
    const rows: RangeRow[] = []
    for (const [storedKey, value] of page) {
      const key = asBuffer(storedKey)
      let isStoredRowNewest = true
      for (
        let unflushedRow = this.#unflushedRows[this.#nextUnflushedIndex];
        unflushedRow !== undefined;
        unflushedRow = this.#unflushedRows[++this.#nextUnflushedIndex]
      ) {
        const order = this.#direction * Buffer.compare(unflushedRow.key, key)
        if (order > 0) break
        isStoredRowNewest = order < 0
        rows.push(...asListUnlessDeleted(unflushedRow))
      }
      if (isStoredRowNewest) rows.push({ key, value })
    }
    return rows
  }

  /** Returns the unwritten rows that follow the last page. A second call returns none. */
  remainingRows(): RangeRow[] {
    const remainingRows = this.#unflushedRows.slice(this.#nextUnflushedIndex)
    this.#nextUnflushedIndex = this.#unflushedRows.length
    return remainingRows.flatMap(asListUnlessDeleted)
  }
}

function asListUnlessDeleted(row: Row): readonly RangeRow[] {
  // A deferred row's value is read only when the caller accesses it, because one page may have any number of
  // deferred rows.
  if (row instanceof DeferredRow) return [row]
  const { key, value } = row
  return value === undefined ? [] : [{ key: asBuffer(key), value }]
}
