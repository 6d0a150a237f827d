// Converts the settings of a store or an app between their JSON form and their stored form.

import { formatDuration } from '../../protocol/duration.ts'
import type { SettingsDescription, SettingsPatch } from '../../protocol/settings.ts'
import {
  findInvalidSetting,
  pickSettings,
  type SettingChanges,
  type SettingName,
  type StoreSettings,
  settingMaximums,
  settingNames,
} from '../../store/model/settings.ts'
import { invalid } from '../refusals.ts'
import { parseBoundedDuration } from './expiry.ts'

/**
 * Converts durations to milliseconds, and checks the bounds. Throws `invalid-request` and names the field.
 */
export function parseSettings(request: SettingsPatch): SettingChanges {
  const changes: { [Name in SettingName]?: number | null } = {}
  for (const name of settingNames) {
    const value = request[name]
    if (value !== undefined)
      changes[name] = typeof value === 'string' ? parseBoundedDuration(name, value) : value
  }
  const invalidField = findInvalidSetting(changes)
  if (invalidField !== undefined)
    throw invalid(
      invalidField,
      `${invalidField} must be a whole number from 1 to ${settingMaximums[invalidField]}`,
    )
  return changes
}

/** Like `parseSettings`, but throws if the request changes no setting. */
export function parseChanges(request: SettingsPatch): SettingChanges {
  const changes = parseSettings(request)
  if (Object.keys(changes).length > 0) return changes
  throw invalid('body', `An update must have at least one of ${settingNames.join(', ')}`)
}

export function describeSettings(settings: StoreSettings): SettingsDescription {
  const { ttl, history, ...numericSettings } = pickSettings(settings)
  return {
    ...(ttl === undefined ? {} : { ttl: formatDuration(ttl) }),
    ...(history === undefined ? {} : { history: formatDuration(history) }),
    ...numericSettings,
  }
}
