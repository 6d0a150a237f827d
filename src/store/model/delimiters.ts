// Groups keys by delimiters, as a file system groups paths into directories.

export type Grouping = {
  readonly prefix?: Uint8Array | undefined
  /** None of them is empty. */
  readonly delimiters?: readonly Uint8Array[] | undefined
}

/**
 * The key up to the end of its first delimiter after `prefix`, as a view; undefined if it has none. The delimiter that ends first counts,
 * because only then do all keys that begin with the result have the same result.
 */
export function commonPrefix(key: Uint8Array, { prefix, delimiters }: Grouping): Buffer | undefined {
  if (delimiters === undefined) return undefined
  const bytes = Buffer.from(key.buffer, key.byteOffset, key.byteLength)
  let end = Number.POSITIVE_INFINITY
  for (const delimiter of delimiters) {
    const at = bytes.indexOf(delimiter, prefix?.length ?? 0)
    if (at !== -1) end = Math.min(end, at + delimiter.length)
  }
  return end > bytes.length ? undefined : bytes.subarray(0, end)
}
