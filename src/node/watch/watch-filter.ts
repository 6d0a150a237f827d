// The keys and prefixes that a watcher has subscribed to, in their stored form and without overlaps.

/** The keys and prefixes of a watch query. If both lists are empty, the query covers all keys. */
type WatchedKeys = { readonly prefixes: readonly Uint8Array[]; readonly keys: readonly Uint8Array[] }

/**
 * A watched part of a store: one key, or all keys with a prefix. `bytes` is the key as the client sees it,
 * without the prefix that separates the users of an app's store.
 */
export type WatchedRange = { readonly type: 'key' | 'prefix'; readonly bytes: Uint8Array }

export class WatchFilter {
  /**
   * The length in bytes of the key prefix that separates one user or bot from the others in an app's store.
   * The watcher does not see this prefix.
   */
  readonly namespacePrefixLength: number
  /** The watched ranges in byte order. No range covers another. */
  readonly ranges: readonly WatchedRange[]
  /** The watched keys and prefixes as they are stored, as strings with one character per byte. */
  readonly keys: ReadonlySet<string>
  readonly prefixes: readonly string[]

  constructor(namespace: Uint8Array, { prefixes, keys }: WatchedKeys) {
    this.namespacePrefixLength = namespace.length
    this.ranges = disjointRanges(prefixes.length + keys.length === 0 ? [Buffer.alloc(0)] : prefixes, keys)
    const storedKeysOf = (type: WatchedRange['type']) =>
      this.ranges
        .filter((range) => range.type === type)
        .map(({ bytes }) => Buffer.concat([namespace, bytes]).toString('latin1'))
    this.keys = new Set(storedKeysOf('key'))
    this.prefixes = storedKeysOf('prefix')
  }

  /** Whether a key is watched. `name` is the stored key, as a string with one character per byte. */
  matches(name: string): boolean {
    return this.keys.has(name) || this.prefixes.some((prefix) => name.startsWith(prefix))
  }
}

/** Converts a key to the form that `matches` expects: a string with one character per byte. */
export function keyAsLatin1(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1')
}

function disjointRanges(
  prefixes: readonly Uint8Array[],
  keys: readonly Uint8Array[],
): readonly WatchedRange[] {
  const allRanges: readonly WatchedRange[] = [
    ...prefixes.map((bytes) => ({ type: 'prefix', bytes }) as const),
    ...keys.map((bytes) => ({ type: 'key', bytes }) as const),
  ]
  // Sort each prefix before everything that it covers, including the key with the same bytes.
  const sortedRanges = allRanges.toSorted((left, right) => {
    const order = Buffer.compare(left.bytes, right.bytes)
    return order === 0 ? Number(left.type === 'key') - Number(right.type === 'key') : order
  })
  const keptRanges: WatchedRange[] = []
  for (const range of sortedRanges) {
    const previousRange = keptRanges.at(-1)
    if (previousRange === undefined || !covers(previousRange, range.bytes)) keptRanges.push(range)
  }
  // Comparing with the previous range is enough, because everything that a prefix covers follows it directly.
  return keptRanges
}

function covers({ type, bytes }: WatchedRange, other: Uint8Array): boolean {
  const shouldCompareOnlyPrefix = type === 'prefix' && other.length >= bytes.length
  return Buffer.compare(bytes, shouldCompareOnlyPrefix ? other.subarray(0, bytes.length) : other) === 0
}
