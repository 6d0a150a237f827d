// The record of a key as readers see it, with or without its value.

import type { LogTime } from './times.ts'

/** The record of a key as readers see it. */
export type Item = {
  readonly key: Uint8Array
  readonly value: Uint8Array
  /** The value's content type: 1 to 255 characters of printable ASCII. */
  readonly contentType: string
  /** The revision of the last write. */
  readonly revision: number
  /** The revision that created the key. */
  readonly createdRevision: number
  /** When the key expires; undefined if the key does not expire. */
  readonly expires: LogTime | undefined
  /** The key is attached to a lease, and has no `expires`. */
  readonly leased?: true | undefined
}

/** An item without its value. */
export type ItemMetadata = Omit<Item, 'value'> & {
  /** The size of the value in bytes. */
  readonly size: number
}

/**
 * The result of a read that limits its value bytes: the whole item, or only its metadata if the value did not
 * fit.
 */
export type ItemOrMetadata = Item | (ItemMetadata & { readonly value?: undefined })

/** The most bytes of values in a page. With 0, the read opens no value file. */
export type ValueLimit = { readonly valueBytes: number }

/**
 * Limits the values that a read returns. Only the first `valueCount` keys get their values, and only while
 * the total stays within `maxBytes`. By default all keys get their values.
 */
export type ValueBudget = { readonly maxBytes?: number; readonly valueCount?: number }

/**
 * The item type that a query returns: `ItemOrMetadata` if the query has a `ValueLimit`, and otherwise `Item`.
 */
export type ItemTypeForQuery<Query> = 'valueBytes' extends keyof Query ? ItemOrMetadata : Item

/** The size of an item's value in bytes, whether or not the value was read. */
export function valueSize(item: ItemOrMetadata): number {
  return item.value === undefined ? item.size : item.value.length
}
