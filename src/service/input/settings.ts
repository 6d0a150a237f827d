// Converts the settings of a store or an app between their JSON form and their stored form.

import { formatDuration } from '../../protocol/duration.ts'
import type { SettingsDescription, SettingsPatch } from '../../protocol/settings.ts'
import {
  findInvalidSetting,
  pickSettings,
  type SettingChanges,
  type SettingName,
  settingMaximums,
  settingNames,
} from '../../store/model/settings.ts'
import type { AppChanges, StoreChanges } from '../../store/model/stores.ts'
import { isUserQuota, maxUserQuota, pickQuota, type UserQuota } from '../../store/model/user-quota.ts'
import { invalid } from '../refusals.ts'
import { parseBoundedDuration } from './expiry.ts'

/** The body of an update. Stores and apps share its schema, so each must refuse the field of the other. */
export type StoreOrAppPatch = SettingsPatch & {
  readonly maxValueBytes?: number | null | undefined
  readonly userQuota?: UserQuota | null | undefined
}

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

/** Like `parseSettings`, for the update of a store. Throws if the request changes nothing. */
export function parseStoreChanges({ maxValueBytes, ...request }: StoreOrAppPatch): StoreChanges {
  if (request.userQuota !== undefined)
    throw invalid(
      'userQuota',
      'Only an app has a userQuota: for the users of a store, give their login rule a quota',
    )
  return maxValueBytes === undefined ? parseChanges(request) : { ...parseSettings(request), maxValueBytes }
}

function parseChanges(request: SettingsPatch): SettingChanges {
  const changes = parseSettings(request)
  if (Object.keys(changes).length > 0) return changes
  throw invalid('body', `An update must have at least one of ${settingNames.join(', ')}`)
}

/** Like `parseStoreChanges`, for an app. */
export function parseAppChanges({ userQuota, ...request }: StoreOrAppPatch): AppChanges {
  if (request.maxValueBytes !== undefined)
    throw invalid(
      'maxValueBytes',
      'Only a store has maxValueBytes: for apps, set mattermost.valueBytes in cluster.yml',
    )
  if (userQuota === undefined) return parseChanges(request)
  return { ...parseSettings(request), userQuota: userQuota && parseUserQuota('userQuota', userQuota) }
}

/** Throws `invalid-request` with this field if a limit of the quota is missing or out of range. */
export function parseUserQuota(field: string, quota: unknown): UserQuota {
  if (isUserQuota(quota)) return pickQuota(quota)
  throw invalid(
    field,
    `${field} must have maxKeys from 1 to ${maxUserQuota.maxKeys}, and maxBytes from 1 to ${maxUserQuota.maxBytes}`,
  )
}

export function describeSettings({
  userQuota,
  ...settings
}: AppChanges): SettingsDescription & { readonly userQuota?: UserQuota } {
  const { ttl, history, ...numericSettings } = pickSettings(settings)
  return {
    ...(ttl === undefined ? {} : { ttl: formatDuration(ttl) }),
    ...(history === undefined ? {} : { history: formatDuration(history) }),
    ...numericSettings,
    ...(userQuota && { userQuota }),
  }
}
