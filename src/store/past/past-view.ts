// Looks up the history of one store in LevelDB, within one turn of its lock.

import { TrivetError } from '../../protocol/errors.ts'
import type { Point, Version } from '../past-types.ts'
import { maxRevision } from '../revisions.ts'
import type { ReadRow, RowRange, StateLevel } from '../rows/level.ts'
import { rowName } from '../rows/overlay.ts'
import {
  changeKey,
  endOfRevision,
  keyOfChange,
  pastValueKey,
  revisionOfChange,
  timelineEnd,
  timelineKey,
} from '../rows/past-keys.ts'
import {
  checkPastRow,
  checkPastValue,
  decodeChange,
  type PastHeader,
  type RecordHead,
  type ReplacedRecord,
  recordHeadOf,
  type StoredChange,
} from '../rows/past-rows.ts'
import { checkRecord, readRecord, StateDamagedError } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { type Meta, recordKey } from '../rows/rows.ts'
import { headBehind, isPointer } from '../values/value-pointer.ts'
import { changeIn, decodeChunkHead, decodeReference, decodeTimeline } from './timeline.ts'

/** A record of the past or the present. The value of a `current` one is in a value file. */
export type FoundRecord = ReplacedRecord | { readonly storage: 'current'; readonly head: RecordHead }

/** The changes of one key after a revision, oldest first. `rows` is undefined if they may not all have been read. */
export type KeyChanges = { readonly rowKey: Buffer; readonly rows: readonly ReadRow[] | undefined }

/** Runs a short read. Batches may be written between two of them, and may trim or purge the history. */
export type InView = <T>(read: (view: PastView) => Promise<T>) => Promise<T>

const readBytes = 256 * 1024
const chunksPerRead = 64

export class PastView {
  readonly level: StateLevel
  readonly meta: Meta
  readonly header: Readonly<PastHeader>
  readonly #changes = new Map<ReadRow, StoredChange>()

  constructor(level: StateLevel, meta: Meta, header: PastHeader) {
    this.level = level
    this.meta = meta
    this.header = header
  }

  /** The revision that a point stands for. Throws `invalid-request` for the future, and `compacted`. `field` names the point. */
  async resolve(point: Point, field: string): Promise<number> {
    const { revision: latest, time: now } = this.meta
    if ('revision' in point) {
      this.checkKept(point.revision, field)
      if (point.revision <= latest) return point.revision
      const message = `${field} must not be after the latest revision, which is ${latest}`
      throw new TrivetError('invalid-request', message, { field, limit: latest, actual: point.revision })
    }
    // The next entry may have the same log time as the last one.
    if (point.time >= now) {
      const message = `${field} must be in the past; the time of the cluster is ${new Date(now).toISOString()}`
      throw new TrivetError('invalid-request', message, { field, limit: now, actual: point.time })
    }
    if (point.time < this.header.sinceTime) throw this.#compacted(field)
    let [low, high] = [this.header.since, latest]
    while (low < high) {
      const middle = Math.ceil((low + high) / 2)
      const row = await this.#chunkFrom(middle)
      const chunk = row && decodeChunkHead(...row)
      if (chunk !== undefined && chunk.time <= point.time) low = chunk.revision
      else high = middle - 1
    }
    return low
  }

  /** Throws `compacted` unless every change after this revision is kept. */
  checkKept(revision: number, field: string): void {
    if (revision < this.header.since) throw this.#compacted(field)
  }

  /** The time by which keys have expired at a point. For a revision that is the time of the store's last change up to it. */
  async timeOf(point: Point): Promise<number> {
    if ('time' in point) return point.time
    const { store, since, sinceTime } = this.header
    const { revision } = point
    if (revision === since) return sinceTime
    const next = await this.#chunkFrom(revision)
    if (next && decodeTimeline(...next).some((event) => event.revision <= revision))
      return decodeChunkHead(...next).time
    const gt = timelineKey(store, { revision: since, n: endOfRevision })
    const previous = await this.first({ gt, lt: timelineKey(store, { revision, n: 0 }), reverse: true })
    return previous === undefined ? sinceTime : decodeChunkHead(...previous).time
  }

  /** The first rows of a range: at most `limit`, and fewer if they are large. */
  async rows(range: RowRange, limit: number): Promise<{ readonly rows: ReadRow[]; readonly isEnd: boolean }> {
    const iterator = this.level.iterator({ highWaterMarkBytes: readBytes, ...range })
    try {
      const rows = await iterator.nextv(limit)
      return {
        rows,
        isEnd: rows.length === 0 || (rows.length < limit && (await iterator.nextv(1)).length === 0),
      }
    } finally {
      await iterator.close()
    }
  }

  async first(range: RowRange): Promise<ReadRow | undefined> {
    return (await this.rows(range, 1)).rows[0]
  }

  /** The first keys of a range of records that have any change, from at most `limit` rows. */
  async changesByKey(
    { gte, lt }: RecordRange,
    {
      after,
      limit,
      reverse = false,
    }: { readonly after: number; readonly limit: number; readonly reverse?: boolean },
  ): Promise<{ readonly keys: readonly KeyChanges[]; readonly isEnd: boolean }> {
    const { rows, isEnd } = await this.rows({ gte: changeKey(gte, 0), lt: changeKey(lt, 0), reverse }, limit)
    const keys: { readonly rowKey: Buffer; rows: ReadRow[] | undefined }[] = []
    for (const row of rows) {
      const rowKey = recordKey(this.header.store, keyOfChange(row[0]))
      if (keys.at(-1)?.rowKey.equals(rowKey) !== true) keys.push({ rowKey, rows: [] })
      if (revisionOfChange(row[0]) > after) keys.at(-1)?.rows?.push(row)
    }
    if (reverse) for (const key of keys) key.rows?.reverse()
    const last = keys.at(-1)
    if (last !== undefined && !isEnd) last.rows = undefined
    return { keys, isEnd }
  }

  /** The first or last change of a key after a revision. */
  async change(
    which: 'first' | 'last',
    { rowKey, rows }: KeyChanges,
    after: number,
  ): Promise<StoredChange | undefined> {
    const reverse = which === 'last'
    const row =
      rows === undefined
        ? await this.first({ gt: changeKey(rowKey, after), lte: changeKey(rowKey, maxRevision), reverse })
        : rows.at(reverse ? -1 : 0)
    if (row !== undefined && !this.#changes.has(row)) await this.load([row])
    return row && this.#changes.get(row)
  }

  /** The changes for these rows of `pastChanges`. `change` needs no further read for them. */
  async load(rows: readonly ReadRow[]): Promise<StoredChange[]> {
    const references = []
    for (const row of rows) {
      if (this.#changes.has(row)) continue
      const reference = decodeReference(...row)
      if (reference === undefined) this.#changes.set(row, decodeChange(...row))
      else references.push({ row, ...reference })
    }
    const byChunk = [...Map.groupBy(references, ({ chunkKey }) => rowName(chunkKey))]
    while (byChunk.length > 0) {
      const some = byChunk
        .splice(0, chunksPerRead)
        .map(([name, places]) => ({ key: Buffer.from(name, 'latin1'), places }))
      const values = await this.level.getMany(some.map(({ key }) => key))
      for (const [at, { key, places }] of some.entries()) {
        const value = values[at]
        if (value === undefined) throw missingRow()
        const chunk = checkPastRow(key, value)
        for (const { row, offset } of places) this.#changes.set(row, changeIn(chunk, offset))
      }
    }
    return rows.flatMap((row) => this.#changes.get(row) ?? [])
  }

  /** The present records of these keys, expired ones too. Large values stay on the disk. */
  async current(rowKeys: readonly Buffer[]): Promise<(FoundRecord | undefined)[]> {
    const rows = await (this.level.stored ?? this.level).getMany([...rowKeys])
    const records: (FoundRecord | undefined)[] = []
    for (const [at, rowKey] of rowKeys.entries()) {
      const row = rows[at]
      records.push(row && (await this.recordOf(rowKey, row)))
    }
    return records
  }

  /** `row` is a present record, or the pointer to it. */
  async recordOf(rowKey: Uint8Array, row: Uint8Array): Promise<FoundRecord> {
    if (!isPointer(row)) return { storage: 'inline', head: recordHeadOf(checkRecord(rowKey, row)), row }
    const head = headBehind(rowKey, row) ?? recordHeadOf(checkRecord(rowKey, await this.#required(rowKey)))
    return { storage: 'current', head }
  }

  /** The record that a key had at a revision, even if it had expired. */
  async recordAt(rowKey: Buffer, revision: number): Promise<FoundRecord | undefined> {
    const change = await this.change('first', { rowKey, rows: undefined }, revision)
    return change === undefined ? (await this.current([rowKey]))[0] : change.before
  }

  /** The row of a record that this view has found; undefined if it was purged. */
  async rowOf(rowKey: Buffer, record: FoundRecord): Promise<Uint8Array | undefined> {
    if (record.storage === 'purged') return undefined
    if (record.storage === 'inline') return record.row
    if (record.storage === 'current') return checkRecord(rowKey, await this.#required(rowKey))
    const key = pastValueKey(rowKey, record.head.revision)
    return checkPastValue(key, await this.#required(key))
  }

  async versionOf(rowKey: Buffer, record: FoundRecord, values: boolean): Promise<Version> {
    const { revision, size, contentType, expires, leased } = record.head
    const row = values ? await this.rowOf(rowKey, record) : undefined
    const purged = record.storage === 'purged' || undefined
    return { revision, size, contentType, expires, leased, purged, value: row && readRecord(row).value }
  }

  #chunkFrom(revision: number): Promise<ReadRow | undefined> {
    const { store } = this.header
    return this.first({ gte: timelineKey(store, { revision, n: 0 }), lt: timelineEnd(store) })
  }

  async #required(key: Uint8Array): Promise<Uint8Array> {
    const row = await this.level.get(key)
    if (row === undefined) throw missingRow()
    return row
  }

  #compacted(field: string): TrivetError {
    const { since, sinceTime } = this.header
    const begin = `revision ${since} (${new Date(sinceTime).toISOString()})`
    return new TrivetError(
      'compacted',
      `${field} must not be before ${begin}, where the history of this store begins`,
      { field, revision: since },
    )
  }
}

export function missingRow(): StateDamagedError {
  return new StateDamagedError('The state on this disk is damaged: a row of the history is missing.')
}

export function purgedError(): TrivetError {
  return new TrivetError('compacted', 'An admin has purged the value that the key had at this point', {
    field: 'key',
  })
}

/** How many rows to read next, after a read that had the changes of so many keys. A key with many changes is cheaper to skip by a seek. */
export function nextReadSize(keys: number): number {
  return Math.min(1000, 8 * Math.max(1, keys))
}
