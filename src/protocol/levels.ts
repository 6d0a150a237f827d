// The limits and responses of listings with a delimiter, and of counts.

/** How many delimiters a request may have, and the size of each. */
export const delimiterLimits = { count: 8, bytes: 64 } as const

export const countLimits = { defaultPrefixes: 100, prefixes: 1000 } as const

export type PrefixCount = { readonly prefix: string; readonly count: number; readonly bytes: number }

/** The keys of a range at `revision`. */
export type KeyCount = {
  readonly count: number
  /** The size of the keys and their values. */
  readonly bytes: number
  readonly revision: number
  /** Only with a delimiter: the largest prefixes by `bytes`, in descending order. */
  readonly prefixes?: readonly PrefixCount[]
}

/** The keys of a count that are in none of its `prefixes`. */
export function restOf({ count, bytes, prefixes = [] }: KeyCount): Omit<PrefixCount, 'prefix'> {
  return prefixes.reduce((rest, one) => ({ count: rest.count - one.count, bytes: rest.bytes - one.bytes }), {
    count,
    bytes,
  })
}
