// Decides whether the table of tokens can take one more secret. Every node keeps the whole table in memory (`docs/internals/memory.md`).

import { supports } from '../model/features.ts'
import { teamOf } from '../model/identity.ts'
import type { Limits } from '../model/limits.ts'
import type { Outcome, Token } from '../model/types.ts'
import { grantBytesOf, type TokenTable } from '../tables/tokens.ts'

type Refused = Extract<Outcome, { type: 'refused' }>

/**
 * How far a secret may exceed the limits, in percent. So a full table still takes rotations. After components have used
 * that margin up, it still takes a new admin token and an admin's rotations.
 */
const reservePercent = { mint: 0, rotation: 5, admin: 10 } as const

export function refuseSecret(
  token: Token,
  purpose: keyof typeof reservePercent,
  state: { readonly tokens: TokenTable; readonly limits: Limits; readonly commandVersion: number },
): Refused | undefined {
  const { tokens, limits, commandVersion } = state
  if (!supports(commandVersion, 'identities'))
    return tokens.size >= limits.tokens ? overloaded('tokens', limits.tokens) : undefined
  const raise = (limit: number): number => limit + Math.ceil((limit * reservePercent[purpose]) / 100)
  const team = teamOf(token)
  const secrets = { team: raise(limits.tokens), cluster: raise(limits.clusterTokens) }
  const tooMany = tokens.secrets.exceeded(team, 1, secrets)
  if (tooMany !== undefined)
    return overloaded(tooMany === 'team' ? 'tokens of a team' : 'tokens', secrets[tooMany])
  const bytes = { team: raise(limits.teamGrantBytes), cluster: raise(limits.clusterGrantBytes) }
  const tooLarge = tokens.grantBytes.exceeded(team, grantBytesOf(token.principal), bytes)
  return tooLarge && overloaded(`bytes of grants of a ${tooLarge}`, bytes[tooLarge])
}

function overloaded(field: NonNullable<Refused['field']>, limit: number): Refused {
  return { type: 'refused', code: 'overloaded', limit, field }
}
