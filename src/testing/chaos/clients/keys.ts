// The keys that the clients of a run use.

import type { Random } from '../../simulator/random.ts'
import { maxValueBytes } from './values.ts'

/** Not `default`, because that store belongs to the user's command. */
export const storeName = 'chaos'
export const storePath = `/v1/stores/${storeName}`

/** The store of the clients with leases. Its quota is too small for all of them. */
export const leasedStore = { name: 'chaos-leases', maxKeys: 8 } as const

/** The store of the clients that check the order of their writes. It is another one, because they delete ranges. */
export const orderedStore = 'chaos-order'

/** Keys that are only counted up and read. They stay: what an increment of unknown outcome may have done is as good as another. */
export const counters = ['hits', 'visits']

/** The few keys for which all clients compete at one time. */
export function keysOfGeneration(generation: number): readonly string[] {
  return Array.from({ length: 8 }, (_, at) => `g${generation}-${at}`)
}

export const largePrefix = 'large/'

/** Keys with about 10 MiB in value files, so that a listing has several pages. They are overwritten, and never deleted. */
export const largeKeys = Array.from({ length: 160 }, (_, at) => largePrefix + String(at).padStart(3, '0'))

/** Those of the large keys whose values have 1 MiB. */
export const largestKeys = largeKeys.filter((_, at) => at % 32 === 16)

export function chooseLargeSize(key: string, random: Random): number {
  return largestKeys.includes(key) ? maxValueBytes : 2048 + random.below(62 * 1024)
}

/** A prefix to list or watch: all keys, those of the generations, or large ones. */
export function choosePrefix(random: Random): string {
  return random.pick(['', 'g', largePrefix, largePrefix, `${largePrefix}0`])
}
