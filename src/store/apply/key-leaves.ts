// The data structure of the key index: sorted leaves, each of which lists every record's row between its two
// bounds. Nothing is known about the gaps between leaves, so dropping a leaf is always correct.

import { countWhile } from '../../runtime/binary-search.ts'
import type { RowLocation } from '../engine/overlay.ts'
import type { Thresholds } from '../model/limits.ts'
import type { RecordMetadata } from '../rows/history-rows.ts'
import type { RowNameRange } from '../rows/tombstone.ts'

/** The name and metadata of a record's row. The record may be expired, or hidden by a tombstone. */
export class IndexedRecord implements RowLocation, RecordMetadata {
  readonly name: string
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
  readonly leased: true | undefined
  readonly contentType: string
  readonly size: number
  /** About how many bytes LevelDB has for the row, which is few for a row in a value file. */
  readonly storedBytes: number

  constructor(name: string, metadata: RecordMetadata, storedBytes: number) {
    this.name = name
    this.revision = metadata.revision
    this.createdRevision = metadata.createdRevision
    this.expires = metadata.expires
    this.leased = metadata.leased
    this.contentType = metadata.contentType
    this.size = metadata.size
    this.storedBytes = storedBytes
  }

  get key(): Buffer {
    return Buffer.from(this.name, 'latin1')
  }
}

type Leaf = {
  from: string
  to: string
  /** All records from `from`, inclusive, to `to`, exclusive, sorted by name. */
  readonly records: IndexedRecord[]
  /** The monotonic time of the last scan. Writes do not count as use. */
  usedAt: number
}

/** The estimated memory of a record and of a leaf in bytes, without their strings. */
const overheadBytes = { record: 140, leaf: 512 } as const

/**
 * Writes add leaves only while the index takes less than this fraction of its budget. Otherwise every long
 * load into a range that was once deleted would fill the budget.
 */
const maxFractionForWrites = 1 / 4

/** An eviction sorts all leaves, so it frees memory down to this fraction of the budget. */
const fractionAfterEviction = 3 / 4

export class KeyLeaves {
  readonly #maxBytes: number
  readonly #maxLeafKeys: number
  /** Sorted and disjoint. */
  #leaves: Leaf[] = []
  #bytes = 0
  /** The position of the leaf that was found last, because consecutive names usually share a leaf. */
  #recentPosition = 0

  constructor({ keyIndexBytes, keyIndexLeafKeys }: Thresholds) {
    this.#maxBytes = keyIndexBytes
    this.#maxLeafKeys = keyIndexLeafKeys
  }

  /** The estimated memory of all leaves. It never exceeds `keyIndexBytes`. */
  get bytes(): number {
    return this.#bytes
  }

  covers(name: string): boolean {
    return this.#leafOf(name) !== undefined
  }

  /** Whether a leaf covers this name, and has no record of it. */
  lacks(name: string): boolean {
    const records = this.#leafOf(name)?.records
    return records !== undefined && records[countBefore(records, name)]?.name !== name
  }

  /**
   * Returns the records at the start of a range, as far as one leaf goes, and the name at which that leaf
   * ends. Returns undefined if the range starts in a gap.
   */
  read({ from, to }: RowNameRange, now: number): { records: IndexedRecord[]; end: string } | undefined {
    const leaf = this.#leafOf(from)
    if (leaf === undefined) return undefined
    leaf.usedAt = now
    const { records } = leaf
    return { records: records.slice(countBefore(records, from), countBefore(records, to)), end: leaf.to }
  }

  /**
   * Adds leaves for a range that starts in a gap, and whose current records are `allRecords`, in order. They
   * replace the leaves within the range, and end before a leaf that goes beyond it.
   */
  fill({ from, to: rangeEnd }: RowNameRange, allRecords: readonly IndexedRecord[], now: number): void {
    if (rangeEnd <= from || this.covers(from)) return
    const to = this.#leafOf(rangeEnd)?.from ?? rangeEnd
    const records = allRecords.slice(0, countBefore(allRecords, to))
    const keysPerLeaf = Math.ceil(this.#maxLeafKeys / 2)
    const newLeaves: Leaf[] = []
    for (let at = 0, start = from; start < to; at += keysPerLeaf) {
      const end = records[at + keysPerLeaf]?.name ?? to
      newLeaves.push({ from: start, to: end, records: records.slice(at, at + keysPerLeaf), usedAt: now })
      start = end
    }
    const position = this.#positionOf(from)
    const replacedLeaves = this.#leaves.splice(position, this.#positionOf(to) - position, ...newLeaves)
    for (const leaf of replacedLeaves) this.#bytes -= bytesOfLeaf(leaf)
    for (const leaf of newLeaves) this.#bytes += bytesOfLeaf(leaf)
    if (this.#bytes > this.#maxBytes) this.#evictLeastRecentlyUsed()
  }

  /** Adds or replaces a record, if a leaf covers its name. */
  set(record: IndexedRecord): void {
    const leaf = this.#leafOf(record.name)
    if (leaf === undefined) return
    const { records } = leaf
    const at = countBefore(records, record.name)
    const recordAtPosition = records[at]
    if (recordAtPosition === undefined) records.push(record)
    else if (recordAtPosition.name !== record.name) records.splice(at, 0, record)
    else {
      records[at] = record
      this.#bytes -= bytesOfRecord(recordAtPosition)
    }
    this.#bytes += bytesOfRecord(record)
    if (records.length > this.#maxLeafKeys) this.#split(leaf)
    if (this.#bytes > this.#maxBytes) this.dropLeafOf(record.name)
  }

  delete(name: string): void {
    const leaf = this.#leafOf(name)
    if (leaf === undefined) return
    const at = countBefore(leaf.records, name)
    const record = leaf.records[at]
    if (record?.name !== name) return
    leaf.records.splice(at, 1)
    this.#bytes -= bytesOfRecord(record)
    if (leaf.records.length === 0) this.#mergeIntoPreviousLeaf(leaf)
  }

  dropLeafOf(name: string): void {
    const leaf = this.#leafOf(name)
    if (leaf === undefined) return
    this.#leaves.splice(this.#positionOf(name), 1)
    this.#bytes -= bytesOfLeaf(leaf)
  }

  /** Drops the leaves that no scan has used since this monotonic time. */
  dropUnusedSince(time: number): void {
    this.#drop(this.#leaves.filter(({ usedAt }) => usedAt < time))
  }

  #split(leaf: Leaf): void {
    const { records, to, usedAt } = leaf
    const middle = records.length >> 1
    const from = records[middle]?.name
    if (from === undefined || this.#bytes > maxFractionForWrites * this.#maxBytes) {
      this.dropLeafOf(leaf.from)
      return
    }
    const position = this.#positionOf(from)
    leaf.to = from
    this.#leaves.splice(position + 1, 0, { from, to, records: records.splice(middle), usedAt })
    this.#bytes += overheadBytes.leaf + 2 * from.length
  }

  #mergeIntoPreviousLeaf(emptyLeaf: Leaf): void {
    const previous = this.#leaves[this.#positionOf(emptyLeaf.from) - 1]
    if (previous?.to !== emptyLeaf.from) return
    this.dropLeafOf(emptyLeaf.from)
    this.#bytes += emptyLeaf.to.length - previous.to.length
    previous.to = emptyLeaf.to
    previous.usedAt = Math.max(previous.usedAt, emptyLeaf.usedAt)
  }

  #evictLeastRecentlyUsed(): void {
    let excessBytes = this.#bytes - fractionAfterEviction * this.#maxBytes
    const evictedLeaves: Leaf[] = []
    for (const leaf of this.#leaves.toSorted((left, right) => left.usedAt - right.usedAt)) {
      if (excessBytes <= 0) break
      excessBytes -= bytesOfLeaf(leaf)
      evictedLeaves.push(leaf)
    }
    this.#drop(evictedLeaves)
  }

  #drop(leaves: readonly Leaf[]): void {
    if (leaves.length === 0) return
    for (const leaf of leaves) this.#bytes -= bytesOfLeaf(leaf)
    const droppedLeaves = new Set(leaves)
    this.#leaves = this.#leaves.filter((leaf) => !droppedLeaves.has(leaf))
  }

  #leafOf(name: string): Leaf | undefined {
    if (this.#leaves.length === 0) return undefined
    const recentLeaf = this.#leaves[this.#recentPosition]
    if (recentLeaf !== undefined && recentLeaf.from <= name && name < recentLeaf.to) return recentLeaf
    const position = this.#positionOf(name)
    const leaf = this.#leaves[position]
    if (leaf === undefined || name < leaf.from) return undefined
    this.#recentPosition = position
    return leaf
  }

  /** The position of the leaf that covers this name, or else of the next leaf. */
  #positionOf(name: string): number {
    return countWhile(this.#leaves, ({ to }) => to <= name)
  }
}

function countBefore(records: readonly IndexedRecord[], name: string): number {
  // Sorted writes append, so they need no search.
  if ((records.at(-1)?.name ?? '') < name) return records.length
  return countWhile(records, (record) => record.name < name)
}

function bytesOfRecord({ name, contentType }: IndexedRecord): number {
  return overheadBytes.record + name.length + contentType.length
}

function bytesOfLeaf({ from, to, records }: Leaf): number {
  let bytes = overheadBytes.leaf + from.length + to.length
  for (const record of records) bytes += bytesOfRecord(record)
  return bytes
}
