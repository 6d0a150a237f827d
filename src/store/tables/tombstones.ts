// Keeps the tombstones of large range deletes in memory, and reads the tombstones of a state in LevelDB.

import assert from 'node:assert/strict'
import type { RowWriter } from '../engine/digest.ts'
import type { Rows } from '../engine/level.ts'
import { StateCorruptError } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import type { Meta } from '../rows/rows.ts'
import {
  decodeTombstone,
  encodeTombstone,
  isInAnyTombstoneRange,
  keyRangeOf,
  nameRangeOf,
  overlappingTombstones,
  type RowNameRange,
  rangeOfRow,
  rangesContain,
  subtractRanges,
  type Tombstone,
  tombstoneKey,
  unionOfRanges,
} from '../rows/tombstone.ts'

export class TombstoneTable {
  readonly #rowWriter: RowWriter
  #tombstones: readonly Tombstone[] = []
  #collectedTo: string | undefined
  /**
   * A cache that lets listings and deletes skip the rows that a range delete has hidden. For each tombstone
   * that this process has added, it lists the rows in the deleted ranges that may still be visible. A list is
   * dropped when it gets too long. The cache affects only speed.
   */
  readonly #visibleRowsByTombstone = new WeakMap<
    Tombstone,
    { readonly visibleRowNames: Set<string>; readonly maxVisibleRows: number }
  >()

  constructor(rowWriter: RowWriter, collectedTo?: string) {
    this.#rowWriter = rowWriter
    this.#collectedTo = collectedTo
  }

  /**
   * All tombstones, oldest first. A change creates a new list, so a reader can keep the old list while it
   * waits for a row.
   */
  get all(): readonly Tombstone[] {
    return this.#tombstones
  }

  /** The fields of the metadata row that describe the tombstones. */
  get meta(): Pick<Meta, 'tombstones' | 'collectedTo'> {
    const revisions = this.#tombstones.map(({ deletion }) => deletion.revision)
    return { tombstones: revisions.length === 0 ? undefined : revisions, collectedTo: this.#collectedTo }
  }

  load(key: Uint8Array, value: Uint8Array): void {
    this.#tombstones = [...this.#tombstones, decodeTombstone(key, value)]
  }

  /**
   * Adds a tombstone. `visibleRowNames` are the rows in its ranges that stay visible. The list must be
   * complete, unless it has more than `maxVisibleRows` items. Such a long list is ignored.
   */
  add(tombstone: Tombstone, visibleRowNames: readonly string[], maxVisibleRows: number): void {
    this.#tombstones = [...this.#tombstones, tombstone]
    this.#rowWriter.writeTableRow(encodeTombstone(tombstone))
    if (visibleRowNames.length <= maxVisibleRows)
      this.#visibleRowsByTombstone.set(tombstone, {
        visibleRowNames: new Set(visibleRowNames),
        maxVisibleRows,
      })
  }

  /**
   * Call this for every record that is written. A tombstone hides only older records, so a new record in its
   * ranges must be added to its list of visible rows.
   */
  recordWrite(name: string): void {
    if (!isInAnyTombstoneRange(this.#tombstones, name)) return
    for (const tombstone of this.#tombstones) {
      const trackedRows = rangesContain(tombstone.ranges, name)
        ? this.#visibleRowsByTombstone.get(tombstone)
        : undefined
      if (
        trackedRows !== undefined &&
        trackedRows.visibleRowNames.add(name).size > trackedRows.maxVisibleRows
      )
        this.#visibleRowsByTombstone.delete(tombstone)
    }
  }

  /**
   * Returns the sorted key ranges that contain only deleted rows, according to the tombstones that overlap
   * `range`. Tombstones in `visited` are skipped, and the tombstones that are used are added to it.
   */
  knownHiddenRanges(
    range: RecordRange,
    visited: Set<object>,
    tombstones = this.#tombstones,
  ): readonly RowNameRange[] {
    const hiddenRanges = overlappingTombstones(tombstones, range).flatMap((tombstone) => {
      const visibleRowNames = this.#visibleRowsByTombstone.get(tombstone)?.visibleRowNames
      if (visibleRowNames === undefined || visited.has(tombstone)) return []
      visited.add(tombstone)
      return subtractRanges(tombstone.ranges, [...visibleRowNames].sort().map(rangeOfRow))
    })
    return unionOfRanges(hiddenRanges)
  }

  /**
   * Returns the parts of a range that may contain visible rows, in order. `tombstones` are the tombstones of
   * the state that is being read.
   */
  subrangesToRead(range: RecordRange, tombstones = this.#tombstones): readonly RecordRange[] {
    const hiddenRanges = this.knownHiddenRanges(range, new Set(), tombstones)
    return hiddenRanges.length === 0
      ? [range]
      : subtractRanges([nameRangeOf(range)], hiddenRanges).map(keyRangeOf)
  }

  /**
   * Adds a tombstone that exists only in memory, until the returned function is called. A command that
   * deletes a range row by row uses it, so that readers see the whole range vanish at once.
   */
  addTemporarily(tombstone: Tombstone): () => void {
    const previousTombstones = this.#tombstones
    this.#tombstones = [...previousTombstones, tombstone]
    return () => {
      this.#tombstones = previousTombstones
    }
  }

  /**
   * Records the progress of removing the rows that the oldest tombstone hides: all such rows before
   * `nextRowName` are gone. If `nextRowName` is undefined, no hidden row is left, and the tombstone is
   * deleted.
   */
  recordRemovalProgress(nextRowName: string | undefined): void {
    const [oldestTombstone, ...laterTombstones] = this.#tombstones
    assert(oldestTombstone !== undefined, 'A collectRange can only advance while a tombstone exists')
    this.#collectedTo = nextRowName
    if (nextRowName !== undefined) return
    this.#tombstones = laterTombstones
    this.#rowWriter.writeTableRow({ key: tombstoneKey(oldestTombstone.deletion.revision), value: undefined })
  }
}

/**
 * Reads the tombstones that this metadata row lists, oldest first. Tombstones in `loadedTombstones` are
 * reused instead of being read.
 */
export async function readTombstones(
  rows: Pick<Rows, 'get'>,
  meta: Meta,
  loadedTombstones: readonly Tombstone[] = [],
): Promise<readonly Tombstone[]> {
  const tombstones: Tombstone[] = []
  for (const revision of meta.tombstones ?? [])
    tombstones.push(
      loadedTombstones.find(({ deletion }) => deletion.revision === revision) ??
        (await readTombstone(rows, revision)),
    )
  return tombstones
}

async function readTombstone(rows: Pick<Rows, 'get'>, revision: number): Promise<Tombstone> {
  const key = tombstoneKey(revision)
  const row = await rows.get(key)
  if (row !== undefined) return decodeTombstone(key, row)
  throw new StateCorruptError(
    `The state on this disk is corrupt: the tombstone of revision ${revision} is missing.`,
  )
}
