// The options and results of reading a store's history.

import type { Bytes, CallOptions, PointInTime } from './types.ts'

/** A value that a key has or had. */
export type Version = {
  /** The revision that wrote it. */
  readonly revision: number
  /** The size of the value, in bytes. */
  readonly size: number
  readonly contentType: string
  readonly expires?: Date
  /** The key was attached to a lease. */
  readonly leased?: true
  /** Only with `values: true`, and unless it was purged. */
  readonly value?: Bytes
  /** An admin has purged the value. The `after` of a change says so only with `values: true`. */
  readonly purged?: true
}

/** What happened to a key, when, and who did it. */
export type ChangeInfo = {
  readonly type: 'set' | 'delete' | 'expire'
  readonly revision: number
  readonly time: Date
  /** The name of the token. Absent for `expire`. */
  readonly by?: string
}

export type HistoryChange = ChangeInfo & {
  readonly key: string
  /** Absent if the change created the key. */
  readonly before?: Version
  /** Only for a `set`. */
  readonly after?: Version
}

/** A key that has changed since a point in time. */
export type ChangedKey = {
  readonly key: string
  /** Its version at that point; with `by`, before the first change by that token. Absent if it did not exist. */
  readonly before?: Version
  /** Its current version, always without the value. Absent if it does not exist. */
  readonly current?: Version
  readonly last: ChangeInfo
  /** Only with `by`: another token has changed the key after the first change by that token. */
  readonly changedByOthers?: true
}

type Selection = CallOptions & {
  /** One key, or all keys with a prefix. Default: the whole store. */
  readonly key?: string | undefined
  readonly prefix?: string | undefined
  /** Only changes after this point. Rejects with `compacted` if they are not all kept. Default: all that are kept. */
  readonly from?: PointInTime | undefined
  /** Only changes by the token with this name. */
  readonly by?: string | undefined
  /** `by` also means the tokens that it has minted, even those that have expired or were revoked since. */
  readonly includeMinted?: boolean | undefined
  readonly values?: boolean | undefined
  /** The most results to yield. Default: all. */
  readonly limit?: number | undefined
}

export type HistoryOptions = Selection & {
  /** Only changes up to this point, inclusive. */
  readonly to?: PointInTime | undefined
  /** Which change comes first. Default: `newest`. */
  readonly order?: 'newest' | 'oldest' | undefined
}

export type ChangedKeysOptions = Selection & {
  /** Only keys whose last change removed them. `before` is then the version that was removed, and `by` means who removed it. */
  readonly deleted?: boolean | undefined
}

/** The methods of a `Store` for its history. Reads reject with `compacted` if the store keeps none. */
export interface StoreHistory {
  /** Yields the changes of a key or prefix in the order of their revisions. */
  history(options?: HistoryOptions): AsyncIterable<HistoryChange>
  /** Yields each key that has changed since `from` once, in the order of the keys. */
  changedKeys(options?: ChangedKeysOptions): AsyncIterable<ChangedKey>
  /** Removes all earlier values of a key, and resolves with their number. The current value stays. Needs an admin token. */
  purgeHistory(key: string, options?: CallOptions): Promise<{ readonly purged: number }>
}
