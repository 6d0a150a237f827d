// The data of a large store. A key and its value follow from a number, so that a run can check them later.

import { hash, randomBytes } from 'node:crypto'

export const MiB = 2 ** 20
export const GiB = 2 ** 30

/** The sizes of the values of 512 consecutive keys, which add up to 4 MiB. */
const sizes = [
  { count: 1, bytes: MiB },
  { count: 39, bytes: 65_536 },
  { count: 122, bytes: 4096 },
  { count: 350, bytes: 256 },
].flatMap(({ count, bytes }) => Array.from({ length: count }, () => bytes))

/** Every tenth group of keys is written twice, which makes a history. */
const overwriteEvery = 10

const noise = randomBytes(32 * MiB)

export type Pair = readonly [key: string, value: Buffer]

export function keysIn(gibibytes: number): number {
  return Math.round((gibibytes * GiB) / (4 * MiB)) * sizes.length
}

/** The keys have no order, and the values do not compress. */
export function pairOf(number: number, bytes = sizes[number % sizes.length] ?? 0): Pair {
  const id = hash('sha1', String(number), 'buffer')
  const from = id.readUInt32BE() % (noise.length - bytes)
  return [`k/${id.toString('hex', 0, 10)}`, noise.subarray(from, from + bytes)]
}

/** Passes the keys with the numbers from `from` up to `to` to `write`, 4 MiB at a time. */
export async function writeKeys(
  { from, to }: { readonly from: number; readonly to: number },
  write: (pairs: readonly Pair[]) => Promise<unknown>,
): Promise<void> {
  let next = from
  const writer = async () => {
    while (next < to) {
      const first = next
      next += sizes.length
      const pairs = sizes.map((_, at) => pairOf(first + at))
      if ((first / sizes.length) % overwriteEvery === 0)
        await write(pairs.map(([key, value]) => [key, randomBytes(value.length)]))
      await write(pairs)
    }
  }
  await Promise.all([writer(), writer(), writer()])
}
