// The definition of a store, and the status of a store or an app as readers see it.

import type { HistoryReach } from './history.ts'
import type { SettingChanges, StoreSettings } from './settings.ts'
import type { UserQuota } from './user-quota.ts'

/** A named keyspace, as an operator defines it. */
export type StoreDefinition = StoreSettings & {
  /** The store's name. It matches `[a-z][a-z0-9]*([-_][a-z0-9]+)*`, and has at most 63 characters. */
  readonly name: string
  /** The largest value that the store accepts, in bytes. Default: the cluster's limit. */
  readonly maxValueBytes?: number
  /** Only for the store of an app: the quota of each user and bot. */
  readonly userQuota?: UserQuota
}

export type StoreStatus = StoreDefinition & {
  /** How far back the store's history goes; undefined if the store keeps no history. */
  readonly reach?: HistoryReach | undefined
  /**
   * The store's internal number. Numbers are never reused, so a later store with the same name gets a
   * different number.
   */
  readonly number: number
  readonly keys: number
  /** The size of all keys and values, in bytes. */
  readonly bytes: number
}

/** A change of a store's settings. With `maxValueBytes: null` the store follows the cluster's limit again. */
export type StoreChanges = SettingChanges & { readonly maxValueBytes?: number | null }

/** A change of an app's settings. Null removes a setting. */
export type AppChanges = SettingChanges & { readonly userQuota?: UserQuota | null }

/** A Mattermost app that has tokens, with the counts of all its users' keys. */
export type AppStatus = StoreSettings &
  Pick<StoreDefinition, 'userQuota'> & { readonly id: string; readonly keys: number; readonly bytes: number }
