// The inputs of the programs in `interfaces.ts`. Their sizes are odd, so that no limit or buffer of Trivet was tuned to them.

import { createHash } from 'node:crypto'
import { z } from 'zod'
import { type Pair, times } from './program.ts'

/** Every value is a JSON text, because all interfaces can carry one. */
export type Row = readonly [key: string, text: string]

/** The keys of one step of a program, in byte order. */
export type Folder = { readonly prefix: string; readonly rows: readonly Row[] }

export type Input = {
  readonly keyCount: number
  /** Made at the first call, so that the other groups of programs do not carry them in their heap. */
  readonly folders: () => readonly Folder[]
}

/** The schema of every value. */
export const Order = z.object({
  version: z.number(),
  lines: z.array(z.object({ count: z.number(), note: z.string() })),
})

export type Order = z.infer<typeof Order>

/** An order has about 100 bytes for each line. Its notes hardly compress. */
function orderOf(key: string, lineCount: number): Order {
  const digest = createHash('shake256', { outputLength: 54 * lineCount })
  const noise = digest.update(key).digest()
  const lines = times(lineCount, (count) => ({
    count,
    note: `é ${noise.toString('base64', 54 * count, 54 * (count + 1))}`,
  }))
  return { version: 1, lines }
}

type Shape = { readonly folders: number; readonly keys: number; readonly lines: number }

/** Inputs of different shapes or names share no prefix, so that a small listing passes no deleted keys of a large input. */
export function input({ folders, keys, lines }: Shape, name = 'größe'): Input {
  const folderOf = (number: number): Folder => {
    const prefix = `work/${name}-${keys}x${lines}-${number}/`
    const stem = keys > 7 ? 'заказы клиентов/東京都渋谷区/übergrößenträger-🚚-' : 'order-'
    const names = times(keys, (index) => prefix + stem + String(index).padStart(5, '0'))
    return { prefix, rows: names.map((key) => [key, JSON.stringify(orderOf(key, lines))]) }
  }
  let made: Folder[] | undefined
  return { keyCount: folders * keys, folders: () => (made ??= times(folders, folderOf)) }
}

export const inputs = {
  oneKey: input({ folders: 1, keys: 1, lines: 1 }),
  sevenKeys: input({ folders: 1, keys: 7, lines: 1 }),
  /** For a call that takes all keys of a folder, because one such call is too short to time. */
  fiveTimesSevenKeys: input({ folders: 5, keys: 7, lines: 1 }),
  /** For what must fit into one transaction. */
  keys930: input({ folders: 1, keys: 930, lines: 3 }),
  keys2300: input({ folders: 1, keys: 2300, lines: 3 }),
  keys13000: input({ folders: 1, keys: 13_000, lines: 1 }),
  sevenOf37Kb: input({ folders: 1, keys: 7, lines: 370 }),
  oneOf700Kb: input({ folders: 1, keys: 1, lines: 7000 }),
  threeOf700Kb: input({ folders: 1, keys: 3, lines: 7000 }),
}

export function rowsOf({ folders }: Input): Row[] {
  return folders().flatMap(({ rows }) => rows)
}

export function keysOf(rows: readonly Row[]): string[] {
  return rows.map(([key]) => key)
}

export function pairsOf(rows: readonly Row[]): Pair[] {
  return rows.map(([key, text]) => [key, Buffer.from(text)])
}

export function nextVersion(order: Order): Order {
  return { ...order, version: order.version + 1 }
}

/** The rows after `nextVersion` has changed each. */
export function updated(rows: readonly Row[]): Row[] {
  return rows.map(([key, text]) => [key, JSON.stringify(nextVersion(JSON.parse(text)))])
}
