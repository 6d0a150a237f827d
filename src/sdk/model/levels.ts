// The options and results of `children`, which lists keys like a directory, and of `count`.

import { TrivetError } from '../../protocol/errors.ts'
import { checkUnicode } from './operations.ts'
import type { EntryHead, KeysOptions } from './types.ts'

export type LevelOptions = KeysOptions & {
  /** One delimiter or several. A key is grouped by its text up to the first delimiter after `prefix`. */
  readonly delimiter?: string | readonly string[] | undefined
}

/**
 * An entry of a directory listing: a key that has no delimiter after `prefix`, or the common prefix of deeper
 * keys, including its delimiter.
 */
export type Child =
  ({ readonly type: 'key' } & EntryHead) | { readonly type: 'prefix'; readonly prefix: string }

export type CountOptions = Omit<LevelOptions, 'reverse' | 'limit'> & {
  /** With a delimiter, the number of prefixes to return, largest first: 100 by default, at most 1,000. */
  readonly limit?: number | undefined
}

export function checkDelimiter<Options extends LevelOptions>(options: Options): Options {
  if (options.delimiter === undefined) return options
  const delimiters = [options.delimiter].flat()
  if (delimiters.length === 0 || delimiters.some((text) => typeof text !== 'string' || text === '')) {
    throw new TrivetError('invalid-request', 'delimiter must be one or more non-empty strings', {
      field: 'delimiter',
    })
  }
  for (const delimiter of delimiters) checkUnicode(delimiter, 'delimiter')
  return options
}

/** Throws `invalid-request` unless the limit is absent or a whole number from 1 to `maxLimit`. */
export function checkLimit(limit: number | undefined, maxLimit = Number.MAX_SAFE_INTEGER): void {
  if (limit === undefined || (Number.isInteger(limit) && limit >= 1 && limit <= maxLimit)) return
  const rangeText = maxLimit === Number.MAX_SAFE_INTEGER ? 'of at least 1' : `from 1 to ${maxLimit}`
  throw new TrivetError('invalid-request', `limit must be a whole number ${rangeText}`, { field: 'limit' })
}

/** Yields the items of a listing that comes in groups. */
export async function* itemsOf<Item>(groups: AsyncIterable<readonly Item[]>): AsyncGenerator<Item, void> {
  for await (const group of groups) for (const item of group) yield item
}

/** Ends a listing after `limit` items. */
export function limitItems<Item>(items: AsyncIterable<Item>, limit: number | undefined): AsyncIterable<Item> {
  return limit === undefined ? items : takeFirst(items, limit)
}

async function* takeFirst<Item>(items: AsyncIterable<Item>, limit: number): AsyncGenerator<Item, void> {
  let remainingItems = limit
  for await (const item of items) {
    yield item
    remainingItems -= 1
    if (remainingItems === 0) return
  }
}
