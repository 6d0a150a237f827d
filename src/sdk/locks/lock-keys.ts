// Hides the keys of locks from the listings and counts of a typed store, because locks may have the same
// prefix as the store's records.

import { countLimits, type KeyCount, type PrefixCount } from '../../protocol/levels.ts'
import { lockSegment } from '../../protocol/undo.ts'
import { type CountOptions, checkLimit, limitItems } from '../levels.ts'
import type { KeysOptions } from '../types.ts'

type CountKeys = (options: CountOptions) => Promise<KeyCount>

/**
 * A listing with a limit up to this number is first requested with that limit, and buffered. If keys of locks
 * have used up part of the limit, the result would be too short, so the listing is repeated without a limit.
 * Listings with a larger limit are requested without a limit from the start.
 */
const maxBufferedRows = 100

export function isLockKey(key: string): boolean {
  return key.includes(lockSegment)
}

/**
 * Yields the rows of `list` without the keys of locks, all from one revision. Those keys do not count toward
 * the limit.
 */
export async function* listWithoutLocks<
  Row extends string | { readonly key: string },
  Options extends Pick<KeysOptions, 'limit'>,
>(list: (options: Options) => AsyncIterable<Row>, options: Options): AsyncGenerator<Row, void, undefined> {
  const isShown = (row: Row) => !isLockKey(typeof row === 'string' ? row : row.key)
  const { limit } = options
  checkLimit(limit)
  if (limit !== undefined && limit <= maxBufferedRows) {
    const rows: Row[] = []
    for await (const row of list(options)) rows.push(row)
    if (rows.length < limit || rows.every(isShown)) return yield* rows.filter(isShown)
  }
  async function* allShownRows(): AsyncGenerator<Row, void, undefined> {
    for await (const row of list({ ...options, limit: undefined })) if (isShown(row)) yield row
  }
  yield* limitItems(allShownRows(), limit)
}

/**
 * Counts the keys of a range, and subtracts the keys of locks. To find those, it asks for a count that is
 * grouped by `/.lock/`. A count can be grouped in only one way, so the caller's own delimiter needs a second
 * request. The totals and the prefixes may then be from different revisions.
 */
export async function countWithoutLocks(count: CountKeys, options: CountOptions): Promise<KeyCount> {
  checkLimit(options.limit, countLimits.prefixes)
  const [{ prefixes: locks, ...all }, grouped] = await Promise.all([
    countLocks(count, options),
    options.delimiter === undefined ? undefined : count(options),
  ])
  const prefixes = grouped?.prefixes
    ?.filter(({ prefix }) => !isLockKey(prefix))
    .map((row) => subtractLocks(row, locks, row.prefix))
    .filter((row) => row.count > 0)
    .sort((one, other) => other.bytes - one.bytes)
  return { ...subtractLocks(all, locks, ''), ...(prefixes && { prefixes }) }
}

function subtractLocks<Size extends Omit<PrefixCount, 'prefix'>>(
  size: Size,
  locks: readonly PrefixCount[],
  within: string,
): Size {
  let { count, bytes } = size
  for (const lock of locks) {
    if (lock.prefix.startsWith(within)) {
      count -= lock.count
      bytes -= lock.bytes
    }
  }
  return { ...size, count, bytes: Math.max(0, bytes) }
}

/** Counts the whole range. `prefixes` has one row for each lock in the range. */
async function countLocks(count: CountKeys, options: CountOptions): Promise<Required<KeyCount>> {
  const { prefix = '' } = options
  if (isLockKey(prefix)) {
    const totals = await count({ ...options, delimiter: undefined })
    return { ...totals, prefixes: [{ ...totals, prefix }] }
  }
  // Uses `/.lock/` as the delimiter, so that the count has one group for each lock. A node looks for
  // delimiters only after the prefix, and the prefix may end with the first part of `/.lock/`. In that case
  // the remaining part is added as another delimiter.
  const delimiter = Array.from(lockSegment, (_, at) => at)
    .filter((at) => prefix.endsWith(lockSegment.slice(0, at)))
    .map((at) => lockSegment.slice(at))
  const { prefixes = [], ...totals } = await count({ ...options, delimiter, limit: countLimits.prefixes })
  if (prefixes.length < countLimits.prefixes)
    return { ...totals, prefixes: prefixes.filter((row) => isLockKey(row.prefix)) }
  // The range has more locks than one response can list, so each half is counted separately.
  const middlePrefix = prefixes.map((row) => row.prefix).sort()[prefixes.length / 2]
  const [low, high] = await Promise.all([
    countLocks(count, { ...options, end: middlePrefix }),
    countLocks(count, { ...options, start: middlePrefix }),
  ])
  return {
    count: low.count + high.count,
    bytes: low.bytes + high.bytes,
    revision: Math.max(low.revision, high.revision),
    prefixes: [...low.prefixes, ...high.prefixes],
  }
}
