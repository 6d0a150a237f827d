// Reads and changes the list of secrets in a token's row (`safety.md`, rule 39).

import { earlierExpiry, replaceExpiry, type TokenExpiry } from './token-expiry.ts'
import type { ExpiringSecret, Token, TokenRow } from './tokens.ts'

/**
 * Returns one `Token` for each secret of the row, as that secret's bearer sees it. The main secret, which
 * lasts as long as the token, comes first.
 */
export function secretsOf(row: TokenRow): readonly Token[] {
  const token = withoutSecrets(row)
  return [
    token,
    ...(row.secrets ?? []).map(
      (secret): Token => ({ ...replaceExpiry(token, secret), hash: secret.hash, replaced: true }),
    ),
  ]
}

export function withoutSecrets(row: TokenRow): Token {
  if (row.secrets === undefined) return row
  const { secrets: _, ...token } = row
  return token
}

/**
 * Returns the row with its expiring secrets replaced by `expiringSecrets`. No secret outlasts the token. If
 * the token would have more than `maxSecrets`, the secrets that expire first are dropped. Among equal
 * expiries, later list items are dropped first.
 */
export function withSecrets(
  row: TokenRow,
  expiringSecrets: readonly ExpiringSecret[],
  maxSecrets = Number.POSITIVE_INFINITY,
): TokenRow {
  const secrets = expiringSecrets
    .map((secret) => ({ hash: secret.hash, ...earlierExpiry(secret, row) }))
    .sort((left, right) => right.expires - left.expires)
    .slice(0, maxSecrets - 1)
  return { ...withoutSecrets(row), ...(secrets.length === 0 ? {} : { secrets }) }
}

/** Returns the row with the expiry of `expiry`, which may be none. */
export function withExpiry(token: TokenRow, expiry: TokenExpiry): TokenRow {
  const row = replaceExpiry(token, expiry)
  return token.secrets === undefined ? row : withSecrets(row, token.secrets)
}
