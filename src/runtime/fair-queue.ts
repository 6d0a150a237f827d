// A queue that serves named groups round-robin, and the items of each group in the order of their arrival.
//
// A group with many items therefore delays another group by only one item in each round.

/** The queue is unbounded, so the caller must limit its size. An item must not be in the queue twice. */
export class FairQueue<T> {
  /** The groups that have items, in the order in which they will be served. */
  readonly #itemsByGroup = new Map<string, Set<T>>()
  readonly #groupByItem = new Map<T, string>()

  /** The number of items in all groups. */
  get size(): number {
    return this.#groupByItem.size
  }

  /** The items in the order of their arrival. The caller may delete items meanwhile. */
  [Symbol.iterator](): Iterator<T> {
    return this.#groupByItem.keys()
  }

  /** Adds an item to the end of its group. A group that had no items is served after all others. */
  push(group: string, item: T): void {
    if (this.#groupByItem.has(item)) throw new Error('The item is in the queue already')
    this.#groupByItem.set(item, group)
    const items = this.#itemsByGroup.get(group)
    if (items === undefined) this.#itemsByGroup.set(group, new Set([item]))
    else items.add(item)
  }

  /** Returns the item that `shift` would remove, or undefined if the queue is empty. */
  peek(): T | undefined {
    return this.#itemsByGroup.values().next().value?.values().next().value
  }

  /** The groups that have items, in the order in which they will be served. The list is a copy. */
  groups(): readonly string[] {
    return [...this.#itemsByGroup.keys()]
  }

  /** Returns the oldest item of a group, for a caller that must skip groups which cannot be served now. */
  oldestOf(group: string): T | undefined {
    return this.#itemsByGroup.get(group)?.values().next().value
  }

  /** Moves a group behind all other groups. Does nothing if the group has no items. */
  moveToBack(group: string): void {
    const items = this.#itemsByGroup.get(group)
    if (items === undefined) return
    this.#itemsByGroup.delete(group)
    this.#itemsByGroup.set(group, items)
  }

  /** Removes and returns the oldest item of the next group. That group is then served after all others. */
  shift(): T | undefined {
    const nextGroup = this.#itemsByGroup.entries().next().value
    if (nextGroup === undefined) return undefined
    const [group, items] = nextGroup
    const item = items.values().next().value as T
    this.#groupByItem.delete(item)
    items.delete(item)
    this.#itemsByGroup.delete(group)
    if (items.size > 0) this.#itemsByGroup.set(group, items)
    return item
  }

  /**
   * Removes an item, and returns whether it was in the queue. Its group keeps its place if it has other
   * items.
   */
  delete(item: T): boolean {
    const group = this.#groupByItem.get(item)
    if (group === undefined) return false
    this.#groupByItem.delete(item)
    const items = this.#itemsByGroup.get(group)
    items?.delete(item)
    if (items?.size === 0) this.#itemsByGroup.delete(group)
    return true
  }
}
