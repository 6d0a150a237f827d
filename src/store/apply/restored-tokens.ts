// Merges the tokens of a backup with those that the cluster has.

import { identityOf, newIdentity, teamOf } from '../model/identity.ts'
import type { Token } from '../model/types.ts'
import type { TokenTable } from '../tables/tokens.ts'

/**
 * Adds the tokens of the backup under their names. If a present token of the cluster has the name of one of them, it gets another name, so
 * that no administrator is shut out. If it has the secret of one of them, the token of the backup replaces it.
 *
 * With the `revision` of the restore, the tokens get identities, so that nothing passes from one token to another with a name.
 */
export function addTokens(
  backedUp: readonly Token[],
  tokens: TokenTable,
  revision: number | undefined,
): void {
  const own = tokens.list()
  const restored = revision === undefined ? backedUp : withIdentities(backedUp, tokens, revision)
  const byHash = new Map(restored.map((token) => [token.hash, token]))
  const renamed = freeNames(own, restored)
  // A minter that the backup replaces keeps the tokens that it has minted since.
  const minterNames = new Map(renamed)
  for (const { name, hash } of revision === undefined ? [] : own) {
    const successor = byHash.get(hash)
    if (successor !== undefined && tokens.named(name)?.hash === hash) minterNames.set(name, successor.name)
  }
  for (const token of own) if (byHash.has(token.hash)) tokens.remove(token)
  for (const token of own) {
    const name = renamed.get(token.name)
    const mintedBy = token.mintedBy && minterNames.get(token.mintedBy)
    if (byHash.has(token.hash) || (name ?? mintedBy) === undefined) continue
    tokens.remove(token)
    tokens.add({
      ...token,
      ...(name === undefined ? {} : { name }),
      ...(mintedBy === undefined ? {} : { mintedBy }),
      ...(revision === undefined ? {} : { identity: identityOf(token), team: teamOf(token) }),
    })
  }
  for (const token of restored) tokens.add(token)
}

/**
 * The identities of the backup's cluster mean nothing here, and a token of this cluster may have had the same. So each token gets a new one,
 * unless the cluster has that token already, with the same name and secret.
 */
function withIdentities(restored: readonly Token[], tokens: TokenTable, revision: number): readonly Token[] {
  const kept = new Map<string, string>()
  const minters = new Map<string, string>()
  for (const { name, hash, mintedBy } of restored) {
    const same = tokens.get(hash)
    if (same?.name === name) kept.set(name, identityOf(same))
    if (mintedBy !== undefined) minters.set(name, mintedBy)
  }
  const identify = (name: string): string => kept.get(name) ?? newIdentity(name, revision)
  const roots = new Map<string, string>()
  const rootOf = (name: string): string => {
    // A set ends at a circle too.
    const chain = new Set([name])
    let root = name
    for (const next of chain) {
      root = roots.get(next) ?? next
      const minter = minters.get(next)
      if (minter !== undefined && !roots.has(next)) chain.add(minter)
    }
    for (const next of chain) roots.set(next, root)
    return root
  }
  return restored.map((token) => ({
    ...token,
    identity: identify(token.name),
    ...(token.mintedBy === undefined ? {} : { team: identify(rootOf(token.name)) }),
  }))
}

/** The new name for each name that both the cluster and the backup use. */
function freeNames(own: readonly Token[], restored: readonly Token[]): ReadonlyMap<string, string> {
  const names = new Set(restored.map(({ name }) => name))
  const taken = new Set([...names, ...own.map(({ name }) => name)])
  const renamed = new Map<string, string>()
  for (const { name } of own) {
    if (!names.has(name) || renamed.has(name)) continue
    const fresh = freeName(name, taken)
    taken.add(fresh)
    renamed.set(name, fresh)
  }
  return renamed
}

const longestName = 63

function freeName(name: string, taken: ReadonlySet<string>): string {
  for (let number = 2; ; number++) {
    const suffix = `-${number}`
    const fresh = name.slice(0, longestName - suffix.length) + suffix
    if (!taken.has(fresh)) return fresh
  }
}
