// Decides the commands of leases, and whether a write may use a lease (`safety.md`, rule 34).

import { maxExpiryTime } from '../../model/bounds.ts'
import { mayWriteAnyKey } from '../../model/grants.ts'
import { identityOf, ownerOf } from '../../model/identity.ts'
import { type LeaseAction, leaseIdOfTtl } from '../../model/leases.ts'
import type { KeyOperation, Refusal } from '../../model/operations.ts'
import type { Token } from '../../model/tokens.ts'
import type { LeaseTable } from '../../tables/leases.ts'
import { type Decision, type HandlerContext, refused } from '../commit.ts'
import { refuseNewLease } from './lease-limits.ts'

const noSuchLeaseRefusal = { type: 'refused', code: 'no-such-lease' } as const
const otherTokensLeaseRefusal = { type: 'refused', code: 'access-denied', field: 'lease' } as const

export function decideLease(command: LeaseAction, context: HandlerContext): Decision {
  if (command.type === 'grantLease') return grantLease(command, context)
  const { token, state } = context
  const { leases, stores, revision, logTime: time } = state
  const lease = leases.get(command.lease)
  if (lease === undefined) return { outcome: noSuchLeaseRefusal }
  const isAdminRevoking = command.type === 'revokeLease' && token.principal.type === 'admin'
  if (lease.owner !== identityOf(token) && !isAdminRevoking) return { outcome: otherTokensLeaseRefusal }
  if (command.type === 'renewLease') {
    const expires = Math.min(time + lease.ttl, maxExpiryTime)
    return { outcome: { type: 'leaseRenewed', expires }, execute: () => leases.setExpiry(lease, expires) }
  }
  const deletedKeyCount = leases.visibleKeys(lease, stores).length
  return {
    outcome: {
      type: 'leaseRevoked',
      revision: deletedKeyCount > 0 ? revision + 1 : revision,
      deleted: deletedKeyCount,
    },
    // Revoking a lease only sets its expiry to the current log time. Before the next command, `steps.ts`
    // removes the lease and its keys, as it does for any expired lease.
    execute: () => leases.setExpiry(lease, time),
  }
}

function grantLease(
  { lease: id, ttl }: Extract<LeaseAction, { type: 'grantLease' }>,
  context: HandlerContext,
): Decision {
  const { token, state } = context
  const { leases, logTime: time } = state
  if (!mayWriteAnyKey(token.principal)) return refused('access-denied')
  if (leases.get(id) !== undefined) return refused('invalid-request')
  const leaseOwner = ownerOf(token, state.commandVersion)
  const { identity: owner, team } = leaseOwner
  const refusal = refuseNewLease(leaseOwner, context)
  if (refusal !== undefined) return { outcome: refusal }
  return {
    outcome: { type: 'leaseGranted', lease: Buffer.from(id, 'hex') },
    execute: () => leases.add({ id, owner, team, ttl, expires: Math.min(time + ttl, maxExpiryTime) }),
  }
}

/** Refuses an operation that names a lease which has ended, or which belongs to another token. */
export function refuseLease(operation: KeyOperation, token: Token, leases: LeaseTable): Refusal | undefined {
  const leaseId = 'ttl' in operation ? leaseIdOfTtl(operation.ttl) : undefined
  if (leaseId === undefined) return undefined
  const lease = leases.get(leaseId)
  if (lease === undefined) return noSuchLeaseRefusal
  return lease.owner === identityOf(token) ? undefined : otherTokensLeaseRefusal
}
