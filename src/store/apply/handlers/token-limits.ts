// Checks new and changed tokens against the limits on quotas, and against those of the token table. The table
// has limits because every node keeps all of it in memory (`docs/internals/memory.md`).

import { supports } from '../../model/features.ts'
import { isServicePrincipal, writeGrantsOf } from '../../model/grants.ts'
import { teamOf } from '../../model/identity.ts'
import type { Outcome } from '../../model/outcomes.ts'
import type { Token } from '../../model/tokens.ts'
import { exceedsQuota, maxGrantsWithQuota } from '../../model/user-quota.ts'
import {
  countWriteGrants,
  hasQuota,
  mintersWithQuota,
  type TokenWithQuota,
} from '../../tables/minter-quotas.ts'
import { overloadedRefusal } from '../../tables/shares.ts'
import { grantBytesOf } from '../../tables/tokens.ts'
import type { AdminCommandState } from './admin.ts'

/**
 * The percentage by which a new secret may exceed the limits of the token table, depending on why the secret
 * is added. The margin for rotations lets tokens be rotated in a full table. Admins have the largest margin,
 * so they can still create and rotate admin tokens after rotations have used up the smaller margin.
 */
const limitMarginPercent = { mint: 0, rotation: 5, admin: 10 } as const

/** Returns a refusal if the table has no capacity for one more secret with this token's grants. */
export function refuseNewSecret(
  token: Token,
  purpose: keyof typeof limitMarginPercent,
  state: AdminCommandState,
): Outcome | undefined {
  const { tokens, limits, commandVersion } = state
  if (!supports(commandVersion, 'identities'))
    return tokens.size >= limits.tokens ? overloadedRefusal('tokens', limits.tokens) : undefined
  return refuseTokenGrowth(token, { secrets: 1, grantBytes: grantBytesOf(token.principal) }, purpose, state)
}

/**
 * Returns a refusal if this growth would take the token's team or the cluster over a limit. A count that does
 * not grow always passes.
 */
export function refuseTokenGrowth(
  token: Token,
  growth: { readonly secrets: number; readonly grantBytes: number },
  purpose: keyof typeof limitMarginPercent,
  { tokens, limits }: AdminCommandState,
): Outcome | undefined {
  const limitWithMargin = (limit: number): number =>
    limit + Math.ceil((limit * limitMarginPercent[purpose]) / 100)
  const team = teamOf(token)
  const secretLimits = {
    team: limitWithMargin(limits.tokens),
    cluster: limitWithMargin(limits.clusterTokens),
  }
  const scopeOverSecretLimit = tokens.secretsByTeam.exceededLimit(
    team,
    Math.max(0, growth.secrets),
    secretLimits,
  )
  if (scopeOverSecretLimit !== undefined)
    return overloadedRefusal(
      scopeOverSecretLimit === 'team' ? 'tokens of a team' : 'tokens',
      secretLimits[scopeOverSecretLimit],
    )
  const grantByteLimits = {
    team: limitWithMargin(limits.teamGrantBytes),
    cluster: limitWithMargin(limits.clusterGrantBytes),
  }
  const scopeOverByteLimit = tokens.grantBytesByTeam.exceededLimit(
    team,
    Math.max(0, growth.grantBytes),
    grantByteLimits,
  )
  return (
    scopeOverByteLimit &&
    overloadedRefusal(`bytes of grants of a ${scopeOverByteLimit}`, grantByteLimits[scopeOverByteLimit])
  )
}

/** Returns a refusal if the token may not get the quota that it has here. */
export function refuseNewQuota(token: Token, state: AdminCommandState): Outcome | undefined {
  if (!hasQuota(token)) return undefined
  if (!isServicePrincipal(token.principal))
    return { type: 'refused', code: 'invalid-request', field: 'quota' }
  if (mintersWithQuota(token, state.tokens).minters.some(({ quota }) => exceedsQuota(token.quota, quota)))
    return { type: 'refused', code: 'access-denied', field: 'quota' }
  return refuseGrantsWithQuota(token, state)
}

/** Returns a refusal if apply would have to count too many prefixes for a write of this token. */
export function refuseGrantsWithQuota(
  token: TokenWithQuota,
  { tokens }: AdminCommandState,
): Outcome | undefined {
  const { ofToken, withMinters } = maxGrantsWithQuota
  const refusal = { type: 'refused', code: 'invalid-request' } as const
  if (writeGrantsOf(token.principal).length > ofToken)
    return { ...refusal, limit: ofToken, field: 'grants with a quota' }
  return countWriteGrants([token, ...mintersWithQuota(token, tokens).minters]) > withMinters
    ? { ...refusal, limit: withMinters, field: 'grants with a quota of minters' }
    : undefined
}

/**
 * Returns a refusal if the login rule or the cluster already has tokens for too many subjects (logged-in
 * identities). The code is `quota-exceeded` instead of `overloaded`. Clients retry after `overloaded`, and
 * each futile attempt would add an entry to the log.
 */
export function refuseNewSubject(token: Token, { tokens, limits }: AdminCommandState): Outcome | undefined {
  const loginLimits = { team: limits.ruleLogins, cluster: limits.clusterLogins }
  const exceededScope = tokens.loginsByTeam.exceededLimit(teamOf(token), 1, loginLimits)
  const field = exceededScope === 'team' ? 'logins of a rule' : 'logins of a cluster'
  return (
    exceededScope && { type: 'refused', code: 'quota-exceeded', limit: loginLimits[exceededScope], field }
  )
}
