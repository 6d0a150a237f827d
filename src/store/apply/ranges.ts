// Reads a range of rows: those of LevelDB, combined with those that are not written yet. It reads page by page, so that other work can run
// in between.

import { DeferredRow } from '../rows/deferred-row.ts'
import type { StateLevel } from '../rows/level.ts'
import { type Overlay, type Row, rowName } from '../rows/overlay.ts'
import { checkRecord } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { decodeExpiry, expiriesUntil, recordKey } from '../rows/rows.ts'
import { pagesInTurns } from '../snapshots/verify.ts'

/** The rows come from both. */
type RowSource = { readonly level: StateLevel; readonly overlay: Pick<Overlay, 'within'> }

type StoredRows = readonly (readonly [key: Uint8Array, value: Uint8Array])[]

type RangeRecord = { readonly key: Buffer; readonly value: Uint8Array }

/**
 * The records of a range in the order of their keys. Meanwhile no command that concerns the range may be applied, and no batch may be put
 * together.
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
    stored: keyPages(source.level, bounds, pageKeys),
    check: (_, value) => value,
  })
  for await (const page of pages) yield page.map(({ key }) => key)
}

/** The names of the records in a range that expire at this time or before. */
export async function expiredWithin(
  source: RowSource,
  bounds: RecordRange,
  by: number,
): Promise<ReadonlySet<string>> {
  const names = new Set<string>()
  if (by === 0) return names
  const [from, to] = [rowName(bounds.gte), rowName(bounds.lt)]
  for await (const page of rowsWithin(source, expiriesUntil(by))) {
    for (const { key: rowKey, value } of page) {
      const { store, key } = decodeExpiry(rowKey, value)
      const name = rowName(recordKey(store, key))
      if (name >= from && name < to) names.add(name)
    }
  }
  return names
}

const noValue = new Uint8Array()

async function* keyPages(
  level: StateLevel,
  { gte, lt }: RecordRange,
  limit: number,
): AsyncGenerator<StoredRows, void> {
  let from: { readonly gte: Uint8Array } | { readonly gt: Uint8Array } = { gte }
  for (;;) {
    const range = { ...from, lt, limit }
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
      const key = Buffer.from(bytes)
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
