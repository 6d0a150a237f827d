// The ranges that one command has deleted. Their keys disappear for all readers at once, and `removals.ts` removes their rows afterwards.

import { isGrowing } from '../commands/commands.ts'
import type { RowLocation } from '../engine/overlay.ts'
import type { ChangeStamp } from '../model/history.ts'
import { maxNumberBytes } from '../model/operations.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import type { RemovalRow } from '../rows/unfinished.ts'
import type { OpenStore } from '../tables/stores.ts'
import type { KeyList } from './key-list.ts'
import { countWhile } from './ranges.ts'
import type { Step } from './steps.ts'

/** The keys in a range, read without values. */
export type RangeKeys = {
  /** The row keys of the records to delete, in order. */
  readonly keys: KeyList
  /** False if there are more keys than one command may delete. */
  readonly whole: boolean
  readonly bounds: RecordRange | undefined
  /** The names of records that may lie in the range, but are not deleted with it. Those that have expired are among them. */
  readonly spared: ReadonlySet<string>
  /** The size of the keys and their values. Undefined unless a quota depends on it. */
  readonly bytes?: number | undefined
}

type StoreRange = { readonly store: OpenStore; readonly bounds: RecordRange }

export type DeletedRange = StoreRange & Pick<RangeKeys, 'keys' | 'spared' | 'bytes'>

/** `from` and `to` are the names of its bounds. */
type NamedRange = StoreRange & { readonly from: string; readonly to: string }

type RemovalOptions = {
  /** Two ranges are apart, or one lies within the other. */
  readonly ranges: readonly StoreRange[]
  /** See `RangeKeys`. */
  readonly spared: ReadonlySet<string>
  /** About how many rows it removes. */
  readonly rows: number
  readonly stamp: ChangeStamp
  /** That of the command. */
  readonly expiryCutoff: number
}

export class Removal {
  /** In order, and apart from each other. */
  readonly ranges: readonly NamedRange[]
  readonly rows: number
  readonly stamp: ChangeStamp
  /** The stores whose history keeps these deletes. */
  readonly keeping = new Set<OpenStore>()
  readonly #expiryCutoff: number
  readonly #spared: ReadonlySet<string>
  /** Rows that were removed before the others, because a command concerned them. They may have been written again since. */
  readonly #ahead = new Set<string>()

  constructor({ ranges, spared, rows, stamp, expiryCutoff }: RemovalOptions) {
    this.ranges = outermost(ranges)
    this.rows = rows
    this.stamp = stamp
    this.#spared = spared
    this.#expiryCutoff = expiryCutoff
  }

  /** Whether the row with this name, if it exists, must be removed. Until then it is hidden from all readers. */
  takes(name: string): boolean {
    return this.storeAt(name) !== undefined && !this.#ahead.has(name) && !this.#spared.has(name)
  }

  /** The store of the range in which this name lies. */
  storeAt(name: string): OpenStore | undefined {
    const range = this.ranges[countWhile(this.ranges, ({ to }) => to <= name)]
    return range !== undefined && name >= range.from ? range.store : undefined
  }

  concerns(store: number): boolean {
    return this.ranges.some((range) => range.store.number === store)
  }

  /**
   * Whether steps that concern these records must wait for this removal, because the store's size still includes some of its rows. How many
   * differs between members, so no refusal may depend on them (rule 33).
   */
  mayDecideQuota(steps: readonly Step[], locations: readonly RowLocation[]): boolean {
    const stores = new Set(this.ranges.map(({ store }) => store))
    return [...stores].some((store) => mayExceedBytes(store, steps, locations))
  }

  /** From now on the row with this name is no longer hidden. */
  passOver(name: string): void {
    this.#ahead.add(name)
  }

  /** What a start needs to go on with it. */
  toRow(): RemovalRow {
    const ranges = this.ranges.map(({ store, from, to }) => ({
      store: store.number,
      from,
      to,
      isKept: this.keeping.has(store),
    }))
    return { stamp: this.stamp, expiryCutoff: this.#expiryCutoff, ranges }
  }
}

function outermost(ranges: readonly StoreRange[]): readonly NamedRange[] {
  const sorted = ranges.toSorted(
    ({ bounds: left }, { bounds: right }) =>
      Buffer.compare(left.gte, right.gte) || Buffer.compare(right.lt, left.lt),
  )
  const outer: NamedRange[] = []
  for (const { store, bounds } of sorted) {
    const from = rowName(bounds.gte)
    if (from >= (outer.at(-1)?.to ?? '')) outer.push({ store, bounds, from, to: rowName(bounds.lt) })
  }
  return outer
}

function mayExceedBytes(
  { definition, number, bytes }: OpenStore,
  steps: readonly Step[],
  locations: readonly RowLocation[],
): boolean {
  if (definition.maxBytes === undefined) return false
  const own = locations.filter(({ key }) => key.readUInt32BE(1) === number)
  const writes = steps.filter((step) => step.type === 'command').filter(({ command }) => isGrowing(command))
  if (own.length === 0 || writes.length === 0) return false
  const keyBytes = own.reduce((sum, { key }) => sum + key.length + maxNumberBytes, 0)
  return writes.reduce((sum, { size }) => sum + size, bytes + keyBytes) > definition.maxBytes
}
