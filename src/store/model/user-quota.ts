// The quota of one user: a service token, a subject of a login rule, or a user or bot of an app (`safety.md`,
// rule 33).

import { settingMaximums } from './settings.ts'

/** Limits the number of keys under a user's prefix, and the sum of their keys and values in bytes. */
export type UserQuota = { readonly maxKeys: number; readonly maxBytes: number }

/**
 * The largest quota. Apply counts up to about twice `maxKeys` rows of a prefix, which is as much work as the
 * largest range delete. These numbers decide which commands are valid, so they must never change.
 */
export const maxUserQuota: UserQuota = { maxKeys: 50_000, maxBytes: settingMaximums.maxBytes }

/**
 * The most grants that may write, for one token with a quota, and for a token and its minters with quotas
 * together. Apply counts the keys under each such grant, so these numbers bound its work. They decide outcomes.
 */
export const maxGrantsWithQuota = { ofToken: 4, withMinters: 12 } as const

/** The longest chain of minters in which apply looks for quotas. This number decides outcomes. */
export const maxMintersUnderQuota = 16

export function isUserQuota(value: unknown): value is UserQuota {
  if (typeof value !== 'object' || value === null) return false
  return Object.entries(maxUserQuota).every(([name, max]) => {
    const limit = Reflect.get(value, name)
    return Number.isInteger(limit) && limit >= 1 && limit <= max
  })
}

export function isSameQuota(one: UserQuota | undefined, other: UserQuota | undefined): boolean {
  return one?.maxKeys === other?.maxKeys && one?.maxBytes === other?.maxBytes
}

export function exceedsQuota(quota: UserQuota, bound: UserQuota): boolean {
  return quota.maxKeys > bound.maxKeys || quota.maxBytes > bound.maxBytes
}

/** Copies a quota without other fields and in a fixed order, so that equal quotas have the same JSON. */
export function pickQuota({ maxKeys, maxBytes }: UserQuota): UserQuota {
  return { maxKeys, maxBytes }
}
