// Defines a token's identity and its team. The identity owns the token's leases, sessions and idempotency
// keys. The team is the group of tokens that share the limits on these resources.
//
// The token's name cannot be the owner, because a new token may reuse the name of a revoked token. Limits
// cannot apply per name either, because a token could evade them by minting more tokens.

import { supports } from './features.ts'
import type { Token } from './tokens.ts'

/**
 * Returns the identity that owns a token's leases, sessions and idempotency keys. A rotation keeps the
 * identity. For a token without an identity, the name serves instead.
 */
export function identityOf(token: Token): string {
  return token.identity ?? token.name
}

/**
 * Makes the identity for a token that is minted or restored at this revision. Older tokens use their name as
 * their identity. A name cannot contain a newline, so the new identity differs from all of these.
 */
export function newIdentity(name: string, revision: number): string {
  return `${name}\n${revision}`
}

/** The name that the token had when it got this identity. */
export function nameOfIdentity(identity: string): string {
  return identity.split('\n', 1)[0] ?? ''
}

/**
 * Returns the team of a token: the group of tokens that share one set of limits. A team is a token with all
 * tokens that it has minted, directly or indirectly. All tokens of an app are a team too. The result is a map
 * key, and is not meant for display.
 *
 * A token that was minted before command version 8 has no stored team, so its direct minter serves as its
 * team.
 */
export function teamOf(token: Token): string {
  const { principal } = token
  // Names cannot contain a newline, so no token's name can collide with the team of an app.
  if (principal.type === 'app') return `\n${principal.app}`
  return token.team ?? token.mintedBy ?? identityOf(token)
}

/**
 * Returns the label under which metrics count a token's load. Tokens from logins use the name of their
 * minter, because one time series for each user would be too many.
 */
export function usageNameOf({ name, login, mintedBy = name }: Token): string {
  return login === true ? mintedBy : name
}

/**
 * Returns the author of a change as a history stores it. The text has one name on each line: the token, its
 * direct minter, and the first token in its chain of minters. The minters are stored with the change, because
 * a minted token usually expires soon, and its minters could then no longer be looked up.
 */
export function authorOf({ name, mintedBy, team }: Token, commandVersion: number): string {
  if (mintedBy === undefined || !supports(commandVersion, 'recordedMinters')) return name
  const rootMinterName = nameOfIdentity(team ?? mintedBy)
  return rootMinterName === mintedBy ? `${name}\n${mintedBy}` : `${name}\n${mintedBy}\n${rootMinterName}`
}

export function nameOfAuthor(author: string | undefined): string | undefined {
  return author?.includes('\n') === true ? nameOfIdentity(author) : author
}

/** Whether the token `by` made a change. With `includeMinted`, the tokens that `by` has minted match too. */
export function isAuthor(
  author: string | undefined,
  {
    by,
    subjectToken,
    includeMinted,
  }: {
    readonly subjectToken?: string | undefined
    readonly by?: string | undefined
    readonly includeMinted?: boolean | undefined
  },
): boolean {
  if (subjectToken !== undefined && nameOfAuthor(author) === subjectToken) return true
  return includeMinted === true
    ? author?.split('\n').includes(by ?? '') === true
    : nameOfAuthor(author) === by
}

/**
 * The owner of a lease, session or idempotency key. Rows store the team too, because a row may outlive its
 * token.
 */
export type Owner = { readonly identity: string; readonly team: string }

/**
 * Returns the owner of the leases, sessions and idempotency keys that a token creates under this command
 * version.
 */
export function ownerOf(token: Token, commandVersion: number): Owner {
  const identity = identityOf(token)
  return { identity, team: supports(commandVersion, 'identities') ? teamOf(token) : identity }
}

/**
 * Encodes an owner for a row. If identity and team are equal, only the identity is stored. That is always so
 * before command version 8, so old entries still give the same bytes.
 */
export function encodeOwner({ identity, team }: Owner): string {
  return team === identity ? identity : `${identity}\0${team}`
}

export function decodeOwner(text: string): Owner {
  const [identity = '', team = identity] = text.split('\0')
  return { identity, team }
}
