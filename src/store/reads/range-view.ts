// Shows key ranges at one revision, page by page. A view holds no lock and writes nothing, however long it is
// open (`safety.md`, rule 28).

import { writeBufferSize } from '../apply/open.ts'
import type { PinnedValues, StateLevel } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import { RangeCursor } from '../engine/range-cursor.ts'
import type { ValueLimit } from '../model/items.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import type { ListQuery } from '../model/reads.ts'
import type { RecordRange } from '../rows/record-range.ts'
import type { Tombstone } from '../rows/tombstone.ts'
import { closedError } from '../values/shared-file.ts'
import { type ListedRows, type Page, readPageInSteps, rowRange } from './list.ts'
import type { PinnedSizes } from './pinned-memory.ts'

/** The revision of a state, and the facts that decide which of its records are visible. */
export type RecordVisibility = {
  readonly revision: number
  readonly expiryCutoff: number
  readonly tombstones: readonly Tombstone[]
}

type ViewedRange = {
  readonly keyPrefix: KeyPrefix
  readonly query: ListQuery & Partial<ValueLimit>
  /** The parts of the range that may contain visible rows (`TombstoneTable.subrangesToRead`). */
  readonly parts: readonly RecordRange[]
  readonly unflushedRows: readonly Row[]
}

/** The memory of a view's own copy of an unwritten row, without its key and value, in bytes. */
const bytesPerUnflushedRow = 200

export class RangeView {
  readonly #visibility: RecordVisibility
  readonly #values: PinnedValues | undefined
  readonly #memtableNumber: number
  readonly #tables: StateLevel['tables']
  readonly #compactedBytesAtStart: number
  /** The ranges that have not been read to their end. */
  readonly #ranges: (ViewedRange & { readonly cursor: RangeCursor })[]
  /** The last key that was listed in the current range. */
  #lastKey: Uint8Array | undefined
  #unfinishedPage: AsyncGenerator<undefined, Page> | undefined
  /** Set once the view is closed. */
  #errorForReader: (() => Error) | undefined

  /** The caller must hold the read lock. The ranges and the visibility must be from the same moment. */
  constructor(database: StateLevel, ranges: readonly ViewedRange[], visibility: RecordVisibility) {
    this.#visibility = visibility
    this.#memtableNumber = database.tables?.memtableNumber() ?? 0
    this.#ranges = ranges.map(({ keyPrefix, query, parts, unflushedRows }) => {
      const options = { parts, unflushedRows, reverse: query.reverse === true }
      return { keyPrefix, query, parts, unflushedRows, cursor: new RangeCursor(database, options) }
    })
    // A view without values reads a file only for a pointer of an early version, which lacks the metadata.
    this.#values = database.pinValues?.({ isLazy: ranges.every(({ query }) => query.valueBytes === 0) })
    this.#tables = database.tables
    this.#compactedBytesAtStart = database.tables?.compactedBytes() ?? 0
  }

  get revision(): number {
    return this.#visibility.revision
  }

  /** Estimates the size of the removed value files and replaced tables that the view keeps on the disk. */
  get heldDiskBytes(): number {
    const tableBytes = (this.#tables?.compactedBytes() ?? 0) - this.#compactedBytesAtStart
    return tableBytes + (this.#values?.removedBytes() ?? 0)
  }

  /** Estimates the memory that the view keeps alive. */
  pinnedSizes(): PinnedSizes {
    const sizes = new Map<object | number, number>([[this.#memtableNumber, writeBufferSize]])
    let ownBytes = 0
    for (const { key, value } of this.#ranges.flatMap(({ unflushedRows }) => unflushedRows)) {
      ownBytes += key.length + bytesPerUnflushedRow
      if (value !== undefined) sizes.set(value, value.length)
    }
    return sizes.set(this, ownBytes)
  }

  /**
   * Reads the next page, which has items of one range only. Resolves with undefined after it has skipped many
   * rows, and the next call continues that page. `more` is also true if another range follows.
   */
  async readStep(signal: AbortSignal | undefined): Promise<Page | undefined> {
    this.#checkOpen()
    const range = this.#ranges[0]
    if (range === undefined) return { items: [], more: false }
    const { cursor, keyPrefix, query } = range
    this.#unfinishedPage ??= readPageInSteps(
      this.#rowsOf(cursor),
      keyPrefix,
      { ...query, ...this.#visibility, after: this.#lastKey ?? query.after },
      signal,
    )
    const { value: page } = await this.#unfinishedPage.next().finally(() => this.#checkOpen())
    if (page === undefined) return undefined
    this.#unfinishedPage = undefined
    this.#lastKey = page.more ? page.items.at(-1)?.key : undefined
    if (page.more) {
      cursor.dropRowsBefore(rowRange(keyPrefix, { ...query, after: this.#lastKey }))
      return page
    }
    this.#checkOpen()
    this.#ranges.shift()
    const more = this.#ranges.length > 0
    await cursor.close()
    return { items: page.items, more }
  }

  /** Releases all that the view pins. A read in progress, and any later read, rejects with the given error. */
  async close(errorForReader: () => Error = closedError): Promise<void> {
    if (this.#errorForReader !== undefined) return
    this.#errorForReader = errorForReader
    this.#unfinishedPage = undefined
    for (const { cursor } of this.#ranges.splice(0)) await cursor.close()
    await this.#values?.release()
  }

  #rowsOf(cursor: RangeCursor): ListedRows {
    const values = this.#values
    return values ? { iterator: (range) => values.followPointers(cursor.iterator(range), range) } : cursor
  }

  #checkOpen(): void {
    if (this.#errorForReader !== undefined) throw this.#errorForReader()
  }
}
