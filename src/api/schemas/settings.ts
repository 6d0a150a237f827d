// The schemas of the settings that stores and apps share.

import * as Type from '../../protocol/json-schema.ts'

export const Duration = Type.String({
  pattern: '^[0-9]{1,12}(?:ms|s|m|h|d)$',
  description: 'A whole number and one unit: `500ms`, `30s`, `15m`, `24h`, `7d`',
})

const HistoryBytes = Type.Integer({ minimum: 1, description: 'The max size of the history' })
const MaxBytes = Type.Integer({ minimum: 1, description: 'The quota for the sum of all keys and values' })
const MaxKeys = Type.Integer({ minimum: 1, description: 'The quota for the number of keys' })

export const settings = {
  ttl: Type.Optional(Duration),
  history: Type.Optional(Duration),
  historyBytes: Type.Optional(HistoryBytes),
  maxBytes: Type.Optional(MaxBytes),
  maxKeys: Type.Optional(MaxKeys),
}

function removable<Schema extends Type.Schema>(schema: Schema) {
  return Type.Optional(Type.Union([schema, Type.Null()]))
}

export const SettingsPatch = Type.Object(
  {
    ttl: removable(Duration),
    history: removable(Duration),
    historyBytes: removable(HistoryBytes),
    maxBytes: removable(MaxBytes),
    maxKeys: removable(MaxKeys),
  },
  {
    title: 'SettingsPatch',
    additionalProperties: false,
    examples: [{ history: '7d', maxKeys: null }],
    description: 'The settings to change. `null` removes one',
  },
)

export const StoreUpdated = Type.Object(
  { name: Type.String(), ...settings },
  { title: 'StoreUpdated', description: 'The settings after the change' },
)

export const AppUpdated = Type.Object(
  { id: Type.String(), ...settings },
  { title: 'AppUpdated', description: 'The settings after the change' },
)
