// A tombstone stands for the ranges that one command has deleted, until their rows are removed (`safety.md`, rule 22).

import { putUint48 } from '../../runtime/byte-fields.ts'
import { isExpired } from '../model/expiry.ts'
import type { ChangeStamp } from '../model/history.ts'
import { rowName, type StoredRecord } from './record.ts'
import { countWhile, type RecordRange } from './record-range.ts'
import { type SealedRow, sealJson, tableRange, unsealJson } from './rows.ts'

/** The names of rows (`rowName`), without `to`. */
export type NameRange = { readonly from: string; readonly to: string }

/** It never changes. `stamp` and `expiryCutoff` are those of its command. */
export type Tombstone = {
  readonly stamp: ChangeStamp
  readonly expiryCutoff: number
  /** In order, and apart from each other. */
  readonly ranges: readonly NameRange[]
}

type Head = Pick<StoredRecord, 'revision' | 'expires'>

/** Whether its command has deleted this record. Any other record in its ranges is newer, or had expired before. */
export function hides({ stamp, expiryCutoff, ranges }: Tombstone, name: string, record: Head): boolean {
  return record.revision < stamp.revision && !isExpired(record, expiryCutoff) && contains(ranges, name)
}

/** The tombstone that has deleted this record, of a list with the oldest first. */
export function hiding(all: readonly Tombstone[], name: string, record: Head): Tombstone | undefined {
  for (const tombstone of all) if (hides(tombstone, name, record)) return tombstone
  return undefined
}

export function contains(ranges: readonly NameRange[], name: string): boolean {
  const range = ranges.length === 1 ? ranges[0] : ranges[countWhile(ranges, ({ to }) => to <= name)]
  return range !== undefined && name >= range.from && name < range.to
}

/** Those that may hide a record of this range. */
export function overlapping(all: readonly Tombstone[], { gte, lt }: RecordRange): readonly Tombstone[] {
  if (all.length === 0) return all
  const [start, end] = [rowName(gte), rowName(lt)]
  return all.filter(({ ranges }) => (ranges[countWhile(ranges, ({ to }) => to <= start)]?.from ?? end) < end)
}

/** The ranges of a tombstone. Two of these must be apart, or one must lie within the other, as prefixes do. */
export function outermost(ranges: readonly RecordRange[]): readonly NameRange[] {
  const outer: NameRange[] = []
  const sorted = ranges.toSorted((left, right) => left.gte.compare(right.gte) || right.lt.compare(left.lt))
  for (const { gte, lt } of sorted) {
    const from = rowName(gte)
    if (from >= (outer.at(-1)?.to ?? '')) outer.push({ from, to: rowName(lt) })
  }
  return outer
}

export function boundsOf({ from, to }: NameRange): RecordRange {
  return { gte: Buffer.from(from, 'latin1'), lt: Buffer.from(to, 'latin1') }
}

export function tombstoneKey(revision: number): Buffer {
  const key = Buffer.concat([tableRange('tombstones').gte], 1 + 6)
  putUint48(key, 1, revision)
  return key
}

/** The bounds are in base64, because JSON takes six bytes for a control character. */
export function encodeTombstone({ stamp, expiryCutoff, ranges }: Tombstone): SealedRow {
  const { type, revision, time, by } = stamp
  return sealJson(tombstoneKey(revision), {
    stamp: { type, revision, time, by },
    expiryCutoff,
    ranges: ranges.map(({ from, to }) => ({ from: btoa(from), to: btoa(to) })),
  })
}

export function decodeTombstone(key: Uint8Array, value: Uint8Array): Tombstone {
  const { ranges, ...rest } = unsealJson(key, value) as Tombstone
  return { ...rest, ranges: ranges.map(({ from, to }) => ({ from: atob(from), to: atob(to) })) }
}
