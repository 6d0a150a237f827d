// A map from key ranges to values, in which a newer range replaces the parts of older ranges that it covers.

import type { KeyBounds } from './operations.ts'

/** The keys from `from` up to, but without, `to`. Both bounds are results of `sortableKey`. */
export type SortableRange = { readonly from: string; readonly to: string }

type Segment<Value> = SortableRange & { readonly value: Value }

/**
 * Converts a key so that `<` gives the cluster's order, which is that of UTF-8 bytes. `<` compares UTF-16
 * units, so the surrogates must move above U+E000 to U+FFFF.
 */
export function sortableKey(key: string): string {
  return key.replace(/[\ud800-\uffff]/g, (unit) =>
    String.fromCharCode(unit.charCodeAt(0) + (unit < '\ue000' ? 0x2000 : -0x800)),
  )
}

export function sortableRange({ prefix, start, end }: KeyBounds): SortableRange {
  const [first, from, to] = [sortableKey(prefix), sortableKey(start), sortableKey(end)]
  // In a sortable key U+FFFF is a low surrogate, with which no character begins.
  const afterPrefix = `${first}\uffff`
  return {
    from: start !== '' && from > first ? from : first,
    to: to !== '' && to < afterPrefix ? to : afterPrefix,
  }
}

export class RangeMap<Value> {
  /** Sorted, disjoint and not empty. */
  readonly #segments: Segment<Value>[] = []

  get isEmpty(): boolean {
    return this.#segments.length === 0
  }

  /** The value of the newest range that contains the sortable key. */
  get(key: string): Value | undefined {
    const segment = this.#segments[this.#countWhile(({ to }) => to <= key)]
    return segment !== undefined && segment.from <= key ? segment.value : undefined
  }

  /** Gives all keys of the range this value, and returns the values that they had. */
  set({ from, to }: SortableRange, value: Value): Value[] {
    if (from >= to) return []
    const [begin, end] = this.#indexesOf({ from, to })
    const replaced = this.#segments.slice(begin, end)
    const [first, last] = [replaced[0], replaced.at(-1)]
    const segments = [{ from, to, value }]
    if (first !== undefined && first.from < from) segments.unshift({ ...first, to: from })
    if (last !== undefined && last.to > to) segments.push({ ...last, from: to })
    this.#segments.splice(begin, end - begin, ...segments)
    return replaced.map((segment) => segment.value)
  }

  /** Removes what is left of a range that was set to this value. */
  delete(range: SortableRange, value: Value): void {
    const [begin, end] = this.#indexesOf(range)
    for (let index = end - 1; index >= begin; index--)
      if (this.#segments[index]?.value === value) this.#segments.splice(index, 1)
  }

  /** The index of the first segment that overlaps the range, and the index after the last. */
  #indexesOf(range: SortableRange): [begin: number, end: number] {
    return [this.#countWhile(({ to }) => to <= range.from), this.#countWhile(({ from }) => from < range.to)]
  }

  /** A binary search for the first segment that fails the test. */
  #countWhile(test: (segment: SortableRange) => boolean): number {
    let [low, high] = [0, this.#segments.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (test(this.#segments[middle] as SortableRange)) low = middle + 1
      else high = middle
    }
    return low
  }
}
