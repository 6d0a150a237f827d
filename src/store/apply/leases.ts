// Decides the commands of leases, and whether a write may use a lease (`safety.md`, rule 34).

import { lastExpiry } from '../model/bounds.ts'
import { writesAnything } from '../model/grants.ts'
import { identityOf, ownerOf } from '../model/identity.ts'
import { type LeaseAction, leaseOf } from '../model/leases.ts'
import type { KeyOperation, Refusal } from '../model/operations.ts'
import type { Outcome, Token } from '../model/types.ts'
import type { LeaseTable } from '../tables/leases.ts'
import { refuseNewLease } from './quotas.ts'
import type { ReadContext } from './steps.ts'

type LeaseContext = {
  readonly token: Token
  readonly known: ReadContext
  /** The latest revision of the state. */
  readonly revision: number
  /** The log time of the entry. */
  readonly time: number
}

type LeaseDecision = { readonly outcome: Outcome; readonly execute: (() => void) | undefined }

const noSuchLease = { type: 'refused', code: 'no-such-lease' } as const
const foreignLease = { type: 'refused', code: 'access-denied', field: 'lease' } as const

export function decideLease(command: LeaseAction, context: LeaseContext): LeaseDecision {
  if (command.type === 'grantLease') return grant(command, context)
  const { token, known, revision, time } = context
  const { leases, stores } = known
  const lease = leases.get(command.lease)
  if (lease === undefined) return refused(noSuchLease)
  const isAdminRevoking = command.type === 'revokeLease' && token.principal.type === 'admin'
  if (lease.owner !== identityOf(token) && !isAdminRevoking) return refused(foreignLease)
  if (command.type === 'renewLease') {
    const expires = Math.min(time + lease.ttl, lastExpiry)
    return { outcome: { type: 'leaseRenewed', expires }, execute: () => leases.setExpiry(lease, expires) }
  }
  const deleted = leases.visibleKeys(lease, stores).length
  return {
    outcome: { type: 'leaseRevoked', revision: deleted > 0 ? revision + 1 : revision, deleted },
    // The next step ends it, like any lease that has expired (`steps.ts`).
    execute: () => leases.setExpiry(lease, time),
  }
}

function grant(
  { lease: id, ttl }: Extract<LeaseAction, { type: 'grantLease' }>,
  { token, known, time }: LeaseContext,
): LeaseDecision {
  const { leases } = known
  if (!writesAnything(token.principal)) return refused({ type: 'refused', code: 'access-denied' })
  if (leases.get(id) !== undefined) return refused({ type: 'refused', code: 'invalid-request' })
  const { identity: owner, team } = ownerOf(token, known.commandVersion)
  const refusal = refuseNewLease(team, known)
  if (refusal !== undefined) return refused(refusal)
  return {
    outcome: { type: 'leaseGranted', lease: Buffer.from(id, 'hex') },
    execute: () => leases.add({ id, owner, team, ttl, expires: Math.min(time + ttl, lastExpiry) }),
  }
}

function refused(outcome: Outcome): LeaseDecision {
  return { outcome, execute: undefined }
}

/** Refuses an operation that names a lease which has ended, or which is not this token's. */
export function refuseLease(
  operation: KeyOperation,
  token: Token | undefined,
  leases: LeaseTable,
): Refusal | undefined {
  const id = 'ttl' in operation ? leaseOf(operation.ttl) : undefined
  if (id === undefined) return undefined
  const lease = leases.get(id)
  if (lease === undefined) return noSuchLease
  return token !== undefined && lease.owner === identityOf(token) ? undefined : foreignLease
}
