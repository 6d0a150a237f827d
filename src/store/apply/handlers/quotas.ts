// Checks the changes of a command against the quotas of users and stores (`safety.md`, rule 33), and then
// against `lease-limits.ts`.
//
// Only the net change of the whole command counts, and only a count that grows can exceed its limit. So
// deletes always pass.

import { addGrowth, type Growth, noGrowth } from '../../../protocol/quota.ts'
import { supports } from '../../model/features.ts'
import type { Limits } from '../../model/limits.ts'
import { lockKeyMarker } from '../../model/names.ts'
import type { OpenStore } from '../../tables/stores.ts'
import { countDeltaOf, type DeletedRange, type Mutation } from '../changes.ts'
import { type HandlerContext, quotaExceeded, type Refused } from '../commit.ts'
import { areAllUnderPrefix, type LimitedPrefixes, type PrefixUsageCache } from '../prefix-usage.ts'
import type { ReadContext } from '../steps.ts'
import { checkLeaseLimits } from './lease-limits.ts'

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

function hasQuotaOrLease({ store: { definition }, after }: Mutation): boolean {
  return after !== undefined && (after.lease ?? definition.maxKeys ?? definition.maxBytes) !== undefined
}

function isLeased({ after }: Mutation): boolean {
  return after?.lease !== undefined
}

function checkUserQuotas(
  prefixes: LimitedPrefixes,
  cache: PrefixUsageCache,
  mutations: readonly Mutation[],
  ranges: readonly DeletedRange[],
): Refused | undefined {
  if ('code' in prefixes) {
    const grows = mutations.map(countDeltaOf).some(({ keys, bytes }) => keys > 0 || bytes > 0)
    return grows ? prefixes : undefined
  }
  for (const prefix of prefixes) {
    const { quota, owner } = prefix
    const { maxKeys, maxBytes } = quota
    const growth = growthUnder(prefix.name, mutations, ranges)
    if (growth.keys <= 0 && growth.bytes <= 0) continue
    const usage = cache.usageOf(prefix)
    if (usage === undefined) return quotaExceeded(`keys of a ${owner}`, maxKeys)
    // A minter's usage is not named, because it includes keys that the writer may not read.
    const namesUsage = owner === 'user'
    if (usage.keys + growth.keys > maxKeys)
      return { ...quotaExceeded(`keys of a ${owner}`, maxKeys), ...(namesUsage && { used: usage.keys }) }
    if (growth.bytes > 0 && usage.bytes + growth.bytes > maxBytes)
      return { ...quotaExceeded(`bytes of a ${owner}`, maxBytes), ...(namesUsage && { used: usage.bytes }) }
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
