// Leaves the admin tokens of a backup out of a restore. A leaked admin token is a likely reason for a
// restore, and a backup does not know what was revoked after it. The cluster's own admins stay.

import { TrivetError } from '../../protocol/errors.ts'
import { visitInSteps } from '../../runtime/yielding.ts'
import type { LocalState } from '../../store/model/reads.ts'
import type { BackupToken } from '../../store/snapshots/backup-format.ts'

/** The cluster into which a backup is restored. */
export type RestoreTarget = {
  readonly state: Pick<LocalState, 'token'>
  /** The hash of the secret with which the backup is restored. */
  readonly token: string
}

export type TokenSelection = {
  readonly restored: BackupToken[]
  /** Lacks the secrets that work anyway, because the cluster has them too. */
  readonly leftOut: readonly BackupToken[]
}

/**
 * Separates the admins from the other tokens of a backup, as a revocation would: with all their secrets, and
 * with the tokens that they have minted. Throws `invalid-request` if the caller would lose its admin role.
 */
export function* withoutAdmins(
  tokens: readonly BackupToken[],
  target: RestoreTarget,
): Generator<void, TokenSelection> {
  const leftOutNames = yield* namesOfAdminsAndTheirTokens(tokens)
  const restored: BackupToken[] = []
  const leftOut: BackupToken[] = []
  yield* visitInSteps(tokens, (token) => {
    if (!leftOutNames.has(token.name)) {
      // A backup's token replaces the cluster's token of the same secret, which may be the only admin.
      if (token.hash === target.token) throw sharedSecretError(token.name)
      restored.push(token)
    } else if (target.state.token(token.hash) === undefined) leftOut.push(token)
  })
  return { restored, leftOut }
}

/**
 * Only a service token that an update has made an admin has minted tokens. They cannot stay without it,
 * because any token of their minter's name would control them (`safety.md`, rule 39).
 */
function* namesOfAdminsAndTheirTokens(tokens: readonly BackupToken[]): Generator<void, ReadonlySet<string>> {
  const names = new Set<string>()
  const mintedNamesByMinter = new Map<string, string[]>()
  yield* visitInSteps(tokens, ({ name, principal, mintedBy }) => {
    if (principal.type === 'admin') names.add(name)
    if (mintedBy !== undefined) mintedNamesByMinter.getOrInsert(mintedBy, []).push(name)
  })
  for (const minter of names) {
    yield* visitInSteps(mintedNamesByMinter.get(minter) ?? [], (name) => names.add(name))
    yield
  }
  return names
}

function sharedSecretError(name: string): TrivetError {
  return new TrivetError(
    'invalid-request',
    `The backup's token ${name} has your secret but is no admin, so you would be locked out: restore with another admin token`,
    { field: 'body' },
  )
}
