// The settings of stores and apps as programs give them.

import { formatDuration } from '../protocol/duration.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { SettingsPatch } from '../protocol/settings.ts'
import { type Duration, toMilliseconds } from './duration.ts'

export type StoreSettings = {
  /** How long its keys last, unless a write says otherwise. By default they do not expire. */
  readonly ttl?: Duration | undefined
  /** How long replaced and deleted values are kept. By default they are not. */
  readonly history?: Duration | undefined
  /** The max size of that history, in bytes. */
  readonly historyBytes?: number | undefined
  /** A write that takes the sum of all keys and values beyond so many bytes rejects with `quota-exceeded`. */
  readonly maxBytes?: number | undefined
  /** The same for the number of keys. */
  readonly maxKeys?: number | undefined
}

/** Null removes a setting, and an absent one stays. */
export type StoreChanges = { readonly [Name in keyof StoreSettings]?: StoreSettings[Name] | null }

/** Throws `invalid-request` with the field. */
export function settingsRequest(settings: StoreChanges): SettingsPatch {
  const duration = (field: 'ttl' | 'history') => {
    const value = settings[field]
    return value === undefined || value === null ? value : formatDuration(toMilliseconds(value, field))
  }
  // JSON turns NaN into null, which would remove the setting.
  const count = (field: 'historyBytes' | 'maxBytes' | 'maxKeys') => {
    const value = settings[field]
    if (Number.isSafeInteger(value ?? 1)) return value
    throw new TrivetError('invalid-request', `${field} must be a whole number; it is ${value}`, { field })
  }
  return {
    ttl: duration('ttl'),
    history: duration('history'),
    historyBytes: count('historyBytes'),
    maxBytes: count('maxBytes'),
    maxKeys: count('maxKeys'),
  }
}
