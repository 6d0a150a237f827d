// Searches sorted lists.

/** Counts the leading items of a sorted list for which `predicate` is true, by binary search. */
export function countWhile<Item>(sorted: readonly Item[], predicate: (item: Item) => boolean): number {
  let low = 0
  for (let high = sorted.length; low < high;) {
    const middle = (low + high) >>> 1
    if (predicate(sorted[middle] as Item)) low = middle + 1
    else high = middle
  }
  return low
}
