// The schema of a change of the settings that stores and apps share.

import * as Type from '../../protocol/json-schema.ts'
import { Duration, HistoryBytes, MaxBytes, MaxKeys } from '../../protocol/settings.ts'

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
