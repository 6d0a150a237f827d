// Iterates over the records of a store as they were at a revision, like an iterator of LevelDB. So listings need no code of their own.
//
// The past never changes. So the iterator needs no frozen copy, and holds LevelDB only for one short read at a time.

import assert from 'node:assert/strict'
import type { ReadRow, RowIterator, RowRange } from '../rows/level.ts'
import { rowName } from '../rows/overlay.ts'
import { successorOf } from '../rows/past-keys.ts'
import type { RecordHead } from '../rows/past-rows.ts'
import { asBuffer, encodeRecord, recordSize } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { encodePointer } from '../values/value-pointer.ts'
import { type FoundRecord, type InView, nextReadSize, type PastView } from './past-view.ts'

/** One read ends after so many bytes of large values. */
const maxLoadedBytes = 1024 * 1024

/** It leaves out purged values. */
export class PastIterator implements Pick<RowIterator, 'nextv' | 'close'> {
  readonly #inView: InView
  readonly #revision: number
  readonly #reverse: boolean
  readonly #follows: RowRange['follows']
  /** What is still to read; undefined at the end. */
  #range: RecordRange | undefined
  /** How many rows the next read takes of each table. */
  #records = 128
  #changes = 128

  constructor(inView: InView, revision: number, { gte, lt, reverse = false, follows }: RowRange) {
    assert(gte !== undefined && lt !== undefined, 'A range of records must have both bounds')
    this.#inView = inView
    this.#revision = revision
    this.#range = { gte: asBuffer(gte), lt: asBuffer(lt) }
    this.#reverse = reverse
    this.#follows = follows
  }

  async nextv(size: number): Promise<ReadRow[]> {
    for (let wanted = size; this.#range !== undefined; wanted *= 2) {
      const range = this.#range
      // If many keys were created later, each read passes over more of them.
      this.#records = Math.min(this.#records, wanted, 1000)
      const rows = await this.#inView((view) => this.#read(view, range, size))
      if (rows.length > 0) return rows
    }
    return []
  }

  async close(): Promise<void> {
    this.#range = undefined
  }

  async #read(view: PastView, range: RecordRange, size: number): Promise<ReadRow[]> {
    view.checkKept(this.#revision, 'at')
    const { records, edge } = await this.#merge(view, range)
    this.#range = edge && this.#split(range, edge).rest
    this.#records = 2 * Math.max(4, records.length)
    const rows: ReadRow[] = []
    let loaded = 0
    for (const [name, record] of records) {
      if (record === undefined || record.storage === 'purged') continue
      const key = Buffer.from(name, 'latin1')
      let row = record.storage === 'inline' ? record.row : pointerFor(key, record.head)
      if (record.storage !== 'inline' && this.#follows?.(key, row) !== false) {
        row = (await view.rowOf(key, record)) ?? row
        loaded += row.length
      }
      rows.push([key, row])
      if (rows.length < size && loaded < maxLoadedBytes) continue
      this.#range = this.#split(range, key).rest
      break
    }
    return rows
  }

  /** The records of all keys up to `edge`, by row name and in order. `edge` is undefined if they reach to the end of the range. */
  async #merge(view: PastView, range: RecordRange) {
    const reverse = this.#reverse
    const present = await view.rows({ ...range, reverse, follows: () => false }, this.#records)
    let edge = present.isEnd ? undefined : present.rows.at(-1)?.[0]
    const within = edge === undefined ? range : this.#split(range, edge).first
    const changed = await view.changesByKey(within, { after: this.#revision, limit: this.#changes, reverse })
    this.#changes = nextReadSize(changed.keys.length)
    if (!changed.isEnd) edge = changed.keys.at(-1)?.rowKey
    const direction = reverse ? -1 : 1
    const records = new Map<string, FoundRecord | undefined>()
    await view.load(changed.keys.flatMap(({ rows = [] }) => rows.slice(0, 1)))
    for (const changes of changed.keys) {
      const first = await view.change('first', changes, this.#revision)
      if (first !== undefined) records.set(rowName(changes.rowKey), first.before)
    }
    for (const [key, row] of present.rows) {
      if (edge !== undefined && direction * Buffer.compare(key, edge) > 0) break
      const name = rowName(asBuffer(key))
      if (!records.has(name)) records.set(name, await view.recordOf(key, row))
    }
    return { records: [...records].sort(([a], [b]) => (a < b ? -direction : direction)), edge }
  }

  /** Splits a range after this key, in the direction of the iterator. */
  #split({ gte, lt }: RecordRange, key: Uint8Array): Record<'first' | 'rest', RecordRange> {
    const bound = this.#reverse ? asBuffer(key) : successorOf(key)
    const lower = { gte, lt: bound }
    const upper = { gte: bound, lt }
    return this.#reverse ? { first: upper, rest: lower } : { first: lower, rest: upper }
  }
}

/** Stands for a record whose value is not read. It leads to no file. */
function pointerFor(key: Buffer, head: RecordHead): Uint8Array {
  const location = { file: 0, position: 0, size: recordSize(head.contentType, head.size) }
  return encodePointer(key, location, encodeRecord(key, { ...head, value: new Uint8Array() }))
}
