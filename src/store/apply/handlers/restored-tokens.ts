// Merges the tokens of a backup with the cluster's current tokens.

import { visitInSteps } from '../../../runtime/yielding.ts'
import { supports } from '../../model/features.ts'
import { identityOf, newIdentity, teamOf } from '../../model/identity.ts'
import type { Limits } from '../../model/limits.ts'
import type { Token } from '../../model/tokens.ts'
import { TokenTable } from '../../tables/tokens.ts'
import { createMinterRestrictor } from './token-commands.ts'

type RestoreContext = { readonly commandVersion: number; readonly limits: Limits; readonly revision: number }

/**
 * Returns a new table with the cluster's tokens and the backup's tokens, for `TokenTable.replaceContentWith`.
 * If both have a token with the same secret, the backup's token wins. If both use the same name, the
 * cluster's token is renamed instead of removed, so that no admin is locked out.
 *
 * The restored tokens get new identities from the restore's `revision`, so that no token inherits the leases
 * or sessions of another token with the same name.
 */
export function* mergeTokens(
  backupTokens: readonly Token[],
  clusterTokens: TokenTable,
  restore: RestoreContext,
): Generator<void, TokenTable> {
  const { commandVersion, limits } = restore
  const revision = supports(commandVersion, 'identities') ? restore.revision : undefined
  const presentTokens = clusterTokens.list()
  const nonLoginTokens = presentTokens.filter(({ login }) => login !== true)
  const restoredTokens =
    revision === undefined ? backupTokens : yield* assignIdentities(backupTokens, clusterTokens, revision)
  /** The backup's tokens whose secret the cluster also has, by hash. */
  const backupTokensWithKnownSecret = new Map<string, Token>()
  yield* visitInSteps(restoredTokens, (token) => {
    if (clusterTokens.get(token.hash) !== undefined) backupTokensWithKnownSecret.set(token.hash, token)
  })
  const newNameByOldName = yield* renameConflictingTokens(nonLoginTokens, restoredTokens)
  // A backup token replaces a cluster token that has the same secret, and becomes the minter of the tokens
  // that the cluster token has minted. This map leads from the cluster token's name to the backup token's
  // name.
  const replacementMinterNames = new Map<string, string>()
  yield* visitInSteps(revision === undefined ? [] : nonLoginTokens, ({ name, hash }) => {
    const backupTokenWithSameSecret = backupTokensWithKnownSecret.get(hash)
    if (backupTokenWithSameSecret !== undefined && clusterTokens.byName(name)?.hash === hash)
      replacementMinterNames.set(name, backupTokenWithSameSecret.name)
  })
  const mergedTokens = new TokenTable([])
  // The restore removes all tokens that logins created, so their users must log in again. A login may only
  // renew a token of the same minter, and the restore may rename that minter. If the old token stayed, it
  // would occupy the user's name and block every new login.
  yield* visitInSteps(presentTokens, ({ login, hash }) => login && mergedTokens.markRemoved(hash))
  yield* visitInSteps(nonLoginTokens, (token) => {
    if (backupTokensWithKnownSecret.has(token.hash)) return
    const name = newNameByOldName.get(token.name)
    const mintedBy =
      token.mintedBy && (replacementMinterNames.get(token.mintedBy) ?? newNameByOldName.get(token.mintedBy))
    if ((name ?? mintedBy) === undefined) return mergedTokens.add(token)
    mergedTokens.add({
      ...token,
      ...(name === undefined ? {} : { name }),
      ...(mintedBy === undefined ? {} : { mintedBy }),
      ...(revision === undefined ? {} : { identity: identityOf(token), team: teamOf(token) }),
    })
  })
  yield* visitInSteps(restoredTokens, (token) => mergedTokens.add(token))
  if (!supports(commandVersion, 'tokenSecrets')) return mergedTokens
  yield* mergedTokens.mergeAllRows(limits.tokenSecrets)
  for (const minter of new Set(replacementMinterNames.values()))
    yield* revokeTokensExceedingMinter(minter, mergedTokens, {
      clusterTokens,
      replacementsByHash: backupTokensWithKnownSecret,
    })
  return mergedTokens
}

/**
 * Revokes the tokens that now exceed their minter. The restore may give a minter the smaller grants or the
 * earlier expiry that it had in the backup, while tokens that it minted later keep theirs. The minter could
 * rotate such a token, learn the new secret, and so gain grants that it lacks.
 */
function* revokeTokensExceedingMinter(
  name: string,
  mergedTokens: TokenTable,
  {
    clusterTokens,
    replacementsByHash,
  }: { readonly clusterTokens: TokenTable; readonly replacementsByHash: ReadonlyMap<string, Token> },
): Generator<void, void> {
  const minter = mergedTokens.byName(name)
  const namesExceedingMinter: string[] = []
  yield* visitInSteps(mergedTokens.namesMintedBy(name), (mintedName) => {
    const token = mergedTokens.byName(mintedName)
    const wasMintedAfterBackup =
      token !== undefined &&
      clusterTokens.get(token.hash) !== undefined &&
      !replacementsByHash.has(token.hash)
    if (wasMintedAfterBackup && minter !== undefined && createMinterRestrictor(minter)(token) !== token)
      namesExceedingMinter.push(mintedName)
  })
  for (const mintedName of namesExceedingMinter) {
    mergedTokens.stageChanges(yield* mergedTokens.removalsWithDescendants(mintedName))
    yield* mergedTokens.applyStagedChanges()
  }
}

/**
 * Gives each restored token a new identity, unless the cluster already has a token with the same name and
 * secret. The identities in the backup cannot be kept. A token of this cluster may have had the same
 * identity, and the restored token would inherit its leases and sessions.
 */
function* assignIdentities(
  restored: readonly Token[],
  tokens: TokenTable,
  revision: number,
): Generator<void, readonly Token[]> {
  const existingIdentityByName = new Map<string, string>()
  const minterByTokenName = new Map<string, string>()
  yield* visitInSteps(restored, ({ name, hash, mintedBy }) => {
    const tokenWithSameSecret = tokens.get(hash)
    if (tokenWithSameSecret?.name === name) existingIdentityByName.set(name, identityOf(tokenWithSameSecret))
    if (mintedBy !== undefined) minterByTokenName.set(name, mintedBy)
  })
  const identityForName = (name: string): string =>
    existingIdentityByName.get(name) ?? newIdentity(name, revision)
  const rootMinterByName = new Map<string, string>()
  const rootMinterOf = (name: string): string => {
    // The chain is a set, so that the loop also ends if the minters form a cycle.
    const minterChain = new Set([name])
    let rootMinter = name
    for (const tokenName of minterChain) {
      rootMinter = rootMinterByName.get(tokenName) ?? tokenName
      const minter = minterByTokenName.get(tokenName)
      if (minter !== undefined && !rootMinterByName.has(tokenName)) minterChain.add(minter)
    }
    for (const tokenName of minterChain) rootMinterByName.set(tokenName, rootMinter)
    return rootMinter
  }
  const tokensWithIdentity: Token[] = []
  yield* visitInSteps(restored, (token) =>
    tokensWithIdentity.push({
      ...token,
      identity: identityForName(token.name),
      ...(token.mintedBy === undefined ? {} : { team: identityForName(rootMinterOf(token.name)) }),
    }),
  )
  return tokensWithIdentity
}

/**
 * Chooses a new name for each cluster token whose name the backup also uses. Returns a map from old to new
 * names.
 */
function* renameConflictingTokens(
  nonLoginTokens: readonly Token[],
  restored: readonly Token[],
): Generator<void, ReadonlyMap<string, string>> {
  const backupTokenNames = new Set<string>()
  const usedNames = new Set<string>()
  yield* visitInSteps(restored, ({ name }) => backupTokenNames.add(name))
  yield* visitInSteps([...restored, ...nonLoginTokens], ({ name }) => usedNames.add(name))
  const newNameByOldName = new Map<string, string>()
  yield* visitInSteps(nonLoginTokens, ({ name }) => {
    if (!backupTokenNames.has(name) || newNameByOldName.has(name)) return
    const newName = unusedName(name, usedNames)
    usedNames.add(newName)
    newNameByOldName.set(name, newName)
  })
  return newNameByOldName
}

const maxTokenNameLength = 63

function unusedName(name: string, usedNames: ReadonlySet<string>): string {
  for (let number = 2; ; number++) {
    const suffix = `-${number}`
    const newName = name.slice(0, maxTokenNameLength - suffix.length) + suffix
    if (!usedNames.has(newName)) return newName
  }
}
