// Keeps small rows that wait for a large batch. In Node's pool of buffers each would keep its neighbours in memory too, such as copies of long keys.
// A row of 100 bytes for a key of 1,000 then takes 1,230 bytes instead of 215 (measured).

const slabBytes = 64 * 1024

export class Slabs {
  #slab = Buffer.alloc(0)
  #used = 0

  /** Returns a copy that shares its memory only with other such copies. */
  keep(bytes: Uint8Array): Buffer {
    if (this.#used + bytes.length > this.#slab.length) {
      this.#slab = Buffer.allocUnsafeSlow(Math.max(slabBytes, bytes.length))
      this.#used = 0
    }
    this.#slab.set(bytes, this.#used)
    this.#used += bytes.length
    return this.#slab.subarray(this.#used - bytes.length, this.#used)
  }
}
