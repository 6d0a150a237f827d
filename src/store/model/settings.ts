// The settings of a store that can change after its creation: their limits, and how a change applies.

/** All are absent by default. All except `ttl` need the feature `storeSettings`. */
export type StoreSettings = {
  /** The default time to live of its keys, in milliseconds. */
  readonly ttl?: number
  /** How long replaced and deleted values are kept, in milliseconds. */
  readonly history?: number
  /** The max size of that history, in bytes. */
  readonly historyBytes?: number
  /** The quota for the sum of all keys and values, in bytes (`safety.md`, rule 33). */
  readonly maxBytes?: number
  /** The quota for the number of keys. */
  readonly maxKeys?: number
}

export type SettingName = keyof StoreSettings

/** Null removes a setting. A setting that is absent here stays as it is. */
export type SettingChanges = { readonly [Name in SettingName]?: number | null }

/** The settings that came with the feature `storeSettings`, in their order in rows. */
export const extendedSettings = ['history', 'historyBytes', 'maxBytes', 'maxKeys'] as const

export const settingNames = ['ttl', ...extendedSettings] as const

const tenYearsMs = 3650 * 24 * 60 * 60 * 1000

/** A remembered refusal has 48 bits for its limit. */
const maxCount = 2 ** 48 - 1

/** The minimum of each setting is 1. These limits are part of the meaning of commands, so they must never change. */
export const maxSettings: Readonly<Record<SettingName, number>> = {
  ttl: tenYearsMs,
  history: tenYearsMs,
  historyBytes: maxCount,
  maxBytes: maxCount,
  maxKeys: maxCount,
}

/** The first setting that is out of range. */
export function invalidSetting(settings: SettingChanges): SettingName | undefined {
  return settingNames.find((name) => {
    const value = settings[name] ?? 1
    return !Number.isInteger(value) || value < 1 || value > maxSettings[name]
  })
}

/** Whether members before the feature `storeSettings` would lose one of these settings. */
export function hasExtendedSettings(settings: StoreSettings): boolean {
  return extendedSettings.some((name) => settings[name] !== undefined)
}

/** Copies the settings from an object that may have other fields. */
export function pickSettings(from: { readonly [Name in SettingName]?: unknown }): StoreSettings {
  return Object.fromEntries(
    settingNames.flatMap((name) => (typeof from[name] === 'number' ? [[name, from[name]]] : [])),
  )
}

/** Returns a changed copy. */
export function withChanges<Store extends StoreSettings>(store: Store, changes: SettingChanges): Store {
  const fields = Object.entries({ ...store, ...changes })
  return Object.fromEntries(fields.filter(([, value]) => value !== null)) as Store
}
