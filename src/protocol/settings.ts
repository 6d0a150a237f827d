// The JSON shapes of the settings that stores and apps share.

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
