// What is known of the log in memory: its ends, its hard state, and the position of each batch. Recovery and appends change it by the same code,
// so a log that is read back equals the log that was written.

import assert from 'node:assert/strict'
import type { Configuration, Entry, HardState, Position } from '../../raft/types.ts'
import type { WalPosition } from './wal-format.ts'
import type { LogBase, SegmentHeader } from './wal-segment.ts'

/** A batch on disk: `bytes` are whole sectors. */
export type BatchLocation = WalPosition & { readonly firstIndex: number; readonly bytes: number }

export class LogState {
  #base: LogBase
  /** The place of every batch that holds entries of the log. */
  readonly batches = new BatchIndex()
  #hardState: HardState
  #last: Position
  /** The first entry of the log that can still be read. */
  #first: number
  /** The entry before the first one, as the header of the oldest segment names it. */
  readonly #before: Position
  #terms: Position[] = []
  #configurations: SegmentHeader['configuration'][]

  /** The log as it was when the oldest remaining segment began. */
  constructor(header: SegmentHeader) {
    this.#base = header.base
    this.#hardState = header.hardState
    this.#last = header.last
    this.#first = header.last.index + 1
    this.#before = header.last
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

  get last(): Position {
    return this.#last
  }

  get first(): number {
    return this.#first
  }

  /** The first index of each term, ascending. */
  get terms(): readonly Position[] {
    return this.#terms
  }

  /** The configuration of the base and those of the entries, in order. The last one counts. */
  get configurations(): readonly SegmentHeader['configuration'][] {
    return this.#configurations
  }

  get configuration(): SegmentHeader['configuration'] {
    const latest = this.#configurations.at(-1)
    assert(latest !== undefined, 'a log has a configuration')
    return latest
  }

  /** The configuration that counts at an index. The index must not lie before the base. */
  configurationAt(index: number): Configuration {
    const found = this.#configurations.findLast((each) => each.index <= index)
    assert(
      found !== undefined && index >= this.#base.index,
      'a log knows its configurations from its base on',
    )
    return found.configuration
  }

  /** The segment of the first entry after an index; undefined when there is none. */
  segmentAfter(index: number): number | undefined {
    if (index >= this.#last.index) return undefined
    return this.batches.at(this.batches.find(index + 1))?.segment
  }

  /** The term of an entry of the log or of its base; undefined for any other index. */
  termAt(index: number): number | undefined {
    if (index === this.#base.index) return this.#base.term
    if (index === this.#before.index && index === this.#first - 1) return this.#before.term
    if (index < this.#first || index > this.#last.index) return undefined
    return this.#terms.findLast((run) => run.index <= index)?.term
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState
  }

  /** Whether the entry can follow this log, at its end or as a replacement of its last entries (figure 2: terms never decrease). */
  accepts(entry: Entry): boolean {
    const { index, term } = entry
    if (index <= this.#base.index || index > this.#last.index + 1) return false
    return term >= (this.termAt(index - 1) ?? 0)
  }

  /** Appends an accepted entry. It replaces everything from its index on. */
  add(entry: Entry): void {
    const { index, term } = entry
    if (index <= this.#last.index) this.#truncate(index)
    if (index < this.#first) this.#first = index
    if (this.#terms.at(-1)?.term !== term) this.#terms.push({ index, term })
    if (entry.type === 'configuration') {
      this.#configurations.push({ index, configuration: entry.configuration })
    }
    this.#last = { index, term }
  }

  /** Moves the base. The entries after it stay. The new base must be an entry of the log, or the position where its entries begin. */
  rebase(base: LogBase): void {
    const { index } = base
    const term = this.termAt(index)
    assert(this.#first - 1 <= index && index <= this.#last.index, 'a log is cut within its entries')
    assert(term === undefined || term === base.term, 'a log is cut at an entry that it holds')
    const next = this.#last.index > index ? this.termAt(index + 1) : undefined
    const later = this.#terms.filter((run) => run.index > index + 1)
    this.#terms = next === undefined ? [] : [{ index: index + 1, term: next }, ...later]
    this.#configurations = [
      { index, configuration: base.configuration },
      ...this.#configurations.filter((each) => each.index > index),
    ]
    this.#first = index + 1
    if (next === undefined) this.batches.clear()
    else this.batches.dropThrough(index)
    this.#base = base
  }

  /** Moves the base and removes all entries. */
  empty(base: LogBase): void {
    const { index, term, configuration } = base
    this.#terms = []
    this.#configurations = [{ index, configuration }]
    this.#first = index + 1
    this.#last = { index, term }
    this.batches.clear()
    this.#base = base
  }

  #truncate(from: number): void {
    this.#terms = this.#terms.filter((run) => run.index < from)
    this.#configurations = this.#configurations.filter((each, at) => at === 0 || each.index < from)
  }
}

/**
 * Finds the batch of an entry. Each batch has a row of 28 bytes in parallel typed arrays. The rows are ordered by first index, and so by
 * place too. A batch holds the entries from its first index up to the first index of the next row. So entries that a later batch replaced
 * are never looked for in an earlier one.
 */
export class BatchIndex {
  #count = 0
  #firstIndexes = new Float64Array(64)
  #segments = new Uint32Array(64)
  #offsets = new Uint32Array(64)
  #bytes = new Uint32Array(64)
  /** The running total of the sizes of batches, up to and including this row. Batches that were dropped before the first row still count. */
  #ends = new Float64Array(64)
  /** The running total before the first row. */
  #begin = 0

  add(batch: BatchLocation): void {
    while (this.#count > 0 && (this.#firstIndexes[this.#count - 1] ?? 0) >= batch.firstIndex) this.#count -= 1
    if (this.#count === this.#firstIndexes.length) this.#grow()
    this.#firstIndexes[this.#count] = batch.firstIndex
    this.#segments[this.#count] = batch.segment
    this.#offsets[this.#count] = batch.offset
    this.#bytes[this.#count] = batch.bytes
    this.#ends[this.#count] = this.#endOf(this.#count - 1) + batch.bytes
    this.#count += 1
  }

  /** The row of the batch that holds this entry; -1 if the first batch begins after it. */
  find(index: number): number {
    let low = 0
    let high = this.#count
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#firstIndexes[middle] ?? 0) <= index) low = middle + 1
      else high = middle
    }
    return low - 1
  }

  at(row: number): BatchLocation | undefined {
    if (row < 0 || row >= this.#count) return undefined
    return {
      firstIndex: this.#firstIndexes[row] ?? 0,
      segment: this.#segments[row] ?? 0,
      offset: this.#offsets[row] ?? 0,
      bytes: this.#bytes[row] ?? 0,
    }
  }

  /** Total size of the batches that begin after an index. */
  bytesAfter(index: number): number {
    return this.#endOf(this.#count - 1) - this.#endOf(this.find(index))
  }

  /** Removes the rows of batches whose entries all lie at or below an index. */
  dropThrough(index: number): void {
    const dropped = Math.max(0, this.find(index + 1))
    this.#begin = this.#endOf(dropped - 1)
    const columns = [this.#firstIndexes, this.#segments, this.#offsets, this.#bytes, this.#ends]
    for (const column of columns) column.copyWithin(0, dropped, this.#count)
    this.#count -= dropped
  }

  clear(): void {
    this.#begin = this.#endOf(this.#count - 1)
    this.#count = 0
  }

  #endOf(row: number): number {
    return row < 0 ? this.#begin : (this.#ends[row] ?? 0)
  }

  #grow(): void {
    this.#firstIndexes = doubled(this.#firstIndexes, Float64Array)
    this.#ends = doubled(this.#ends, Float64Array)
    this.#segments = doubled(this.#segments, Uint32Array)
    this.#offsets = doubled(this.#offsets, Uint32Array)
    this.#bytes = doubled(this.#bytes, Uint32Array)
  }
}

function doubled<Column extends Float64Array | Uint32Array>(
  old: Column,
  Type: new (length: number) => Column,
): Column {
  const larger = new Type(2 * old.length)
  larger.set(old)
  return larger
}
