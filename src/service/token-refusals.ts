// Words the refusals of the commands that create and change tokens.

import type { TokenUpdate } from '../store/model/commands.ts'
import { supports } from '../store/model/features.ts'
import { maxGrantsOfToken } from '../store/model/grant-changes.ts'
import { formatLimits } from '../store/model/limits.ts'
import type { Token } from '../store/model/tokens.ts'
import { maxGrantsWithQuota } from '../store/model/user-quota.ts'
import { invalid, type MessageOverrides } from './refusals.ts'

const featureOfField = {
  addStores: 'grantChanges',
  removeStores: 'grantChanges',
  mint: 'grantChanges',
  quota: 'tokenQuotas',
} as const

/**
 * Throws `invalid-request` for a field that the cluster's command version lacks. The log would refuse the
 * command too, but with an error that names no field, and that clients retry until their timeout.
 */
export function requireSupportedFields(update: TokenUpdate, commandVersion: number): void {
  for (const field of ['addStores', 'removeStores', 'mint', 'quota'] as const) {
    if (update[field] === undefined || supports(commandVersion, featureOfField[field])) continue
    const otherWay =
      field === 'quota' ? '' : ', or replace all grants with --store (stores in REST and the SDK)'
    throw invalid(
      field,
      `The field ${field} works only after the cluster's upgrade has ended: upgrade every node and end --hold-upgrade${otherWay}`,
    )
  }
}

export function newTokenMessages(name: string): MessageOverrides {
  return {
    'token-exists': `A token with the name ${name} or with this secret already exists`,
    'access-denied': 'This token may mint only within its own grants and TTL',
    ...permissionMessages(name),
  }
}

export function tokenChangeMessages(name: string, { principal }: Token): MessageOverrides {
  return {
    'not-found': `There is no token ${name}`,
    'access-denied':
      principal.type === 'admin'
        ? `${name} is the last admin token, or the last one that never expires: first create another admin token without an expiry`
        : `This token has not minted ${name}`,
    ...permissionMessages(name),
    'invalid-request': `The token ${name} belongs to a login, and follows its rule: revoke the token, or change the rule`,
    'invalid-request grants': `The token ${name} belongs to an app, so only its TTL can change`,
    'invalid-request changed grants': `The token ${name} is no service token, so it has no grants to change: replace its permissions with --store (stores in REST and the SDK)`,
    'invalid-request removed grants': `The token ${name} lacks a grant that is to be removed, or keeps that access by a wider grant: name the grant as "trivet token list" shows it`,
    'invalid-request grants of a token': `A token must have at most ${maxGrantsOfToken} grants: remove grants of ${name}, or use a shorter prefix for several`,
    'invalid-request quota': `The token ${name} is no service token, so it takes no quota: give the quota to its store or app`,
    'quota-exceeded': `A token must have at most ${formatLimits.tokenSecrets} valid secrets: rotate ${name} without an overlap, or wait until one has expired`,
  }
}

function permissionMessages(name: string): MessageOverrides {
  const { ofToken, withMinters } = maxGrantsWithQuota
  return {
    'access-denied grants': `The token ${name} must be a service token within the grants of its minter`,
    'access-denied ttl': `The token ${name} must not outlive its minter: give a shorter ttl, or extend the minter first`,
    'access-denied quota': `The token ${name} must not have a larger quota than its minter: give a smaller quota, or leave it out to share the minter's`,
    'invalid-request grants with a quota': `A token with a quota must have at most ${ofToken} grants that may write: give ${name} fewer, or use several tokens`,
    'invalid-request grants with a quota of minters': `A token and its minters with a quota must have at most ${withMinters} grants that may write: give ${name} fewer, or leave its quota out to share the minter's`,
  }
}
