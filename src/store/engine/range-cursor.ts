// Walks once through a range of rows as they were at one moment, while commands are applied and batches are
// written. It merges a pinned LevelDB iterator with the rows that were unwritten at that moment.

import { countWhile } from '../../runtime/binary-search.ts'
import { narrowRange, type RecordRange } from '../rows/record-range.ts'
import type { KeyValuePair, PageIterator, PinnedIterator, StateLevel } from './level.ts'
import type { Row } from './overlay.ts'
import { RowMerger } from './pages.ts'

type CursorOptions = {
  /** The parts of the range that are worth reading, in key order. The cursor seeks past the gaps. */
  readonly parts: readonly RecordRange[]
  /** The overlay's rows in the range, in key order. Their values must be in memory. */
  readonly unflushedRows: readonly Row[]
  readonly reverse: boolean
}

/** The size of one read in bytes. It is small, because classic-level keeps the last read of a waiting reader. */
const highWaterMarkBytes = 64 * 1024
const maxRowsPerRead = 1000

export class RangeCursor {
  readonly #parts: readonly RecordRange[]
  readonly #reverse: boolean
  readonly #merger: RowMerger
  /** Undefined if there is nothing to read. */
  readonly #storedRows: PinnedIterator | undefined
  #isAtEnd = false
  #rowsSinceSeek = 0
  /** The result of the last read. It is kept because a page may end within it, and the next page begins there. */
  #rows: KeyValuePair[] = []
  /** The key of the last row that LevelDB has returned. */
  #lastStoredKey: Uint8Array | undefined

  /** The caller must hold the read lock, and must have taken `unflushedRows` under the same lock. */
  constructor(database: StateLevel, { parts, unflushedRows, reverse }: CursorOptions) {
    const gte = parts[0]?.gte
    const lt = parts.at(-1)?.lt
    this.#parts = reverse ? parts.toReversed() : parts
    this.#reverse = reverse
    this.#merger = new RowMerger(reverse ? unflushedRows.toReversed() : unflushedRows, reverse ? -1 : 1)
    this.#storedRows = gte && lt && database.pinIterator({ gte, lt, reverse, highWaterMarkBytes })
  }

  /**
   * Returns an iterator over the rest of the range, which replaces the previous iterator. The cursor only moves
   * forward: of the rows that were already returned, only those of the last `nextv` can be read again.
   */
  iterator({ gte, lt }: RecordRange): PageIterator {
    let partIndex = countWhile(this.#parts, (part) =>
      this.#reverse ? part.gte.compare(lt) >= 0 : part.lt.compare(gte) <= 0,
    )
    let nextIndex = 0
    const nextv = async (size: number): Promise<KeyValuePair[]> => {
      let readSize = size
      for (let part = this.#parts[partIndex]; part !== undefined; part = this.#parts[partIndex]) {
        const range = narrowRange(part, gte, lt)
        const from = Math.max(
          nextIndex,
          countWhile(this.#rows, (row) => this.#isBefore(row[0], range)),
        )
        const to = countWhile(this.#rows, (row) => !this.#isAfter(row[0], range))
        if (from < to) {
          nextIndex = Math.min(to, from + size)
          return this.#rows.slice(from, nextIndex)
        }
        if (to < this.#rows.length || this.#isAtEnd) partIndex += 1
        else {
          this.#rows = await this.#read(range, readSize)
          nextIndex = 0
          // The size doubles, because all rows of a read may have been deleted in the overlay.
          readSize = Math.min(2 * readSize, maxRowsPerRead)
        }
      }
      return []
    }
    return { nextv, close: async () => {} }
  }

  /** Frees the rows that a page has used, because a slow reader may not ask for the next page for long. */
  dropRowsBefore(rest: RecordRange): void {
    this.#rows = this.#rows.slice(countWhile(this.#rows, (row) => this.#isBefore(row[0], rest)))
  }

  async close(): Promise<void> {
    await this.#storedRows?.close()
  }

  async #read(range: RecordRange, size: number): Promise<KeyValuePair[]> {
    const start = this.#reverse ? range.lt : range.gte
    const lastKey = this.#lastStoredKey
    // In reverse, `start` itself is before the range. Seeking to it again would make no progress.
    const isInGap = lastKey !== undefined && this.#isBefore(lastKey, range) && !start.equals(lastKey)
    if (isInGap && this.#storedRows?.prefersThreadPool?.() !== true) {
      this.#storedRows?.seek(start)
      this.#rowsSinceSeek = 0
    }
    // A part is often a single row. So the reads of a part start small, and do not run far into the next gap.
    const maxRows = this.#parts.length > 1 ? Math.max(1, this.#rowsSinceSeek) : size
    const page = (await this.#storedRows?.nextv(Math.min(size, maxRows))) ?? []
    this.#rowsSinceSeek += page.length
    this.#lastStoredKey = page.at(-1)?.[0]
    this.#isAtEnd = page.length === 0
    if (this.#merger.isDone) return page
    const rows = this.#isAtEnd ? this.#merger.remainingRows() : this.#merger.mergePage(page)
    return rows.map(({ key, value }) => [key, value])
  }

  #isBefore(key: Uint8Array, { gte, lt }: RecordRange): boolean {
    return this.#reverse ? lt.compare(key) <= 0 : gte.compare(key) > 0
  }

  #isAfter(key: Uint8Array, { gte, lt }: RecordRange): boolean {
    return this.#reverse ? gte.compare(key) > 0 : lt.compare(key) <= 0
  }
}
