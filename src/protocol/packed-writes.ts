// The format in which many sets and deletes share one buffer, in a request and in the log. Integers are
// big-endian. The buffer is part of command version 12, so its format must never change.
//
//   writes   write...
//   write    key length u16 | value length u32 | key | value
//
// A delete has the value length 0xffffffff, and no value.

export const packedHeaderBytes = 6

/** The longest key that fits into the format. Every limit on keys is lower. */
export const maxPackedKeyBytes = 0xffff

const deleteMark = 0xffffffff

/**
 * Writes the header of a set, or of a delete if `valueBytes` is undefined. Returns the offset of the key,
 * which the caller must write.
 */
export function putPackedHeader(
  target: Uint8Array,
  at: number,
  keyBytes: number,
  valueBytes: number = deleteMark,
): number {
  target[at] = keyBytes >>> 8
  target[at + 1] = keyBytes
  target[at + 2] = valueBytes >>> 24
  target[at + 3] = valueBytes >>> 16
  target[at + 4] = valueBytes >>> 8
  target[at + 5] = valueBytes
  return at + packedHeaderBytes
}

/**
 * Calls `visit` for each write, with views of its key and value. A delete has no value. Returns false as
 * soon as it meets a write that is cut off.
 */
export function readPackedWrites(
  writes: Uint8Array,
  visit: (key: Uint8Array, value: Uint8Array | undefined) => void,
): boolean {
  const lengths = new DataView(writes.buffer, writes.byteOffset, writes.length)
  for (let at = 0; at < writes.length;) {
    const keyStart = at + packedHeaderBytes
    if (keyStart > writes.length) return false
    const keyEnd = keyStart + lengths.getUint16(at)
    const valueBytes = lengths.getUint32(at + 2)
    const isDelete = valueBytes === deleteMark
    at = isDelete ? keyEnd : keyEnd + valueBytes
    if (at > writes.length) return false
    visit(writes.subarray(keyStart, keyEnd), isDelete ? undefined : writes.subarray(keyEnd, at))
  }
  return true
}

/** Counts the writes, but stops at `max`. A write that is cut off may count too. */
export function countPackedWrites(writes: Uint8Array, max: number): number {
  const lengths = new DataView(writes.buffer, writes.byteOffset, writes.length)
  let count = 0
  for (let at = 0; at + packedHeaderBytes <= writes.length && count < max; count++) {
    const valueBytes = lengths.getUint32(at + 2)
    at += packedHeaderBytes + lengths.getUint16(at) + (valueBytes === deleteMark ? 0 : valueBytes)
  }
  return count
}

/**
 * The results of consecutive sets and deletes in a transaction's response. `packed` has one decimal digit for
 * each write, which is the sum of its `packedResultFlags`.
 */
export type PackedResults = { readonly packed: string }

export const packedResultFlags = { created: 1, changed: 2, deleted: 4 } as const
