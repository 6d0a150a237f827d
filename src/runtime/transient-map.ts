// A map that lives long, for entries that live for milliseconds.
//
// A Map makes a new table every few changes. Once one table is in V8's old generation, all later ones are made there. Each dead table keeps
// what its entries lead to, such as whole requests, until the next full collection. So this map is copied now and then, which makes it young.
// 50,000 entries of 250 bytes then leave 0.2 MB in the old generation instead of 17 MB (measured).

/** The map is copied after so many entries were added, and four more for each that it has. */
const minAdded = 256

/** Like `Map`. An iterator must not be used after a `set`. */
export class TransientMap<Key, Value> {
  #map = new Map<Key, Value>()
  #added = 0

  get size(): number {
    return this.#map.size
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key)
  }

  set(key: Key, value: Value): void {
    if (++this.#added > minAdded + 4 * this.#map.size) {
      this.#map = new Map(this.#map)
      this.#added = 0
    }
    this.#map.set(key, value)
  }

  delete(key: Key): void {
    this.#map.delete(key)
  }

  clear(): void {
    this.#map.clear()
  }

  /** In the order in which they were added. */
  values(): Iterable<Value> {
    return this.#map.values()
  }
}
