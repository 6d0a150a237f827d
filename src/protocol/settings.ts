// The JSON shapes of the settings that stores and apps share.

import { durationPattern } from './duration.ts'
import * as Type from './json-schema.ts'

export const Duration = Type.String({
  pattern: `^${durationPattern}$`,
  description: 'A number and a unit, or a sum of those: `500ms`, `30s`, `15m`, `24h`, `7d`, `1h30m`',
})

export const HistoryBytes = Type.Integer({ minimum: 1, description: 'The maximum bytes of the history' })

export const MaxBytes = Type.Integer({
  minimum: 1,
  description: 'The quota for the sum of all keys and values',
})

export const MaxKeys = Type.Integer({ minimum: 1, description: 'The quota for the number of keys' })

export const UserQuota = Type.Object(
  { maxKeys: MaxKeys, maxBytes: MaxBytes },
  { title: 'UserQuota', description: 'Limits the keys under the prefix of a user or token' },
)

export const settingsFields = {
  /** The default TTL of the keys, as a duration such as `1h`. */
  ttl: Type.Optional(Duration),
  /** How long replaced and deleted values are kept, as a duration such as `7d`. */
  history: Type.Optional(Duration),
  /** The maximum size of the history, in bytes. */
  historyBytes: Type.Optional(HistoryBytes),
  /** The quota for the sum of all keys and values, in bytes. */
  maxBytes: Type.Optional(MaxBytes),
  /** The quota for the number of keys. */
  maxKeys: Type.Optional(MaxKeys),
}

/** The settings of a store or app. An absent setting is off. */
export type SettingsDescription = Type.Static<Type.ObjectSchema<typeof settingsFields>>

/** The body of a PATCH. Null removes a setting, and an omitted setting keeps its value. */
export type SettingsPatch = {
  readonly [Name in keyof SettingsDescription]?: SettingsDescription[Name] | null | undefined
}
