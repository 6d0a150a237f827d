// The options and results of reading a store's history.

import type { Bytes, CallOptions, PointInTime } from './types.ts'

/** A value that a key has or had. */
export type Version = {
  /** The revision of the write that set this value. */
  readonly revision: number
  /** The size of the value, in bytes. */
  readonly size: number
  readonly contentType: string
  readonly expires?: Date
  /** Present if the key was attached to a lease. */
  readonly leased?: true
  /** Present only with `values: true`, and only if the value was not purged. */
  readonly value?: Bytes
  /**
   * Present if an admin has purged the value. In the `after` of a change it appears only with `values: true`.
   */
  readonly purged?: true
}

/** What happened to a key, when, and who did it. */
export type ChangeInfo = {
  readonly type: 'set' | 'delete' | 'expire'
  readonly revision: number
  readonly time: Date
  /** The name of the token that made the change. Absent for `expire`. */
  readonly by?: string
}

export type HistoryChange = ChangeInfo & {
  readonly key: string
  /** The version before the change. Absent if the change created the key. */
  readonly before?: Version
  /** The version after the change. Present only for a `set`. */
  readonly after?: Version
}

/** A key that has changed since a point in time. */
export type ChangedKey = {
  readonly key: string
  /**
   * The key's version at the point `from`. With the option `by`, it is the version before that token's first
   * change. Absent if the key did not exist.
   */
  readonly before?: Version
  /** The key's current version, always without the value. Absent if the key does not exist. */
  readonly current?: Version
  readonly last: ChangeInfo
  /**
   * Present if the query selects a token with `by`, and another token has changed the key after the selected
   * token's first change.
   */
  readonly changedByOthers?: true
}

type ChangeSelection = CallOptions & {
  /** Selects one key. `prefix` selects all keys with a prefix instead. Default: the whole store. */
  readonly key?: string | undefined
  readonly prefix?: string | undefined
  /**
   * Selects the changes after this point. Rejects with `compacted` if the history no longer has them all.
   * Default: the whole history.
   */
  readonly from?: PointInTime | undefined
  /** Selects the changes by the token with this name. */
  readonly by?: string | undefined
  /**
   * Also selects the changes by tokens that the token `by` has minted, even if they have expired or were
   * revoked.
   */
  readonly includeMinted?: boolean | undefined
  /** Includes the values in the results. By default they have only metadata. */
  readonly values?: boolean | undefined
  /** The maximum number of results. Default: no limit. */
  readonly limit?: number | undefined
}

export type HistoryOptions = ChangeSelection & {
  /** Selects the changes up to and including this point. */
  readonly to?: PointInTime | undefined
  /** Which change comes first. Default: `newest`. */
  readonly order?: 'newest' | 'oldest' | undefined
}

export type ChangedKeysOptions = ChangeSelection & {
  /**
   * Selects only the keys whose last change removed them. In the results, `before` is the removed version.
   * The option `by` then refers to the token that removed the key.
   */
  readonly deleted?: boolean | undefined
}

/** The methods of a `Store` for its history. Reads reject with `compacted` if the store keeps no history. */
export interface StoreHistory {
  /**
   * Yields the changes of a key or prefix, ordered by revision, newest first by default.
   *
   * ```ts
   * for await (const { type, by } of store.history({ key: 'config', from: '1h' })) console.log(type, by)
   * ```
   */
  history(options?: HistoryOptions): AsyncIterable<HistoryChange>
  /** Yields one result for each key that has changed since `from`, ordered by key. */
  changedKeys(options?: ChangedKeysOptions): AsyncIterable<ChangedKey>
  /**
   * Removes all earlier values of a key from the history, and resolves with their number. The current value
   * stays. Only for admins.
   */
  purgeHistory(key: string, options?: CallOptions): Promise<{ readonly purged: number }>
}
