// The in-memory state of the write-ahead log: its first and last entry, its hard state, and the location of
// each batch. Recovery and appends update it with the same code, so a reopened log equals the log that was
// written.

import assert from 'node:assert/strict'
import type { Configuration, Entry, HardState, Position } from '../../raft/types.ts'
import type { WalPosition } from './wal-format.ts'
import type { LogBase, SegmentHeader } from './wal-segment.ts'

/** The location of a batch on disk. `bytes` is its size, a multiple of the sector size. */
export type BatchLocation = WalPosition & { readonly firstIndex: number; readonly bytes: number }

export class LogState {
  #base: LogBase
  /** The location of every batch that contains entries of the log. */
  readonly batches = new BatchIndex()
  #hardState: HardState
  #lastEntry: Position
  /** The index of the first entry that can still be read. */
  #firstIndex: number
  /**
   * The entry before the first entry at the time when the log was opened. It comes from the header of the
   * oldest segment.
   */
  readonly #entryBeforeFirst: Position
  #termStarts: Position[] = []
  #configurations: SegmentHeader['configuration'][]

  /** Starts from the header of the oldest remaining segment. */
  constructor(header: SegmentHeader) {
    this.#base = header.base
    this.#hardState = header.hardState
    this.#lastEntry = header.last
    this.#firstIndex = header.last.index + 1
    this.#entryBeforeFirst = header.last
    const { index, configuration } = header.base
    this.#configurations = [{ index, configuration }]
    if (header.configuration.index > index) this.#configurations.push(header.configuration)
  }

  get base(): LogBase {
    return this.#base
  }

  get hardState(): HardState {
    return this.#hardState
  }

  get lastEntry(): Position {
    return this.#lastEntry
  }

  get firstIndex(): number {
    return this.#firstIndex
  }

  /** The first index of each term, ascending. */
  get terms(): readonly Position[] {
    return this.#termStarts
  }

  /**
   * The cluster configuration at the start of the log, followed by the configurations in its entries. The
   * last one is in effect.
   */
  get configurations(): readonly SegmentHeader['configuration'][] {
    return this.#configurations
  }

  get configuration(): SegmentHeader['configuration'] {
    const latestConfiguration = this.#configurations.at(-1)
    assert(latestConfiguration !== undefined, 'a log has a configuration')
    return latestConfiguration
  }

  /** The configuration in effect at an index. The index must not be before the base. */
  configurationAt(index: number): Configuration {
    const configurationEntry = this.#configurations.findLast((each) => each.index <= index)
    assert(
      configurationEntry !== undefined && index >= this.#base.index,
      'a log knows its configurations from its base on',
    )
    return configurationEntry.configuration
  }

  /** The segment of the first entry after an index; undefined when there is none. */
  segmentAfter(index: number): number | undefined {
    if (index >= this.#lastEntry.index) return undefined
    return this.batches.at(this.batches.rowOfEntry(index + 1))?.segment
  }

  /** The term of an entry of the log or of its base; undefined for any other index. */
  termAt(index: number): number | undefined {
    if (index === this.#base.index) return this.#base.term
    if (index === this.#entryBeforeFirst.index && index === this.#firstIndex - 1)
      return this.#entryBeforeFirst.term
    if (index < this.#firstIndex || index > this.#lastEntry.index) return undefined
    return this.#termStarts.findLast((termStart) => termStart.index <= index)?.term
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState
  }

  /**
   * Whether the entry may be appended to the log, or may replace its last entries. Terms never decrease (Raft
   * paper, figure 2).
   */
  canAppend(entry: Entry): boolean {
    const { index, term } = entry
    if (index <= this.#base.index || index > this.#lastEntry.index + 1) return false
    return term >= (this.termAt(index - 1) ?? 0)
  }

  /** Appends an entry for which `canAppend` is true. Existing entries from its index on are dropped. */
  add(entry: Entry): void {
    const { index, term } = entry
    if (index <= this.#lastEntry.index) this.#truncate(index)
    if (index < this.#firstIndex) this.#firstIndex = index
    if (this.#termStarts.at(-1)?.term !== term) this.#termStarts.push({ index, term })
    if (entry.type === 'configuration') {
      this.#configurations.push({ index, configuration: entry.configuration })
    }
    this.#lastEntry = { index, term }
  }

  /**
   * Moves the start of the log (its base) forward, and keeps the later entries. The new base must be an entry
   * of the log, or directly precede the first entry.
   */
  rebase(base: LogBase): void {
    const { index } = base
    const term = this.termAt(index)
    assert(this.#firstIndex - 1 <= index && index <= this.#lastEntry.index, 'a log is cut within its entries')
    assert(term === undefined || term === base.term, 'a log is cut at an entry that it holds')
    const nextTerm = this.#lastEntry.index > index ? this.termAt(index + 1) : undefined
    const laterTerms = this.#termStarts.filter((termStart) => termStart.index > index + 1)
    this.#termStarts = nextTerm === undefined ? [] : [{ index: index + 1, term: nextTerm }, ...laterTerms]
    this.#configurations = [
      { index, configuration: base.configuration },
      ...this.#configurations.filter((configurationEntry) => configurationEntry.index > index),
    ]
    this.#firstIndex = index + 1
    if (nextTerm === undefined) this.batches.clear()
    else this.batches.dropThrough(index)
    this.#base = base
  }

  /** Removes all entries, and restarts the log after this position. */
  resetTo(base: LogBase): void {
    const { index, term, configuration } = base
    this.#termStarts = []
    this.#configurations = [{ index, configuration }]
    this.#firstIndex = index + 1
    this.#lastEntry = { index, term }
    this.batches.clear()
    this.#base = base
  }

  #truncate(from: number): void {
    this.#termStarts = this.#termStarts.filter((termStart) => termStart.index < from)
    this.#configurations = this.#configurations.filter(
      (configurationEntry, at) => at === 0 || configurationEntry.index < from,
    )
  }
}

/**
 * Maps an entry's index to the location of its batch. Each batch has a row of 28 bytes in parallel typed
 * arrays. The rows are ordered by first index, and therefore by position too. A batch provides the entries
 * from its first index up to the first index of the next row. So a lookup never returns an entry that a later
 * batch has replaced.
 */
export class BatchIndex {
  #rowCount = 0
  #firstIndexes = new Float64Array(64)
  #segments = new Uint32Array(64)
  #offsets = new Uint32Array(64)
  #batchSizes = new Uint32Array(64)
  /**
   * For each row, the total size of all batches up to and including that row. The totals also include batches
   * that were dropped from the front, so only their differences have a meaning.
   */
  #cumulativeBytes = new Float64Array(64)
  /** The running total before the first row. */
  #bytesBeforeFirstRow = 0

  add(batch: BatchLocation): void {
    while (this.#rowCount > 0 && (this.#firstIndexes[this.#rowCount - 1] ?? 0) >= batch.firstIndex)
      this.#rowCount -= 1
    if (this.#rowCount === this.#firstIndexes.length) this.#grow()
    this.#firstIndexes[this.#rowCount] = batch.firstIndex
    this.#segments[this.#rowCount] = batch.segment
    this.#offsets[this.#rowCount] = batch.offset
    this.#batchSizes[this.#rowCount] = batch.bytes
    this.#cumulativeBytes[this.#rowCount] = this.#totalBytesThrough(this.#rowCount - 1) + batch.bytes
    this.#rowCount += 1
  }

  /**
   * Returns the row of the batch that contains this entry, or -1 if the first batch begins after the entry.
   */
  rowOfEntry(index: number): number {
    let low = 0
    let high = this.#rowCount
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#firstIndexes[middle] ?? 0) <= index) low = middle + 1
      else high = middle
    }
    return low - 1
  }

  at(row: number): BatchLocation | undefined {
    if (row < 0 || row >= this.#rowCount) return undefined
    return {
      firstIndex: this.#firstIndexes[row] ?? 0,
      segment: this.#segments[row] ?? 0,
      offset: this.#offsets[row] ?? 0,
      bytes: this.#batchSizes[row] ?? 0,
    }
  }

  /** Total size of the batches that begin after an index. */
  bytesAfter(index: number): number {
    return this.#totalBytesThrough(this.#rowCount - 1) - this.#totalBytesThrough(this.rowOfEntry(index))
  }

  /** Removes the rows of batches whose entries all lie at or below an index. */
  dropThrough(index: number): void {
    const droppedRowCount = Math.max(0, this.rowOfEntry(index + 1))
    this.#bytesBeforeFirstRow = this.#totalBytesThrough(droppedRowCount - 1)
    const columns = [
      this.#firstIndexes,
      this.#segments,
      this.#offsets,
      this.#batchSizes,
      this.#cumulativeBytes,
    ]
    for (const column of columns) column.copyWithin(0, droppedRowCount, this.#rowCount)
    this.#rowCount -= droppedRowCount
  }

  clear(): void {
    this.#bytesBeforeFirstRow = this.#totalBytesThrough(this.#rowCount - 1)
    this.#rowCount = 0
  }

  #totalBytesThrough(row: number): number {
    return row < 0 ? this.#bytesBeforeFirstRow : (this.#cumulativeBytes[row] ?? 0)
  }

  #grow(): void {
    this.#firstIndexes = withDoubledCapacity(this.#firstIndexes, Float64Array)
    this.#cumulativeBytes = withDoubledCapacity(this.#cumulativeBytes, Float64Array)
    this.#segments = withDoubledCapacity(this.#segments, Uint32Array)
    this.#offsets = withDoubledCapacity(this.#offsets, Uint32Array)
    this.#batchSizes = withDoubledCapacity(this.#batchSizes, Uint32Array)
  }
}

function withDoubledCapacity<Column extends Float64Array | Uint32Array>(
  column: Column,
  ColumnArray: new (length: number) => Column,
): Column {
  const largerColumn = new ColumnArray(2 * column.length)
  largerColumn.set(column)
  return largerColumn
}
