// Finds the edits of `tokens` in the configuration file that the cluster has not followed. Only a bootstrap
// reads that section, so a token keeps working after its line is removed.

import { identityOf } from '../../store/model/identity.ts'
import type { Principal, Token } from '../../store/model/tokens.ts'
import type { Catalog } from '../../store/reads/catalog.ts'

/** A line under `tokens`. A part that cannot be read is undefined, such as a secret whose variable is not set. */
export type ListedToken = {
  readonly name: string
  readonly hash: string | undefined
  readonly principal: Principal | undefined
}

/** An edit of the line of an initial token: the line was removed, or has another secret or other rights. */
export type TokenEdit = {
  readonly type: 'removed' | 'secret' | 'rights'
  readonly initial: Token
  /** The rights that the line gives now. */
  readonly listed?: Principal
}

/** An edit that the cluster has not followed. `name` is the token's present name, which a restore may change. */
export type IgnoredTokenEdit = { readonly type: TokenEdit['type']; readonly name: string }

/** Compares the tokens of the bootstrap record with the lines of the file. */
export function tokenEditsOf(initialTokens: readonly Token[], lines: readonly ListedToken[]): TokenEdit[] {
  const linesByName = new Map(lines.map((line) => [line.name, line]))
  const linesByHash = new Map(lines.map((line) => [line.hash, line]))
  return initialTokens.flatMap((initial): TokenEdit[] => {
    const line = linesByName.get(initial.name) ?? linesByHash.get(initial.hash)
    if (line === undefined) return [{ type: 'removed', initial }]
    const { hash = initial.hash, principal = initial.principal } = line
    return [
      ...(hash === initial.hash ? [] : [{ type: 'secret', initial } as const]),
      ...(hasSameRights(principal, initial.principal)
        ? []
        : [{ type: 'rights', initial, listed: principal } as const]),
    ]
  })
}

/** Keeps the edits that no revocation, rotation or update of the token has followed. */
export function ignoredTokenEdits(
  edits: readonly TokenEdit[],
  catalog: Pick<Catalog, 'token' | 'hashOfToken' | 'isLastAdmin'>,
): IgnoredTokenEdit[] {
  return edits.flatMap(({ type, initial, listed = initial.principal }) => {
    // A rotation keeps the name and a restore keeps the secret. A token that was created again is another token.
    const token = [initial.hash, catalog.hashOfToken(initial.name) ?? '']
      .map((hash) => catalog.token(hash))
      .find((one) => one !== undefined && one.replaced !== true && identityOf(one) === initial.name)
    if (token === undefined) return []
    const isIgnored = {
      // The last admin cannot be revoked, so the removal of its line cannot mean that.
      removed: !catalog.isLastAdmin(token),
      secret: token.hash === initial.hash,
      // An update of one grant keeps the others, so it does not settle the removal of those.
      rights:
        hasSameRights(token.principal, initial.principal) ||
        !rightsOf(initial.principal).difference(rightsOf(listed)).isDisjointFrom(rightsOf(token.principal)),
    }[type]
    return isIgnored ? [{ type, name: token.name }] : []
  })
}

/** Whether two principals are equal, apart from the order of their grants. */
export function hasSameRights(one: Principal, other: Principal): boolean {
  return rightsOf(one).symmetricDifference(rightsOf(other)).size === 0
}

/** Returns one text for each role, permission and grant. */
function rightsOf(principal: Principal): ReadonlySet<string> {
  if (principal.type === 'app')
    return new Set([`${principal.app} ${principal.holder.type} ${principal.holder.id}`])
  if (principal.type !== 'component') return new Set([principal.type])
  const { mint, backup, grants } = principal
  return new Set([
    ...(mint ? ['mint'] : []),
    ...(backup ? ['backup'] : []),
    ...grants.map(({ store, access, prefix = '' }) => `${store} ${access} ${prefix}`),
  ])
}
