// Deletes a range of keys. The keys disappear for all readers at once. Their rows are removed afterwards, in parallel
// with later commands.

import { isGrowing } from '../commands/commands.ts'
import type { RowLocation } from '../engine/overlay.ts'
import type { ChangeStamp } from '../model/history.ts'
import { maxNumberBytes } from '../model/operations.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import type { OpenStore } from '../tables/stores.ts'
import type { Step } from './steps.ts'

/** The keys in the range of a `deleteRange`, read without values. */
export type RangeKeys = {
  /** The row keys of the records to delete, in order. */
  readonly keys: readonly Buffer[]
  /** False if there are more keys than one command may delete. */
  readonly whole: boolean
  readonly bounds: RecordRange | undefined
  /** The names of the records that have already expired. An `expire` removes them. */
  readonly expired: ReadonlySet<string>
}

/** A deleted range whose rows are still being removed. */
export class Removal {
  readonly store: OpenStore
  readonly bounds: RecordRange
  /** Undefined unless the history of the store keeps these deletes. */
  readonly stamp: ChangeStamp | undefined
  readonly #expired: ReadonlySet<string>
  readonly #from: string
  readonly #to: string
  /** Rows that were removed before the others, because a command concerned them. They may have been written again since. */
  readonly #ahead = new Set<string>()

  constructor(
    store: OpenStore,
    bounds: RecordRange,
    expired: ReadonlySet<string>,
    stamp: ChangeStamp | undefined,
  ) {
    this.stamp = stamp
    this.store = store
    this.bounds = bounds
    this.#expired = expired
    this.#from = rowName(bounds.gte)
    this.#to = rowName(bounds.lt)
  }

  /** Whether the row with this name is hidden from all readers. */
  covers(name: string): boolean {
    return name >= this.#from && name < this.#to && !this.#ahead.has(name)
  }

  /** Whether the row with this name, if it exists, must be removed with the range. */
  takes(name: string): boolean {
    return this.covers(name) && !this.#expired.has(name)
  }

  /**
   * Whether steps that concern these records must wait for this removal, because the store's size still includes some of its rows. How many
   * differs between members, so no refusal may depend on them (rule 33).
   */
  mayDecideQuota(steps: readonly Step[], locations: readonly RowLocation[]): boolean {
    const { definition, number, bytes } = this.store
    if (definition.maxBytes === undefined) return false
    const own = locations.filter(({ key }) => key.readUInt32BE(1) === number)
    const writes = steps.filter((step) => step.type === 'command').filter(({ command }) => isGrowing(command))
    if (own.length === 0 || writes.length === 0) return false
    const keyBytes = own.reduce((sum, { key }) => sum + key.length + maxNumberBytes, 0)
    return writes.reduce((sum, { size }) => sum + size, bytes + keyBytes) > definition.maxBytes
  }

  /** From now on the row with this name is no longer hidden. */
  passOver(name: string): void {
    this.#ahead.add(name)
  }
}
