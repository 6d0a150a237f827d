// Iterates over the records of a store as they were at a past revision. It has the interface of a LevelDB
// iterator, so listings of the past need no separate code.
//
// The past never changes. So the iterator needs no checkpoint, and holds Trivet's own read lock
// (`engine/read-write-lock.ts`) only for one short read at a time.

import assert from 'node:assert/strict'
import { asBuffer } from '../../runtime/bytes.ts'
import type { KeyValuePair, RowIterator, RowRange } from '../engine/level.ts'
import type { RecordMetadata } from '../rows/history-rows.ts'
import { encodeRecord, recordSize } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { encodePointer } from '../values/value-pointer.ts'
import type { HistoryView, HistoryViewRunner } from './history-view.ts'
import {
  awaitAllReads,
  maxConcurrentKeyLookups,
  mayHaveChanged,
  prefetchFirstChanges,
  recordAt,
} from './key-changes.ts'
import { nextIndexReadSize, readExistingOrChangedKeys, splitRange } from './key-pages.ts'

/** One read stops after it has loaded this many bytes of large values. */
const maxLoadedBytes = 1024 * 1024

/** Iterates over a range of records at a past revision. It skips keys whose value was purged. */
export class HistoryIterator implements Pick<RowIterator, 'nextv' | 'close'> {
  readonly #runInView: HistoryViewRunner
  readonly #revision: number
  readonly #reverse: boolean
  readonly #pointerFilter: RowRange['follows']
  /** The range that remains to be read; undefined at the end. */
  #range: RecordRange | undefined
  /** How many current records the next read fetches, and how many rows of the history's per-key index. */
  #recordsPerRead = 128
  #indexRowsPerRead = 128

  constructor(
    runInView: HistoryViewRunner,
    revision: number,
    { gte, lt, reverse = false, follows: shouldReadValue }: RowRange,
  ) {
    assert(gte !== undefined && lt !== undefined, 'A range of records must have both bounds')
    this.#runInView = runInView
    this.#revision = revision
    this.#range = { gte: asBuffer(gte), lt: asBuffer(lt) }
    this.#reverse = reverse
    this.#pointerFilter = shouldReadValue
  }

  async nextv(size: number): Promise<KeyValuePair[]> {
    for (let maxRecords = size; this.#range !== undefined; maxRecords *= 2) {
      const range = this.#range
      // A read may find no key that existed at the revision, because its keys were all created later. So the
      // allowed read size doubles after each empty result.
      this.#recordsPerRead = Math.min(this.#recordsPerRead, maxRecords, 1000)
      const rows = await this.#runInView((view) => this.#read(view, range, size))
      if (rows.length > 0) return rows
    }
    return []
  }

  async close(): Promise<void> {
    this.#range = undefined
  }

  async #read(view: HistoryView, range: RecordRange, size: number): Promise<KeyValuePair[]> {
    const readRevision = this.#revision
    const reverse = this.#reverse
    view.requireChangesKeptAfter(readRevision, 'at')
    const { keys, lastCoveredKey, indexedKeyCount } = await readExistingOrChangedKeys(view, range, {
      afterRevision: readRevision,
      reverse,
      maxRecords: this.#recordsPerRead,
      maxIndexRows: this.#indexRowsPerRead,
    })
    this.#recordsPerRead = 2 * Math.max(4, keys.length)
    this.#indexRowsPerRead = nextIndexReadSize(indexedKeyCount)
    await prefetchFirstChanges(view, keys, readRevision)
    const rows: KeyValuePair[] = []
    let loadedBytes = 0
    for (let from = 0; from < keys.length; from += maxConcurrentKeyLookups) {
      const keyGroup = keys.slice(from, from + maxConcurrentKeyLookups)
      const records = keyGroup.some((key) => mayHaveChanged(key, readRevision))
        ? await awaitAllReads(keyGroup.map((key) => recordAt(view, key, readRevision)))
        : keyGroup.map(({ record }) => record)
      for (const [at, { rowKey }] of keyGroup.entries()) {
        const record = records[at]
        if (record !== undefined && record.storage !== 'purged') {
          let row = record.storage === 'inline' ? record.row : placeholderPointerFor(rowKey, record.metadata)
          if (record.storage !== 'inline' && this.#pointerFilter?.(rowKey, row) !== false) {
            row = (await view.readFullRow(rowKey, record)) ?? row
            loadedBytes += row.length
          }
          rows.push([rowKey, row])
        }
        if (
          rows.length < size &&
          loadedBytes < maxLoadedBytes &&
          !(at === keyGroup.length - 1 && view.isOverBudget)
        )
          continue
        this.#range = splitRange(range, rowKey, reverse).rest
        return rows
      }
    }
    this.#range = lastCoveredKey && splitRange(range, lastCoveredKey, reverse).rest
    return rows
  }
}

/**
 * Makes a placeholder for a record whose value is not read. A listing expects such a record as a pointer into
 * a value file, and takes only the metadata from it. So this pointer has the record's metadata, but refers to
 * no file.
 */
function placeholderPointerFor(key: Buffer, metadata: RecordMetadata): Uint8Array {
  const location = { file: 0, position: 0, size: recordSize(metadata.contentType, metadata.size) }
  return encodePointer(key, location, encodeRecord(key, { ...metadata, value: new Uint8Array() }))
}
