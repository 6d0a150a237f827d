// Tells the keys of locks from other keys, because a lock may have the same prefix as a store's records. Range
// deletes spare them, and the listings and counts of a typed store hide them.

import { countLimits, type KeyCount, type PrefixCount } from '../../protocol/levels.ts'
import { lockKeyMarker } from '../../protocol/undo.ts'
import { type CountOptions, checkLimit, limitItems } from '../model/levels.ts'
import type { KeysOptions } from '../model/types.ts'

type CountKeys = (options: CountOptions) => Promise<KeyCount>

/**
 * A listing with a limit up to this number is first requested with that limit, and buffered. If keys of locks
 * have used up part of the limit, the result would be too short, so the listing is repeated without a limit.
 * Listings with a larger limit are requested without a limit from the start.
 */
const maxBufferedRows = 100

export function isLockKey(key: string): boolean {
  return key.includes(lockKeyMarker)
}

/** Whether a key belongs to a lease or a lock, which a running application manages. */
export function isLeasedOrLock({
  key,
  leased,
}: {
  readonly key: string
  readonly leased?: boolean | undefined
}): boolean {
  return leased === true || isLockKey(key)
}

/** Whether a range delete with this prefix leaves the key, as the nodes decide it (`store/rows/lock-rows.ts`). */
export function isSparedByRangeDelete(
  {
    key,
    expires,
    leased,
  }: { readonly key: string; readonly expires?: unknown; readonly leased?: boolean | undefined },
  prefix: string,
): boolean {
  return expires !== undefined && !leased && isLockKey(key) && !isLockKey(prefix)
}

/**
 * Yields the rows of `list` without the keys of locks, all from one revision. Those keys do not count toward
 * the limit.
 */
export async function* listWithoutLocks<
  Row extends string | { readonly key: string },
  Options extends Pick<KeysOptions, 'limit'>,
>(list: (options: Options) => AsyncIterable<Row>, options: Options): AsyncGenerator<Row, void, undefined> {
  const isOrdinaryKey = (row: Row) => !isLockKey(typeof row === 'string' ? row : row.key)
  const { limit } = options
  checkLimit(limit)
  if (limit !== undefined && limit <= maxBufferedRows) {
    const rows: Row[] = []
    for await (const row of list(options)) rows.push(row)
    if (rows.length < limit || rows.every(isOrdinaryKey)) return yield* rows.filter(isOrdinaryKey)
  }
  async function* rowsWithoutLocks(): AsyncGenerator<Row, void, undefined> {
    for await (const row of list({ ...options, limit: undefined })) if (isOrdinaryKey(row)) yield row
  }
  yield* limitItems(rowsWithoutLocks(), limit)
}

/**
 * Counts the keys of a range, and subtracts the keys of locks. To find those, it asks for a count that is
 * grouped by `/.lock/`. A count can be grouped in only one way, so the caller's own delimiter needs a second
 * request. The totals and the prefixes may then be from different revisions.
 */
export async function countWithoutLocks(countKeys: CountKeys, options: CountOptions): Promise<KeyCount> {
  checkLimit(options.limit, countLimits.prefixes)
  const [{ prefixes: lockCounts, ...totals }, groupedCount] = await Promise.all([
    countLocks(countKeys, options),
    options.delimiter === undefined ? undefined : countKeys(options),
  ])
  const prefixes = groupedCount?.prefixes
    ?.filter(({ prefix }) => !isLockKey(prefix))
    .map((row) => subtractLocks(row, lockCounts, row.prefix))
    .filter((row) => row.count > 0)
    .sort((one, other) => other.bytes - one.bytes)
  return { ...subtractLocks(totals, lockCounts, ''), ...(prefixes && { prefixes }) }
}

function subtractLocks<Totals extends Omit<PrefixCount, 'prefix'>>(
  totals: Totals,
  lockCounts: readonly PrefixCount[],
  withinPrefix: string,
): Totals {
  let { count, bytes } = totals
  for (const lockCount of lockCounts) {
    if (lockCount.prefix.startsWith(withinPrefix)) {
      count -= lockCount.count
      bytes -= lockCount.bytes
    }
  }
  return { ...totals, count, bytes: Math.max(0, bytes) }
}

/** Counts the whole range. `prefixes` has one row for each lock in the range. */
async function countLocks(countKeys: CountKeys, options: CountOptions): Promise<Required<KeyCount>> {
  const { prefix = '' } = options
  if (isLockKey(prefix)) {
    const totals = await countKeys({ ...options, delimiter: undefined })
    return { ...totals, prefixes: [{ ...totals, prefix }] }
  }
  // Uses `/.lock/` as the delimiter, so that the count has one group for each lock. A node looks for
  // delimiters only after the prefix, and the prefix may end with the first part of `/.lock/`. In that case
  // the remaining part is added as another delimiter.
  const delimiter = Array.from(lockKeyMarker, (_, offset) => offset)
    .filter((offset) => prefix.endsWith(lockKeyMarker.slice(0, offset)))
    .map((offset) => lockKeyMarker.slice(offset))
  const { prefixes = [], ...totals } = await countKeys({ ...options, delimiter, limit: countLimits.prefixes })
  if (prefixes.length < countLimits.prefixes)
    return { ...totals, prefixes: prefixes.filter((row) => isLockKey(row.prefix)) }
  // The range has more locks than one response can list, so each half is counted separately.
  const middlePrefix = prefixes.map((row) => row.prefix).sort()[prefixes.length / 2]
  const [lowerHalf, upperHalf] = await Promise.all([
    countLocks(countKeys, { ...options, end: middlePrefix }),
    countLocks(countKeys, { ...options, start: middlePrefix }),
  ])
  return {
    count: lowerHalf.count + upperHalf.count,
    bytes: lowerHalf.bytes + upperHalf.bytes,
    revision: Math.max(lowerHalf.revision, upperHalf.revision),
    prefixes: [...lowerHalf.prefixes, ...upperHalf.prefixes],
  }
}
