// Range tombstones. A tombstone hides the key ranges that one command has deleted, until their rows are
// removed (`safety.md`, rule 22).

import { countWhile } from '../../runtime/binary-search.ts'
import { isExpired } from '../model/expiry.ts'
import type { ChangeInfo } from '../model/history.ts'
import { encode, u48 } from './layout.ts'
import { rowName, type StoredRecord } from './record.ts'
import type { RecordRange } from './record-range.ts'
import { tables } from './row-keys.ts'
import { type SealedRow, sealJson, unsealJson } from './rows.ts'

/** A range of LevelDB keys in string form (`rowName`), from `from`, inclusive, to `to`, exclusive. */
export type RowNameRange = { readonly from: string; readonly to: string }

/**
 * An immutable range tombstone. `deletion` has the revision, time and author of the command that deleted the
 * ranges. `expiryCutoff` is the log time up to which records had already expired at that command.
 */
export type Tombstone = {
  readonly deletion: ChangeInfo
  readonly expiryCutoff: number
  /** The deleted ranges, sorted and disjoint. */
  readonly ranges: readonly RowNameRange[]
}

/** A tombstone on disk, where the released format stores `deletion` as `stamp`. */
type StoredTombstone = Omit<Tombstone, 'deletion'> & { readonly stamp: ChangeInfo }

type RecordVersion = Pick<StoredRecord, 'revision' | 'expires'>

/**
 * Whether the range delete that left this tombstone has deleted this record. That is so if the record lies in
 * one of the ranges, is older than the delete, and had not expired before the delete.
 */
export function tombstoneHides(
  { deletion, expiryCutoff, ranges }: Tombstone,
  name: string,
  record: RecordVersion,
): boolean {
  return (
    record.revision < deletion.revision && !isExpired(record, expiryCutoff) && rangesContain(ranges, name)
  )
}

/**
 * Returns the tombstone that hides this record, if any. `tombstones` is sorted with the oldest tombstone
 * first.
 */
export function findHidingTombstone(
  tombstones: readonly Tombstone[],
  name: string,
  record: RecordVersion,
): Tombstone | undefined {
  return isInAnyTombstoneRange(tombstones, name)
    ? tombstones.find((tombstone) => tombstoneHides(tombstone, name, record))
    : undefined
}

/**
 * Caches the union of the ranges for each list of tombstones, so that a row outside all ranges costs only one
 * binary search.
 */
const rangeUnionCache = new WeakMap<readonly Tombstone[], readonly RowNameRange[]>()

/**
 * Whether the row name lies in a range of any of these tombstones. The list must be immutable, because it is
 * a cache key.
 */
export function isInAnyTombstoneRange(tombstones: readonly Tombstone[], name: string): boolean {
  if (tombstones.length < 2) return tombstones[0] !== undefined && rangesContain(tombstones[0].ranges, name)
  let union = rangeUnionCache.get(tombstones)
  if (union === undefined) {
    union = unionOfRanges(tombstones.flatMap(({ ranges }) => ranges))
    rangeUnionCache.set(tombstones, union)
  }
  return rangesContain(union, name)
}

export function rangesContain(ranges: readonly RowNameRange[], name: string): boolean {
  const range = ranges.length === 1 ? ranges[0] : ranges[countWhile(ranges, ({ to }) => to <= name)]
  return range !== undefined && name >= range.from && name < range.to
}

/** Returns the tombstones that overlap this range of rows. */
export function overlappingTombstones(
  tombstones: readonly Tombstone[],
  { gte, lt }: RecordRange,
): readonly Tombstone[] {
  if (tombstones.length === 0) return tombstones
  const start = rowName(gte)
  const end = rowName(lt)
  return tombstones.filter(
    ({ ranges }) => (ranges[countWhile(ranges, ({ to }) => to <= start)]?.from ?? end) < end,
  )
}

/** Returns the union of the ranges, sorted and disjoint. */
export function unionOfRanges(ranges: readonly RowNameRange[]): readonly RowNameRange[] {
  const mergedRanges: { from: string; to: string }[] = []
  for (const { from, to } of ranges.toSorted((left, right) => (left.from < right.from ? -1 : 1))) {
    const lastRange = mergedRanges.at(-1)
    if (lastRange === undefined || from > lastRange.to) mergedRanges.push({ from, to })
    else if (to > lastRange.to) lastRange.to = to
  }
  return mergedRanges
}

/** Subtracts `rangesToRemove` from the disjoint `ranges`. Both lists must be sorted by `from`. */
export function subtractRanges(
  ranges: readonly RowNameRange[],
  rangesToRemove: readonly RowNameRange[],
): RowNameRange[] {
  const remainingRanges: RowNameRange[] = []
  /** All names before this name have been processed. */
  let processedUpToName = ''
  let at = 0
  for (const { from, to } of ranges) {
    if (processedUpToName < from) processedUpToName = from
    for (
      let removedRange = rangesToRemove[at];
      removedRange !== undefined && removedRange.from < to;
      removedRange = rangesToRemove[++at]
    ) {
      if (processedUpToName < removedRange.from)
        remainingRanges.push({ from: processedUpToName, to: removedRange.from })
      if (processedUpToName < removedRange.to) processedUpToName = removedRange.to
    }
    if (processedUpToName < to) remainingRanges.push({ from: processedUpToName, to })
  }
  return remainingRanges
}

/** Returns the range that contains only this row. Appending a zero byte gives the next possible name. */
export function rangeOfRow(name: string): RowNameRange {
  return { from: name, to: `${name}\0` }
}

export function nameRangeOf({ gte, lt }: RecordRange): RowNameRange {
  return { from: rowName(gte), to: rowName(lt) }
}

export function keyRangeOf({ from, to }: RowNameRange): RecordRange {
  return { gte: Buffer.from(from, 'latin1'), lt: Buffer.from(to, 'latin1') }
}

export function tombstoneKey(revision: number): Buffer {
  return encode(u48, revision, [tables.tombstones])
}

/**
 * Encodes a tombstone as JSON. The bounds are in base64, because JSON needs six bytes for a control
 * character.
 */
export function encodeTombstone({ deletion, expiryCutoff, ranges }: Tombstone): SealedRow {
  const { type, revision, time, by } = deletion
  return sealJson(tombstoneKey(revision), {
    stamp: { type, revision, time, by },
    expiryCutoff,
    ranges: ranges.map(({ from, to }) => ({ from: btoa(from), to: btoa(to) })),
  })
}

export function decodeTombstone(key: Uint8Array, value: Uint8Array): Tombstone {
  const { stamp, expiryCutoff, ranges } = unsealJson(key, value) as StoredTombstone
  return {
    deletion: stamp,
    expiryCutoff,
    ranges: ranges.map(({ from, to }) => ({ from: atob(from), to: atob(to) })),
  }
}

/** Converts an unfinished range delete of an old state (`Meta.unfinished`) into a tombstone. */
export function tombstoneOfRemoval({ stamp, expiryCutoff, ranges }: StoredTombstone): Tombstone {
  return { deletion: stamp, expiryCutoff, ranges }
}
