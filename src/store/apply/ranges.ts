// Reads a range of rows: those of LevelDB, combined with those that are not written yet. It reads page by page, so that other work can run
// in between.

import { asBuffer } from '../../runtime/bytes.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay, Row } from '../engine/overlay.ts'
import type { ItemHead } from '../model/types.ts'
import { checkRecord, readRecord, rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { decodeExpiry, expiriesUntil, recordKey } from '../rows/rows.ts'
import { pagesInTurns, readAhead } from '../snapshots/verify.ts'
import { headBehind, isPointer } from '../values/value-pointer.ts'

/** The rows come from both. */
type RowSource = { readonly level: StateLevel; readonly overlay: Pick<Overlay, 'within'> }

type StoredRows = readonly (readonly [key: Uint8Array, value: Uint8Array])[]

type RangeRecord = { readonly key: Buffer; readonly value: Uint8Array }

/**
 * The records of a range in the order of their keys. A record that is changed meanwhile may come in any version, or not at all, and its
 * `value` must not be used.
 */
export function recordsWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRecord[], void> {
  return merged(source, bounds, { stored: pagesInTurns(source.level, bounds), check: checkRecord })
}

/** Like `recordsWithin`, for another table. The caller checks the rows. */
export function rowsWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRecord[], void> {
  return merged(source, bounds, { stored: pagesInTurns(source.level, bounds), check: (_, value) => value })
}

/** Like `recordsWithin`, but without values. That takes a fraction of the time. */
export async function* keysWithin(
  source: RowSource,
  bounds: RecordRange,
  pageKeys: number,
): AsyncGenerator<readonly Buffer[], void> {
  const pages = merged(source, bounds, {
    stored: readAhead(keyPages(source.level, bounds, pageKeys)),
    check: (_, value) => value,
  })
  for await (const page of pages) yield page.map(({ key }) => key)
}

/** Like `recordsWithin`, but a record in a value file comes as the pointer to it. Pass each row to `headOf`, which checks it. */
export function storedWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRecord[], void> {
  const { level } = source
  return merged(source, bounds, {
    stored: readAhead(pagesInTurns(level, bounds, level.stored)),
    check: (_, value) => value,
  })
}

export type RecordHead = Omit<ItemHead, 'key'>

/** Checks a record or the pointer to one. Undefined for a pointer of an earlier version, which has no head. */
export function headOf(key: Buffer, stored: Uint8Array): RecordHead | undefined {
  if (isPointer(stored)) return headBehind(key, stored)
  const { value, contentType, revision, createdRevision, expires, leased } = readRecord(
    checkRecord(key, stored),
  )
  return { contentType, revision, createdRevision, expires, leased, size: value.length }
}

/**
 * The names of the records in a range that expire at the time `by` or before. Undefined if more than `maxRows` records have expired in all
 * stores together, because the work must depend on the range and not on the others.
 */
export async function expiredWithin(
  source: RowSource,
  bounds: RecordRange,
  { by, maxRows }: { readonly by: number; readonly maxRows: number },
): Promise<ReadonlySet<string> | undefined> {
  const names = new Set<string>()
  if (by === 0) return names
  const [from, to] = [rowName(bounds.gte), rowName(bounds.lt)]
  let left = maxRows
  for await (const page of rowsWithin(source, expiriesUntil(by))) {
    left -= page.length
    if (left < 0) return undefined
    for (const { key: rowKey, value } of page) {
      const { store, key } = decodeExpiry(rowKey, value)
      const name = rowName(recordKey(store, key))
      if (name >= from && name < to) names.add(name)
    }
  }
  return names
}

/**
 * The part of the overlay that these ranges have, to read them one after the other. The overlay is not sorted, so asking it for each of
 * a thousand ranges would visit all its rows a thousand times. No command may be applied while the result is used.
 */
export function narrowedTo(
  overlay: RowSource['overlay'],
  ranges: readonly RecordRange[],
): RowSource['overlay'] {
  if (ranges.length < 2) return overlay
  const starts = ranges.map(({ gte }) => rowName(gte)).sort()
  const ends = ranges.map(({ lt }) => rowName(lt)).sort()
  const isInRange = (name: string) =>
    countWhile(starts, (one) => one <= name) > countWhile(ends, (one) => one <= name)
  const rows = overlay.within(starts[0] ?? '', ends.at(-1) ?? '', isInRange)
  const before = (name: string) => countWhile(rows, ({ key }) => rowName(asBuffer(key)) < name)
  return { within: (from, to) => rows.slice(before(from), before(to)) }
}

/** The length of the start of a sorted list for which `holds` is true, by binary search. */
export function countWhile<One>(sorted: readonly One[], holds: (one: One) => boolean): number {
  let low = 0
  for (let high = sorted.length; low < high; ) {
    const middle = (low + high) >>> 1
    if (holds(sorted[middle] as One)) low = middle + 1
    else high = middle
  }
  return low
}

const noValue = new Uint8Array()

/** By default the binding returns after every 16 KiB, and makes an empty buffer for each value that it leaves out. */
const keyOptions = { highWaterMarkBytes: 1024 * 1024, valueEncoding: 'utf8' } as const

async function* keyPages(
  level: StateLevel,
  { gte, lt }: RecordRange,
  limit: number,
): AsyncGenerator<StoredRows, void> {
  let from: { readonly gte: Uint8Array } | { readonly gt: Uint8Array } = { gte }
  for (;;) {
    const range = { ...from, lt, limit, ...keyOptions }
    const keys: readonly Uint8Array[] = await level.lock.read(() => level.keys(range).all())
    const last: Uint8Array | undefined = keys.at(-1)
    if (last === undefined) return
    yield keys.map((key) => [key, noValue] as const)
    from = { gt: last }
  }
}

async function* merged(
  { overlay }: RowSource,
  { gte, lt }: RecordRange,
  {
    stored,
    check,
  }: {
    readonly stored: AsyncIterable<StoredRows>
    readonly check: (key: Buffer, value: Uint8Array) => Uint8Array
  },
): AsyncGenerator<readonly RangeRecord[], void> {
  // A batch that ends between two pages brings LevelDB only rows that are in this list.
  const waiting = overlay.within(rowName(gte), rowName(lt))
  let at = 0
  for await (const page of stored) {
    const rows: RangeRecord[] = []
    for (const [bytes, value] of page) {
      const key = asBuffer(bytes)
      let newest: Uint8Array | undefined = check(key, value)
      for (let next = waiting[at]; next !== undefined; next = waiting[at]) {
        const order = Buffer.compare(next.key, key)
        if (order > 0) break
        at += 1
        if (order === 0) newest = undefined
        rows.push(...existing(next))
      }
      if (newest !== undefined) rows.push({ key, value: newest })
    }
    yield rows
  }
  yield waiting.slice(at).flatMap(existing)
}

function existing(row: Row): readonly RangeRecord[] {
  // Its value is read only when the caller gets to it, because one page may have any number of such rows.
  if (row instanceof DeferredRow) return [row]
  const { key, value } = row
  return value === undefined ? [] : [{ key: Buffer.from(key), value }]
}
