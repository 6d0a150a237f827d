// Fast helpers that read and write the fields of rows in place. For a few bytes, Buffer's methods spend most
// of their time on checks, views and native calls. These functions check nothing: the caller must provide
// enough space, and numbers in range.

/** Up to this many bytes, a JavaScript loop is faster than a native call. Copying a part needs a view too. */
const maxBytesToCopyInLoop = { whole: 8, part: 32 } as const

/** Writes a big-endian number, as all functions in this file do. Returns the offset after the number. */
export function putUint16(target: Uint8Array, at: number, value: number): number {
  target[at] = value >>> 8
  target[at + 1] = value
  return at + 2
}

export function putUint32(target: Uint8Array, at: number, value: number): number {
  target[at] = value >>> 24
  target[at + 1] = value >>> 16
  target[at + 2] = value >>> 8
  target[at + 3] = value
  return at + 4
}

export function putUint48(target: Uint8Array, at: number, value: number): number {
  const high = value / 2 ** 32
  target[at] = high >>> 8
  target[at + 1] = high
  target[at + 2] = value >>> 24
  target[at + 3] = value >>> 16
  target[at + 4] = value >>> 8
  target[at + 5] = value
  return at + 6
}

export function uint16At(source: Uint8Array, at: number): number {
  return ((source[at] ?? 0) << 8) | (source[at + 1] ?? 0)
}

export function uint48At(source: Uint8Array, at: number): number {
  return uint16At(source, at) * 2 ** 32 + uint16At(source, at + 2) * 2 ** 16 + uint16At(source, at + 4)
}

/** Copies `source` from the offset `from` to its end. Returns the offset after the copy. */
export function putBytes(target: Uint8Array, at: number, source: Uint8Array, from = 0): number {
  const size = source.length - from
  if (size <= (from === 0 ? maxBytesToCopyInLoop.whole : maxBytesToCopyInLoop.part))
    for (let n = 0; n < size; n++) target[at + n] = source[from + n] ?? 0
  else target.set(from === 0 ? source : new Uint8Array(source.buffer, source.byteOffset + from, size), at)
  return at + size
}

/** Writes one byte for each character. Returns the offset after them. */
export function putLatin1(target: Buffer, at: number, text: string): number {
  if (text.length > maxBytesToCopyInLoop.whole) return at + target.write(text, at, 'latin1')
  for (let n = 0; n < text.length; n++) target[at + n] = text.charCodeAt(n)
  return at + text.length
}

/** A cache of recently read strings. A hash of a string's bytes selects its slot. */
const recentStrings: string[] = new Array(256).fill('')

/** Reads a Latin-1 string that is likely to recur. An ASCII string may come from the cache of `asciiAt`. */
export function latin1At(source: Buffer, start: number, end: number): string {
  return asciiAt(source, start, end) ?? source.toString('latin1', start, end)
}

/**
 * Reads a string that is likely to recur, such as a content type or a store's name, and reuses the cached
 * string if possible. Returns undefined if the bytes are not ASCII.
 */
export function asciiAt(source: Buffer, start: number, end: number): string | undefined {
  const length = end - start
  const hashOfSampledBytes =
    (source[start] ?? 0) * 7 + (source[start + (length >> 1)] ?? 0) * 3 + (source[end - 1] ?? 0)
  const cacheIndex = (length * 31 + hashOfSampledBytes) & 255
  const cachedString = recentStrings[cacheIndex] ?? ''
  let isCacheHit = cachedString.length === length
  for (let n = 0; isCacheHit && n < length; n++) isCacheHit = cachedString.charCodeAt(n) === source[start + n]
  if (isCacheHit) return cachedString
  for (let at = start; at < end; at++) if ((source[at] ?? 0) >= 0x80) return undefined
  const text = source.toString('latin1', start, end)
  recentStrings[cacheIndex] = text
  return text
}
