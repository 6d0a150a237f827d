// Lists a range inside `transact`, and builds the conditions that prove at the commit that the listing is still
// current (`safety.md`, rule 41).

import { TrivetError } from '../../protocol/errors.ts'
import { operationLimits } from '../../protocol/rest.ts'
import { isLockKey } from '../keys/lock-keys.ts'
import type { Backend } from '../model/backend.ts'
import { type AnyCondition, check, type KeyBounds } from '../model/operations.ts'
import { type SortableRange, sortableKey, sortableRange } from '../model/range-map.ts'
import { type EntryWithoutReaders, requireListedValue } from '../model/results.ts'

export type RangeQuery = {
  readonly store: string
  readonly bounds: KeyBounds
  readonly reverse: boolean
  readonly limit: number | undefined
  /** A typed store does not show the keys of locks, and does not count them toward the limit. */
  readonly hidesLocks: boolean
}

/** For each key that the transaction has written, whether the key exists after those writes. */
type OwnWrites = ReadonlyMap<string, boolean>

/** The stored keys in the part of a range on which the result of a listing depends, all from one revision. */
export class Listing {
  readonly store: string
  readonly bounds: KeyBounds
  readonly entriesByKey: ReadonlyMap<string, EntryWithoutReaders>
  readonly #range: SortableRange

  constructor(store: string, bounds: KeyBounds, entries: readonly EntryWithoutReaders[]) {
    this.store = store
    this.bounds = bounds
    this.#range = sortableRange(bounds)
    this.entriesByKey = new Map(
      entries.filter(({ key }) => contains(this.#range, key)).map((entry) => [entry.key, entry]),
    )
  }

  /** Whether the listing knows the entry of this key, or that the key is missing. */
  covers({ store, key }: { readonly store: string; readonly key: string }): boolean {
    return store === this.store && contains(this.#range, key)
  }

  /** Returns at most `conditionsPerListing` conditions. */
  conditions(): AnyCondition[] {
    let newest: EntryWithoutReaders | undefined
    for (const entry of this.entriesByKey.values())
      if (entry.revision > (newest?.revision ?? 0)) newest = entry
    const count = this.entriesByKey.size
    const range = check.range(this.store, { ...this.bounds, count, maxRevision: newest?.revision ?? 0 })
    // A restore or a recovery brings back older values, which the range condition alone would accept.
    return newest === undefined ? [range] : [range, check.revision(this.store, newest.key, newest.revision)]
  }
}

export const conditionsPerListing = 2

/** A page could have more keys, but a node reserves memory by the page's limit, however few keys it finds. */
const maxKeysOfPage = 2000

/**
 * Lists a range as the transaction sees it. `keys` are the keys to return, in order, including those that only the
 * transaction has written. Rejects with `range-too-large` if the cluster could not check that many keys.
 */
export async function listRange(
  backend: Backend,
  query: RangeQuery,
  { ownWrites, signal }: { readonly ownWrites: OwnWrites; readonly signal: AbortSignal },
): Promise<{ readonly listing: Listing; readonly keys: readonly string[] }> {
  const { store, bounds, reverse, limit = Number.POSITIVE_INFINITY, hidesLocks } = query
  const range = sortableRange(bounds)
  const isShown = (key: string) => ownWrites.get(key) !== false && !(hidesLocks && isLockKey(key))
  const ownKeys = [...ownWrites.keys()].filter((key) => contains(range, key))

  /** Returns undefined if `maxRows` rows neither fill the limit nor reach the end of the range. */
  const fetchEntries = async (maxRows: number): Promise<EntryWithoutReaders[] | undefined> => {
    const chunks = backend.list(store, { ...bounds, reverse, limit: maxRows, values: true, signal })
    const entries: EntryWithoutReaders[] = []
    let shownCount = 0
    for await (const rows of chunks)
      for (const row of rows) {
        entries.push(requireListedValue(row))
        if (isShown(row.key) && ++shownCount === limit) return entries
        if (entries.length === maxRows) return undefined
      }
    return entries
  }
  // One page comes first, because the client repeats that request if its node fails. A longer listing begins
  // again as a stream, because a second page could be from another revision.
  const deletedCount = ownKeys.filter((key) => !isShown(key)).length
  const entries =
    (await fetchEntries(Math.min(limit + deletedCount, maxKeysOfPage))) ??
    (await fetchEntries(operationLimits.checkedKeys + 1))
  if (entries === undefined) throw tooManyListedKeysError()

  const storedKeys = entries.map(({ key }) => key)
  const allKeys = ownKeys.length === 0 ? storedKeys : sortKeys(new Set([...storedKeys, ...ownKeys]), reverse)
  const keys = allKeys.filter(isShown).slice(0, limit)
  const lastKey = keys[limit - 1]
  if (lastKey === undefined) return { listing: new Listing(store, bounds, entries), keys }
  const readPart = reverse ? { ...bounds, start: lastKey } : { ...bounds, end: `${lastKey}\0` }
  return { listing: new Listing(store, readPart, entries), keys }
}

export function tooManyListedKeysError(): TrivetError {
  const limit = operationLimits.checkedKeys
  return new TrivetError(
    'range-too-large',
    `The listings of a transaction must have at most ${limit} keys together; read a smaller range, or pass a limit`,
    { field: 'limit', limit },
  )
}

function contains({ from, to }: SortableRange, key: string): boolean {
  const sortable = sortableKey(key)
  return from <= sortable && sortable < to
}

function sortKeys(keys: ReadonlySet<string>, reverse: boolean): string[] {
  const sortedKeys = Array.from(keys, (key) => ({ key, sortable: sortableKey(key) }))
    .sort((one, other) => (one.sortable < other.sortable ? -1 : 1))
    .map(({ key }) => key)
  return reverse ? sortedKeys.reverse() : sortedKeys
}
