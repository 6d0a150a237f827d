// Converts and compares byte arrays.

/** Returns a Buffer that shares the memory of `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

/**
 * Copies bytes that will be kept for long into memory of their own. A short copy by `Buffer.from` lies in Node's
 * pool, and retains a whole block of up to 64 KiB.
 */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  return Buffer.from(new Uint8Array(bytes).buffer)
}

/**
 * Whether two byte arrays are equal. An undefined `left`, which stands for a value that was not read, never
 * equals `right`.
 */
export function sameBytes(left: Uint8Array | undefined, right: Uint8Array): boolean {
  return left?.length === right.length && Buffer.compare(left, right) === 0
}

/** Memory for short-lived bytes. It keeps a view of each size, because a new view costs more than filling it. */
export class ScratchBuffer {
  readonly #memory = Buffer.alloc(512)
  readonly #viewsBySize = new Array<Buffer | undefined>(this.#memory.length + 1).fill(undefined)

  /** Returns a buffer with any content, which the next call may overwrite. */
  readonly ofSize = (size: number): Buffer => {
    if (size > this.#memory.length) return Buffer.allocUnsafe(size)
    this.#viewsBySize[size] ??= this.#memory.subarray(0, size)
    return this.#viewsBySize[size]
  }
}
