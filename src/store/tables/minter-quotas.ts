// Finds the minters whose quotas bind a token (`safety.md`, rule 33).
//
// A minted token gets no copy of its minter's quota. Its writes count against that quota itself, so that minting
// gains no space, and a change of the quota holds for all minted tokens at once.

import { writeGrantsOf } from '../model/grants.ts'
import type { Token } from '../model/tokens.ts'
import { isSameQuota, maxMintersUnderQuota, type UserQuota } from '../model/user-quota.ts'
import type { TokenTable } from './tokens.ts'

export type TokenWithQuota = Token & { readonly quota: UserQuota }

export function hasQuota(token: Token): token is TokenWithQuota {
  return token.quota !== undefined
}

export function countWriteGrants(tokens: readonly Token[]): number {
  return tokens.reduce((sum, { principal }) => sum + writeGrantsOf(principal).length, 0)
}

/**
 * Returns the token's direct and indirect minters that have a quota, nearest first. Every request repeats this
 * walk, so it ends after `maxMintersUnderQuota` minters. `isComplete` is false if the chain goes on.
 */
export function mintersWithQuota(
  { mintedBy }: Token,
  tokens: TokenTable,
): { readonly minters: readonly TokenWithQuota[]; readonly isComplete: boolean } {
  const minters: TokenWithQuota[] = []
  let name = mintedBy
  for (let depth = 0; name !== undefined && depth < maxMintersUnderQuota; depth++) {
    const minter = tokens.byName(name)
    if (minter !== undefined && hasQuota(minter)) minters.push(minter)
    name = minter?.mintedBy
  }
  return { minters, isComplete: name === undefined }
}

/** The results of `withMinterQuota`, because readers compare tokens by identity to detect a change. */
const copiesWithMinterQuota = new WeakMap<Token, Token>()

/** Returns the token with its `minterQuota`, or the same object if no minter has a quota. */
export function withMinterQuota(token: Token, tokens: TokenTable): Token {
  if (token.mintedBy === undefined) return token
  const { minters } = mintersWithQuota(token, tokens)
  if (minters.length === 0) return token
  const minterQuota = {
    maxKeys: Math.min(...minters.map(({ quota }) => quota.maxKeys)),
    maxBytes: Math.min(...minters.map(({ quota }) => quota.maxBytes)),
  }
  const earlierCopy = copiesWithMinterQuota.get(token)
  if (earlierCopy !== undefined && isSameQuota(earlierCopy.minterQuota, minterQuota)) return earlierCopy
  const copy = { ...token, minterQuota }
  copiesWithMinterQuota.set(token, copy)
  return copy
}
