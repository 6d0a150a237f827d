// The stores and keys that the clients of a chaos run use.

import type { Random } from '../../simulator/random.ts'
import { maxValueBytes } from './values.ts'

/** The store of the built-in clients. It is not `default`, because the user's command uses that store. */
export const storeName = 'chaos'
export const storePath = `/v1/stores/${storeName}`

/** The store of the clients that use leases. Its quota is deliberately too small for all their keys. */
export const leasedStore = { name: 'chaos-leases', maxKeys: 8 } as const

/**
 * The store of the clients that check the order of their writes. They need a separate store, because they
 * delete ranges.
 */
export const orderedStoreName = 'chaos-order'

/**
 * The keys that clients only increment and read. Unlike the other small keys, they are used for the whole
 * run, so many increments with an unknown outcome pile up on them. The linearizability checker stays fast,
 * because such increments are interchangeable and it need not try their orders.
 */
export const counterKeys = ['hits', 'visits']

/**
 * Returns the eight keys of one key set. At any time, all clients compete for the keys of the same set. The
 * workload regularly moves on to the next set.
 */
export function keySetAt(keySetIndex: number): readonly string[] {
  return Array.from({ length: 8 }, (_, index) => `g${keySetIndex}-${index}`)
}

export const largePrefix = 'large/'

/**
 * Keys with about 10 MiB of values in a heavy run, so that a listing has several pages. Clients overwrite these
 * keys, but never delete them.
 */
export const largeKeys = Array.from(
  { length: 160 },
  (_, index) => largePrefix + String(index).padStart(3, '0'),
)

/** The large keys whose values have the maximum size of 1 MiB in a heavy run. */
export const largestKeys = largeKeys.filter((_, index) => index % 32 === 16)

export function chooseLargeSize(key: string, random: Random, scale = 1): number {
  return Math.floor(
    largestKeys.includes(key) ? scale * maxValueBytes : 2048 + scale * random.below(62 * 1024),
  )
}

/**
 * Picks a random prefix to list or watch. The prefix selects all keys, the small keys for which the clients
 * compete, or large keys.
 */
export function choosePrefix(random: Random): string {
  return random.pick(['', 'g', largePrefix, largePrefix, `${largePrefix}0`])
}
