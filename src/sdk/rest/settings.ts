// The settings of stores and apps, as an application passes them to the SDK.

import { formatDuration } from '../../protocol/duration.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { SettingsPatch } from '../../protocol/settings.ts'
import { type Duration, toMilliseconds } from '../support/duration.ts'

export type StoreSettings = {
  /** The default TTL of the keys, for writes that give no expiry. By default keys do not expire. */
  readonly ttl?: Duration | undefined
  /** How long replaced and deleted values are kept. By default there is no history. */
  readonly history?: Duration | undefined
  /** The maximum size of the history, in bytes. */
  readonly historyBytes?: number | undefined
  /** The quota for all keys and values, in bytes. A write that exceeds it rejects with `quota-exceeded`. */
  readonly maxBytes?: number | undefined
  /** The quota for the number of keys. A write that exceeds it rejects with `quota-exceeded`. */
  readonly maxKeys?: number | undefined
}

/** Changes of settings. Null removes a setting, and an omitted setting keeps its value. */
type SettingChanges = { readonly [Name in keyof StoreSettings]?: StoreSettings[Name] | null }

/** Changes of a store's settings. Null removes a setting, and an omitted setting keeps its value. */
export type StoreChanges = SettingChanges & {
  /** Raises the largest value, in bytes, up to the cluster's limit. With null the store follows that limit. */
  readonly maxValueBytes?: number | null | undefined
}

/** Changes of an app's settings. */
export type AppChanges = SettingChanges & {
  /** The quota of each user and bot of the app, with at most 50,000 keys. Null removes it. */
  readonly userQuota?: { readonly maxKeys: number; readonly maxBytes: number } | null | undefined
}

/** Converts settings to the body of a request. Throws `invalid-request` with the invalid field. */
export function settingsRequestBody(
  settings: StoreChanges,
): SettingsPatch & Pick<StoreChanges, 'maxValueBytes'> {
  const formatDurationSetting = (field: 'ttl' | 'history') => {
    const value = settings[field]
    return value === undefined || value === null ? value : formatDuration(toMilliseconds(value, field))
  }
  // Validates a numeric setting. NaN must be refused here, because JSON turns it into null, which tells the
  // server to remove the setting.
  const checkNumberSetting = (field: 'historyBytes' | 'maxBytes' | 'maxKeys' | 'maxValueBytes') => {
    const value = settings[field]
    if (Number.isSafeInteger(value ?? 1)) return value
    throw new TrivetError('invalid-request', `${field} must be a whole number; it is ${value}`, { field })
  }
  return {
    ttl: formatDurationSetting('ttl'),
    history: formatDurationSetting('history'),
    historyBytes: checkNumberSetting('historyBytes'),
    maxBytes: checkNumberSetting('maxBytes'),
    maxKeys: checkNumberSetting('maxKeys'),
    maxValueBytes: checkNumberSetting('maxValueBytes'),
  }
}
