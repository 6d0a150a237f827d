// A slab allocator for small rows that stay in memory until a large batch is written.
//
// Node allocates small buffers from shared blocks, and one live buffer keeps its whole block in memory,
// including the garbage around it. A row of 100 bytes with a key of 1,000 bytes would then take 1,230 bytes
// instead of 215 (measured). A slab contains only rows, so it wastes no memory.

const slabBytes = 64 * 1024

export class SlabAllocator {
  #slab = Buffer.alloc(0)
  #usedBytes = 0

  /** Copies the bytes into a slab, which contains only other copies made by this method. */
  copy(bytes: Uint8Array): Buffer {
    if (this.#usedBytes + bytes.length > this.#slab.length) {
      this.#slab = Buffer.allocUnsafeSlow(Math.max(slabBytes, bytes.length))
      this.#usedBytes = 0
    }
    this.#slab.set(bytes, this.#usedBytes)
    this.#usedBytes += bytes.length
    return this.#slab.subarray(this.#usedBytes - bytes.length, this.#usedBytes)
  }
}
