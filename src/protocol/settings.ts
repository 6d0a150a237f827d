// The JSON shapes of the settings that stores and apps share.

import * as Type from './json-schema.ts'

/** A setting that is absent is off. */
export type SettingsDescription = {
  /** How long its keys last by default, a duration. */
  readonly ttl?: string
  /** How long replaced and deleted values are kept, a duration. */
  readonly history?: string
  /** The max size of that history, in bytes. */
  readonly historyBytes?: number
  /** The quota for the sum of all keys and values, in bytes. */
  readonly maxBytes?: number
  /** The quota for the number of keys. */
  readonly maxKeys?: number
}

/** The body of a PATCH. Null removes a setting, and an absent one stays. */
export type SettingsPatch = {
  readonly [Name in keyof SettingsDescription]?: SettingsDescription[Name] | null | undefined
}

export const Duration = Type.String({
  pattern: '^[0-9]{1,12}(?:ms|s|m|h|d)$',
  description: 'A whole number and one unit: `500ms`, `30s`, `15m`, `24h`, `7d`',
})

export const HistoryBytes = Type.Integer({ minimum: 1, description: 'The max size of the history' })

export const MaxBytes = Type.Integer({
  minimum: 1,
  description: 'The quota for the sum of all keys and values',
})

export const MaxKeys = Type.Integer({ minimum: 1, description: 'The quota for the number of keys' })

export const settings = {
  ttl: Type.Optional(Duration),
  history: Type.Optional(Duration),
  historyBytes: Type.Optional(HistoryBytes),
  maxBytes: Type.Optional(MaxBytes),
  maxKeys: Type.Optional(MaxKeys),
}
