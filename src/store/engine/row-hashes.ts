// The hashes of many rows, by row name. They lie in one array, because the garbage collector would have to visit two objects for each.

import type { RowHash } from '../rows/row-hash.ts'

const lanes = 4

export class RowHashes {
  /** The position of each hash in `#numbers`. */
  readonly #positions = new Map<string, number>()
  #numbers = new Int32Array(256 * lanes)
  /** The positions of deleted hashes. They are used again first. */
  readonly #free: number[] = []

  get(name: string): RowHash | undefined {
    const at = this.#positions.get(name)
    if (at === undefined) return undefined
    const numbers = this.#numbers
    return [numbers[at] ?? 0, numbers[at + 1] ?? 0, numbers[at + 2] ?? 0, numbers[at + 3] ?? 0]
  }

  set(name: string, hash: RowHash): void {
    const at = this.#positions.get(name) ?? this.#add(name)
    this.#numbers.set(hash, at)
  }

  delete(name: string): void {
    const at = this.#positions.get(name)
    if (at === undefined) return
    this.#positions.delete(name)
    this.#free.push(at)
  }

  #add(name: string): number {
    const at = this.#free.pop() ?? this.#positions.size * lanes
    if (at === this.#numbers.length) {
      const larger = new Int32Array(2 * at)
      larger.set(this.#numbers)
      this.#numbers = larger
    }
    this.#positions.set(name, at)
    return at
  }
}
