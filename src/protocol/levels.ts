// The limits and responses of listings with a delimiter, and of counts.

import * as Type from './json-schema.ts'
import { StreamError } from './problem.ts'

/** How many delimiters a request may have, and the size of each. */
export const delimiterLimits = { count: 8, bytes: 64 } as const

export const countLimits = { defaultPrefixes: 100, prefixes: 1000 } as const

/** The keys of a count that are in none of its `prefixes`. */
export function restOf({ count, bytes, prefixes = [] }: KeyCount): Omit<PrefixCount, 'prefix'> {
  return prefixes.reduce((rest, one) => ({ count: rest.count - one.count, bytes: rest.bytes - one.bytes }), {
    count,
    bytes,
  })
}

const size = {
  count: Type.Integer({ minimum: 0, description: 'The number of keys' }),
  /** The size of the keys and their values. */
  bytes: Type.Integer({ minimum: 0, description: 'The size of the keys and their values' }),
}

const PrefixCount = Type.Object({ prefix: Type.String(), ...size }, { title: 'PrefixCount' })

export type PrefixCount = Type.Static<typeof PrefixCount>

export const KeyCount = Type.Object(
  {
    ...size,
    revision: Type.Integer({ minimum: 0, description: 'The revision at which all keys were counted' }),
    /** Only with a delimiter: the largest prefixes by `bytes`, in descending order. */
    prefixes: Type.Optional(
      Type.Array(PrefixCount, {
        description: 'With a delimiter: the largest prefixes by bytes, in descending order',
      }),
    ),
  },
  { title: 'KeyCount' },
)

/** The keys of a range at `revision`. */
export type KeyCount = Type.Static<typeof KeyCount>

export const CountLine = Type.Union(
  [
    Type.Object(
      { counted: Type.Integer({ description: 'The number of keys so far' }) },
      { title: 'CountProgress' },
    ),
    KeyCount,
    StreamError,
  ],
  { title: 'CountLine' },
)
