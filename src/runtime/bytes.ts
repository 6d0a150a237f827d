// Converts and compares byte arrays.

/** Returns a Buffer that shares the memory of `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

/**
 * Whether two byte arrays are equal. An undefined `left`, which stands for a value that was not read, never
 * equals `right`.
 */
export function sameBytes(left: Uint8Array | undefined, right: Uint8Array): boolean {
  return left?.length === right.length && Buffer.compare(left, right) === 0
}
