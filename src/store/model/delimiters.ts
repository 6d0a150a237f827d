// Groups keys by delimiters, as a file system groups paths into directories.

export type DelimiterOptions = {
  readonly prefix?: Uint8Array | undefined
  /** The delimiters. None is empty. */
  readonly delimiters?: readonly Uint8Array[] | undefined
}

/**
 * Returns the "directory" of a key: the key up to and including its first delimiter after `prefix`, as a
 * view. Returns undefined if no delimiter occurs there.
 *
 * If several delimiters match, the match that ends first wins. So every key that begins with the result has
 * the same result, and a listing can skip all these keys with one seek.
 */
export function commonPrefix(key: Uint8Array, { prefix, delimiters }: DelimiterOptions): Buffer | undefined {
  if (delimiters === undefined) return undefined
  const bytes = Buffer.from(key.buffer, key.byteOffset, key.byteLength)
  let end = Number.POSITIVE_INFINITY
  for (const delimiter of delimiters) {
    const at = bytes.indexOf(delimiter, prefix?.length ?? 0)
    if (at !== -1) end = Math.min(end, at + delimiter.length)
  }
  return end > bytes.length ? undefined : bytes.subarray(0, end)
}
