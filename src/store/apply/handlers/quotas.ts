// Checks the changes of a command against the quotas of users and stores, and the limits of leases
// (`safety.md`, rule 33).
//
// Only the net change of the whole command counts, and only a count that grows can exceed its limit. So
// deletes always pass.

import { addGrowth, type Growth, noGrowth } from '../../../protocol/quota.ts'
import { supports } from '../../model/features.ts'
import { identityOf, nameOfIdentity, type Owner } from '../../model/identity.ts'
import type { Limits } from '../../model/limits.ts'
import { lockKeyMarker } from '../../model/names.ts'
import { limitForShare, subjectKeyOf } from '../../model/subject-share.ts'
import type { Token } from '../../model/tokens.ts'
import {
  countKey,
  emptyLeaseUsage,
  type LeaseUsage,
  leaseUsageFields,
  type OpenLease,
} from '../../tables/leases.ts'
import type { OpenStore } from '../../tables/stores.ts'
import { countDeltaOf, type DeletedRange, type Mutation } from '../changes.ts'
import type { HandlerContext, Refused } from '../commit.ts'
import { areAllUnderPrefix, type LimitedPrefix, type PrefixUsageCache } from '../prefix-usage.ts'
import type { ReadContext } from '../steps.ts'

type Sender = { readonly state: ReadContext; readonly token: Token }

/**
 * How much a command increases the lease usage of one logged-in identity (a subject). `shareOfLimits` is the
 * fraction of the limits that this subject may use.
 */
type LeaseGrowthOfSubject = {
  readonly subject: string
  readonly shareOfLimits: number
  readonly added: LeaseUsage
}

const noRanges: readonly DeletedRange[] = []

/**
 * Returns a refusal if a command would exceed a quota or a lease limit. Pass all its mutations in order,
 * before any is executed. `ranges` are the ranges that it deletes. They must contain no leased key, because
 * the lease limits count only mutations.
 */
export function refuseIfOverQuota(
  mutations: readonly Mutation[],
  { state: readContext, token, step }: HandlerContext,
  ranges: readonly DeletedRange[] = noRanges,
): Refused | undefined {
  const userRefusal =
    step.limitedPrefixes &&
    checkUserQuotas(step.limitedPrefixes, readContext.changes.prefixUsage, mutations, ranges)
  if (userRefusal !== undefined) return userRefusal
  if (!mutations.some(hasQuotaOrLease)) return undefined
  const refusal = checkStoreQuotas(mutations, readContext, ranges)
  // Lease usage grows only when a leased key is written. So the lease limits are checked only then.
  return refusal ?? (mutations.some(isLeased) ? checkLeaseLimits(mutations, token, readContext) : undefined)
}

export function refuseNewLease(owner: Owner, { state, token: { share } }: Sender): Refused | undefined {
  const { leases, limits } = state
  const growth = { ...emptyLeaseUsage(), leases: 1 }
  const subject = subjectKeyOf(owner)
  const isLimitedToShare = subject !== undefined && share !== undefined
  return (
    (isLimitedToShare
      ? checkSubjectShare({ subject, shareOfLimits: share, added: growth }, state)
      : undefined) ??
    checkLeaseUsage(limits, 'a token', leases.usageOf(owner.team), growth) ??
    checkLeaseUsage(limits, 'the cluster', leases.totalUsage, growth)
  )
}

function hasQuotaOrLease({ store: { definition }, after }: Mutation): boolean {
  return after !== undefined && (after.lease ?? definition.maxKeys ?? definition.maxBytes) !== undefined
}

function isLeased({ after }: Mutation): boolean {
  return after?.lease !== undefined
}

function checkUserQuotas(
  prefixes: readonly LimitedPrefix[],
  cache: PrefixUsageCache,
  mutations: readonly Mutation[],
  ranges: readonly DeletedRange[],
): Refused | undefined {
  for (const prefix of prefixes) {
    const { maxKeys, maxBytes } = prefix.quota
    const growth = growthUnder(prefix.name, mutations, ranges)
    if (growth.keys <= 0 && growth.bytes <= 0) continue
    const usage = cache.usageOf(prefix)
    if (usage === undefined) return quotaExceeded('keys of a user', maxKeys)
    if (usage.keys + growth.keys > maxKeys)
      return { ...quotaExceeded('keys of a user', maxKeys), used: usage.keys }
    if (growth.bytes > 0 && usage.bytes + growth.bytes > maxBytes)
      return { ...quotaExceeded('bytes of a user', maxBytes), used: usage.bytes }
  }
  return undefined
}

function growthUnder(
  prefix: string,
  mutations: readonly Mutation[],
  ranges: readonly DeletedRange[],
): Growth {
  let growth = noGrowth
  for (const range of ranges)
    if (areAllUnderPrefix(range, prefix))
      growth = addGrowth(growth, { keys: -range.rowNames.length, bytes: -range.bytes })
  for (const mutation of mutations)
    if (mutation.location.name.startsWith(prefix)) growth = addGrowth(growth, countDeltaOf(mutation))
  return growth
}

function checkStoreQuotas(
  mutations: readonly Mutation[],
  readContext: ReadContext,
  ranges: readonly DeletedRange[],
): Refused | undefined {
  const onlyMutation = mutations.length === 1 ? mutations[0] : undefined
  if (onlyMutation !== undefined) return checkQuotaOfStore(onlyMutation.store, mutations, readContext, ranges)
  const mutationsByStore = [...Map.groupBy(mutations, ({ store }) => store)]
  let refusal: Refused | undefined
  for (const [store, storeMutations] of mutationsByStore.sort(
    ([left], [right]) => left.number - right.number,
  ))
    refusal ??= checkQuotaOfStore(store, storeMutations, readContext, ranges)
  return refusal
}

function checkQuotaOfStore(
  store: OpenStore,
  mutations: readonly Mutation[],
  readContext: ReadContext,
  ranges: readonly DeletedRange[],
): Refused | undefined {
  let addedKeys = 0
  let addedBytes = 0
  for (const range of ranges) {
    if (range.store !== store) continue
    addedKeys -= range.rowNames.length
    addedBytes -= range.bytes
  }
  let growsOnlyLockKeys = supports(readContext.commandVersion, 'lockAllowance')
  for (const mutation of mutations) {
    const delta = countDeltaOf(mutation)
    addedKeys += delta.keys
    addedBytes += delta.bytes
    growsOnlyLockKeys &&= (delta.keys <= 0 && delta.bytes <= 0) || isLockKey(mutation)
  }
  const { maxKeys = Number.POSITIVE_INFINITY, maxBytes = Number.POSITIVE_INFINITY } = store.definition
  // The keys of locks may exceed the quotas a little. A cleanup job may need a lock before it can delete
  // anything, and could otherwise never free space in a full store.
  const extraQuotaForLocks = growsOnlyLockKeys
    ? quotaAllowanceForLocks(store, readContext.limits)
    : { keys: 0, bytes: 0 }
  if (addedKeys > 0 && store.keys + addedKeys > maxKeys + extraQuotaForLocks.keys)
    return quotaExceeded('maxKeys', maxKeys)
  if (addedBytes > 0 && store.bytes + addedBytes > maxBytes + extraQuotaForLocks.bytes)
    return quotaExceeded('maxBytes', maxBytes)
  return undefined
}

function isLockKey({ location, after }: Mutation): boolean {
  return after?.expires !== undefined && location.name.includes(lockKeyMarker)
}

function quotaAllowanceForLocks(
  { excess }: OpenStore,
  { lockKeys, lockBytes }: Limits,
): { keys: number; bytes: number } {
  return { keys: lockKeys + (excess?.keys ?? 0), bytes: lockBytes + (excess?.bytes ?? 0) }
}

function checkLeaseLimits(
  mutations: readonly Mutation[],
  sender: Token,
  readContext: ReadContext,
): Refused | undefined {
  const { leases, limits } = readContext
  const totalGrowth = emptyLeaseUsage()
  const growthByTeam = new Map<string, LeaseUsage>()
  const growthBySubject = new Map<string, LeaseGrowthOfSubject>()
  const addedKeysByLease = new Map<OpenLease, number>()
  const countLeasedKey = (id: string, name: string, size: number, sign: 1 | -1): void => {
    const lease = leases.get(id)
    if (lease === undefined) return
    const usage = growthByTeam.get(lease.team) ?? emptyLeaseUsage()
    countKey(usage, name, size, sign)
    countKey(totalGrowth, name, size, sign)
    growthByTeam.set(lease.team, usage)
    addedKeysByLease.set(lease, (addedKeysByLease.get(lease) ?? 0) + sign)
    const shareOfLimits = limitShareForLease(lease, sender, readContext)
    const subject =
      shareOfLimits === undefined ? undefined : subjectKeyOf({ identity: lease.owner, team: lease.team })
    if (shareOfLimits === undefined || subject === undefined) return
    const growth = growthBySubject.get(subject) ?? { subject, shareOfLimits, added: emptyLeaseUsage() }
    countKey(growth.added, name, size, sign)
    growthBySubject.set(subject, growth)
  }
  // Tracks each key's lease after the earlier mutations, because the steps of a script may write a key more
  // than once.
  const leaseIdByWrittenRow = new Map<string, string | undefined>()
  for (const {
    location: { name },
    before,
    after,
  } of mutations) {
    const previousLeaseId = leaseIdByWrittenRow.has(name)
      ? leaseIdByWrittenRow.get(name)
      : leases.leaseOf(name)
    if (previousLeaseId !== undefined) countLeasedKey(previousLeaseId, name, before?.size ?? 0, -1)
    if (after?.lease !== undefined) countLeasedKey(after.lease, name, after.value.length, 1)
    if (after?.lease !== previousLeaseId) leaseIdByWrittenRow.set(name, after?.lease)
  }
  let refusal: Refused | undefined
  for (const [{ keys }, added] of addedKeysByLease)
    refusal ??= checkLeaseLimit(limits, 'keys of a lease', keys.size, added)
  for (const growth of growthBySubject.values()) refusal ??= checkSubjectShare(growth, readContext)
  for (const [team, added] of growthByTeam)
    refusal ??= checkLeaseUsage(limits, 'a token', leases.usageOf(team), added)
  return refusal ?? checkLeaseUsage(limits, 'the cluster', leases.totalUsage, totalGrowth)
}

/**
 * Returns the share (the fraction of the team's limits) that restricts the usage of this lease, or undefined
 * for no restriction.
 *
 * Normally that is the share of the lease's owner, even if another token writes the leased key. If the owner
 * is gone, or is a login without a share, the sender's share applies, because the owner may be an earlier
 * token of the sender. A lease of a service token has no share.
 */
function limitShareForLease(
  { owner }: OpenLease,
  sender: Token,
  { tokens }: ReadContext,
): number | undefined {
  if (owner === identityOf(sender)) return sender.share
  const token = tokens.byName(nameOfIdentity(owner))
  return token === undefined || token.login === true ? (token?.share ?? sender.share) : undefined
}

function checkSubjectShare(
  { subject, shareOfLimits, added }: LeaseGrowthOfSubject,
  { leases, limits }: ReadContext,
): Refused | undefined {
  const subjectUsage = leases.usageOfSubject(subject)
  for (const [usageField, countName] of leaseUsageFields) {
    const limit = limitForShare(limits.leases[`${countName} of a token`], shareOfLimits)
    if (added[usageField] > 0 && subjectUsage[usageField] + added[usageField] > limit)
      return quotaExceeded(`${countName} of a subject`, limit)
  }
  return undefined
}

function checkLeaseUsage(
  limits: Limits,
  scope: 'a token' | 'the cluster',
  currentUsage: LeaseUsage,
  added: LeaseUsage,
): Refused | undefined {
  return (
    checkLeaseLimit(limits, `leases of ${scope}`, currentUsage.leases, added.leases) ??
    checkLeaseLimit(limits, `leased keys of ${scope}`, currentUsage.keys, added.keys) ??
    checkLeaseLimit(limits, `leased key bytes of ${scope}`, currentUsage.keyBytes, added.keyBytes) ??
    checkLeaseLimit(limits, `leased value bytes of ${scope}`, currentUsage.valueBytes, added.valueBytes)
  )
}

function checkLeaseLimit(
  { leases }: Limits,
  field: keyof Limits['leases'],
  currentUsage: number,
  added: number,
): Refused | undefined {
  return added > 0 && currentUsage + added > leases[field] ? quotaExceeded(field, leases[field]) : undefined
}

function quotaExceeded(field: NonNullable<Refused['field']>, limit: number): Refused {
  return { type: 'refused', code: 'quota-exceeded', limit, field }
}
