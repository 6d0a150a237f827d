// A set that keeps its items in order, as a list of short sorted arrays called runs. Adding, deleting and
// seeking cost about the same at any size.

import assert from 'node:assert/strict'
import { countWhile } from '../../runtime/binary-search.ts'

/** A run with more items than this is split, because an insertion shifts the rest of its run. */
const maxRunLength = 256

/**
 * A position in the set: the index of a run, the run itself, and an index within the run. An empty set has no
 * run.
 */
type SetPosition<Item> = {
  readonly runIndex: number
  readonly run: Item[] | undefined
  readonly indexInRun: number
}

export class SortedSet<Item> {
  readonly #compare: (left: Item, right: Item) => number
  /** The runs in sorted order. No run is empty. */
  readonly #runs: Item[][] = []

  /**
   * `compare` must return 0 only for the same item. Delete an item before changing a field that affects its
   * order.
   */
  constructor(compare: (left: Item, right: Item) => number) {
    this.#compare = compare
  }

  get first(): Item | undefined {
    return this.#runs[0]?.[0]
  }

  add(item: Item): void {
    const { runIndex, run, indexInRun } = this.#seek((other) => this.#compare(other, item) >= 0)
    if (run === undefined) {
      this.#runs.push([item])
      return
    }
    run.splice(indexInRun, 0, item)
    if (run.length > maxRunLength) this.#runs.splice(runIndex + 1, 0, run.splice(maxRunLength / 2))
  }

  delete(item: Item): void {
    const { runIndex, run, indexInRun } = this.#positionOf(item)
    run.splice(indexInRun, 1)
    if (run.length === 0) this.#runs.splice(runIndex, 1)
  }

  /** Replaces an item in place. `successor` must sort at the same position. */
  replace(item: Item, successor: Item): void {
    const { run, indexInRun } = this.#positionOf(item)
    run[indexInRun] = successor
  }

  /**
   * Deletes the given items, and yields after each run. For a large part of the set this is faster than
   * `delete`. Do not add items meanwhile.
   */
  *deleteAll(items: { has(item: unknown): boolean }): Generator<void, void> {
    for (let runIndex = this.#runs.length - 1; runIndex >= 0; runIndex--) {
      const remainingItems = this.#runs[runIndex]?.filter((item) => !items.has(item)) ?? []
      this.#runs.splice(runIndex, 1, ...(remainingItems.length > 0 ? [remainingItems] : []))
      yield
    }
  }

  /**
   * Iterates in order, starting at the first item for which `isAtOrAfterStart` is true. `isAtOrAfterStart`
   * must be true for all later items too. Do not change the set meanwhile.
   */
  *from(isAtOrAfterStart: (item: Item) => boolean): Generator<Item, void> {
    let { runIndex, run, indexInRun } = this.#seek(isAtOrAfterStart)
    while (run !== undefined) {
      for (; indexInRun < run.length; indexInRun++) yield run[indexInRun] as Item
      runIndex += 1
      run = this.#runs[runIndex]
      indexInRun = 0
    }
  }

  #positionOf(item: Item): SetPosition<Item> & { readonly run: Item[] } {
    const { runIndex, run, indexInRun } = this.#seek((other) => this.#compare(other, item) >= 0)
    assert(run !== undefined && run[indexInRun] === item, 'Only an item of the set is deleted or replaced')
    return { runIndex, run, indexInRun }
  }

  /**
   * Returns the position of the first item for which `isAtOrAfterStart` is true, or else the end of the last
   * run.
   */
  #seek(isAtOrAfterStart: (item: Item) => boolean): SetPosition<Item> {
    const runs = this.#runs
    const firstMatchingRunIndex = countWhile(
      runs,
      (candidate) => !isAtOrAfterStart(candidate[candidate.length - 1] as Item),
    )
    const runIndex = Math.min(firstMatchingRunIndex, runs.length - 1)
    const run = runs[runIndex]
    return {
      runIndex,
      run,
      indexInRun: run === undefined ? 0 : countWhile(run, (item) => !isAtOrAfterStart(item)),
    }
  }
}

/** Compares texts by UTF-16 code units, never by locale. For ASCII that is byte order. */
export function compareText(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0
}
