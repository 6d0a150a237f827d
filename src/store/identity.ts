// Who owns what a token creates, and whose share that counts against. A name cannot say either: it is free again after a revocation, and
// a minter can make many.

import type { Token } from './types.ts'

/**
 * The tokens that count together in shares: a token with all that it has minted, directly or through others, or all tokens of an app.
 * The result is a key, and not for people. A token that was minted before command version 8 knows only its direct minter.
 */
export function teamOf(token: Token): string {
  const { principal } = token
  // No name has a line end, so no token can take the team of an app.
  if (principal.type === 'app') return `\n${principal.app}`
  return token.team ?? token.mintedBy ?? token.identity ?? token.name
}
