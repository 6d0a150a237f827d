// Reads a range of rows: those of LevelDB, combined with those that are not written yet. It reads page by page, so that other work can run
// in between.

import { asBuffer } from '../../runtime/bytes.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay, Row } from '../engine/overlay.ts'
import type { ItemHead } from '../model/types.ts'
import { checkRecord, RecordView, rowName } from '../rows/record.ts'
import { countWhile, type RecordRange } from '../rows/record-range.ts'
import { pagesInTurns, readAhead } from '../snapshots/verify.ts'
import { headBehind, isPointer } from '../values/value-pointer.ts'

/** The rows come from both. */
export type RowSource = { readonly level: StateLevel; readonly overlay: Pick<Overlay, 'within'> }

type StoredRows = readonly (readonly [key: Uint8Array, value: Uint8Array])[]

type RangeRow = { readonly key: Buffer; readonly value: Uint8Array }

/** The rows of a range in the order of their keys. The caller checks them. A row that is changed meanwhile may come in any version, or not at all. */
export function rowsWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRow[], void> {
  return merged(source, bounds, pagesInTurns(source.level, bounds))
}

/** Like `rowsWithin`, but a record in a value file comes as the pointer to it. Pass each row to `headOf`, which checks it. */
export function storedWithin(
  source: RowSource,
  bounds: RecordRange,
): AsyncGenerator<readonly RangeRow[], void> {
  const { level } = source
  return merged(source, bounds, readAhead(pagesInTurns(level, bounds, level.stored)))
}

export type RecordHead = Omit<ItemHead, 'key'>

/** Checks a record or the pointer to one. Undefined for a pointer of an earlier version, which has no head. */
export function headOf(key: Buffer, stored: Uint8Array): RecordHead | undefined {
  return isPointer(stored) ? headBehind(key, stored) : new RecordView(checkRecord(key, stored))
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

async function* merged(
  { overlay }: RowSource,
  { gte, lt }: RecordRange,
  stored: AsyncIterable<StoredRows>,
): AsyncGenerator<readonly RangeRow[], void> {
  // A batch that ends between two pages brings LevelDB only rows that are in this list.
  const waiting = overlay.within(rowName(gte), rowName(lt))
  let at = 0
  for await (const page of stored) {
    const rows: RangeRow[] = []
    for (const [bytes, value] of page) {
      const key = asBuffer(bytes)
      let isNewest = true
      for (let next = waiting[at]; next !== undefined; next = waiting[at]) {
        const order = Buffer.compare(next.key, key)
        if (order > 0) break
        at += 1
        isNewest = order < 0
        rows.push(...existing(next))
      }
      if (isNewest) rows.push({ key, value })
    }
    yield rows
  }
  yield waiting.slice(at).flatMap(existing)
}

function existing(row: Row): readonly RangeRow[] {
  // Its value is read only when the caller gets to it, because one page may have any number of such rows.
  if (row instanceof DeferredRow) return [row]
  const { key, value } = row
  return value === undefined ? [] : [{ key: Buffer.from(key), value }]
}
