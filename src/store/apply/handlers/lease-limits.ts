// Checks the limits of leases and their keys: for one lease, a subject, a team and the cluster
// (`safety.md`, rule 33).

import { identityOf, nameOfIdentity, type Owner } from '../../model/identity.ts'
import type { Limits } from '../../model/limits.ts'
import { limitForShare, subjectKeyOf } from '../../model/subject-share.ts'
import type { Token } from '../../model/tokens.ts'
import {
  countKey,
  emptyLeaseUsage,
  type LeaseUsage,
  leaseUsageFields,
  type OpenLease,
} from '../../tables/leases.ts'
import type { Mutation } from '../changes.ts'
import { quotaExceeded, type Refused } from '../commit.ts'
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

/** Returns a refusal if one more lease of `owner` would exceed a limit. */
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

/** Returns a refusal if the leased keys of a command would exceed a limit. Pass all its mutations in order. */
export function checkLeaseLimits(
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
