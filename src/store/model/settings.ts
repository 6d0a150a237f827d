// The settings of a store that can change after its creation, with their limits and the function that applies
// a change.

/** Every setting is absent by default. All settings except `ttl` need the feature `storeSettings`. */
export type StoreSettings = {
  /** The default TTL of the store's keys, in milliseconds. */
  readonly ttl?: number
  /** How long replaced and deleted values are kept, in milliseconds. */
  readonly history?: number
  /** The maximum size of the store's history, in bytes. */
  readonly historyBytes?: number
  /** The quota for the sum of all keys and values, in bytes (`safety.md`, rule 33). */
  readonly maxBytes?: number
  /** The quota for the number of keys. */
  readonly maxKeys?: number
}

export type SettingName = keyof StoreSettings

/** A change of settings. Null removes a setting, and an omitted setting keeps its value. */
export type SettingChanges = { readonly [Name in SettingName]?: number | null }

/** The settings that the feature `storeSettings` added, in the order in which rows store them. */
export const extendedSettingNames = ['history', 'historyBytes', 'maxBytes', 'maxKeys'] as const

/** The size limit of a history whose store has no `historyBytes` setting. */
export const defaultHistoryBytes = 2 * 1024 ** 3

export const settingNames = ['ttl', ...extendedSettingNames] as const

const tenYearsMs = 3650 * 24 * 60 * 60 * 1000

/**
 * The largest quota that can be set. A refusal reports the quota that was exceeded, and the stored form of a
 * refusal has 48 bits for that number.
 */
const maxQuota = 2 ** 48 - 1

/**
 * The maximum of each setting. The minimum is always 1. These limits decide the outcomes of commands, so they
 * must never change.
 */
export const settingMaximums: Readonly<Record<SettingName, number>> = {
  ttl: tenYearsMs,
  history: tenYearsMs,
  historyBytes: maxQuota,
  maxBytes: maxQuota,
  maxKeys: maxQuota,
}

/** Returns the name of the first setting that is out of range, or undefined if all are valid. */
export function findInvalidSetting(settings: SettingChanges): SettingName | undefined {
  return settingNames.find((name) => {
    const value = settings[name] ?? 1
    return !Number.isInteger(value) || value < 1 || value > settingMaximums[name]
  })
}

/**
 * Whether any of these settings needs the feature `storeSettings`. A member without that feature would not
 * store such a setting.
 */
export function hasExtendedSettings(settings: StoreSettings): boolean {
  return extendedSettingNames.some((name) => settings[name] !== undefined)
}

/** Copies the settings from an object that may have other fields. */
export function pickSettings(source: { readonly [Name in SettingName]?: unknown }): StoreSettings {
  return Object.fromEntries(
    settingNames.flatMap((name) => (typeof source[name] === 'number' ? [[name, source[name]]] : [])),
  )
}

/** Returns a copy of the store with the changes applied. */
export function withChanges<Store extends StoreSettings>(store: Store, changes: SettingChanges): Store {
  const fields = Object.entries({ ...store, ...changes })
  return Object.fromEntries(fields.filter(([, value]) => value !== null)) as Store
}
