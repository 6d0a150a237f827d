// Derives audit records from a command and its outcome (`safety.md`, rule 35).
//
// The records become replicated rows. So any change of their fields or texts needs a new command version.

import type { AuditAction } from '../../protocol/audit.ts'
import { formatDuration } from '../../protocol/duration.ts'
import {
  type AuditCommand,
  type AuditRecord,
  describeReport,
  type RawDetails,
  reportedActions,
  toDetails,
} from '../model/audit.ts'
import { isBackupPrincipal, permits } from '../model/grants.ts'
import { identityOf, nameOfIdentity } from '../model/identity.ts'
import type { EffectsCommand } from '../model/programs.ts'
import type { SettingChanges } from '../model/settings.ts'
import type { Command, Outcome, Principal, Token } from '../model/types.ts'
import type { LeaseTable } from '../tables/leases.ts'
import type { TokenTable } from '../tables/tokens.ts'

type Action = {
  readonly action: AuditAction
  readonly store?: string | undefined
  readonly details: RawDetails
}

type AuditContext = {
  /** As it was before the command, which may have revoked it. */
  readonly token: Token
  readonly tokens: TokenTable
  /** A lease that the command has revoked is still there. */
  readonly leases: LeaseTable
  readonly time: number
  /** After the command. */
  readonly revision: number
}

/** Tokens that were minted through more levels share one account, because the chain is walked for each record. */
const maxMintDepth = 16

export function decideAudit({ report: { action, range } }: AuditCommand, token: Token | undefined): Outcome {
  if (token === undefined) return { type: 'refused', code: 'unauthenticated' }
  const { principal } = token
  const isAllowed = {
    admin: principal.type === 'admin',
    backup: principal.type === 'admin' || isBackupPrincipal(principal),
    writer:
      range !== undefined &&
      permits(principal, { store: range.store, access: 'read-write', within: range.prefix }),
  }[reportedActions[action]]
  return isAllowed ? { type: 'done' } : { type: 'refused', code: 'access-denied' }
}

/** Empty for a refusal, a retry, and a command that is not audited. */
export function auditRecords(command: Command, outcome: Outcome, context: AuditContext): AuditRecord[] {
  if (outcome.type === 'refused' || outcome.replayed === true) return []
  const { token, tokens, time } = context
  // The later steps of a large program, and the end of a lease, have not raised the revision yet.
  const revision =
    outcome.type === 'committed' || outcome.type === 'leaseRevoked' ? outcome.revision : context.revision
  return actionsOf(command, outcome, context).map(({ action, store, details }) => ({
    time,
    revision,
    token: token.name,
    action,
    ...(store === undefined ? {} : { store }),
    // With the minter, because it may give a token the name of a former admin.
    details: toDetails({ ...details, ...holderOf(token.principal), tokenMintedBy: token.mintedBy }),
    pool: token.principal.type === 'admin' ? 'admin' : 'other',
    account: accountOf(action, token, tokens),
  }))
}

/** Minted tokens count for their first minter, so that minting gains no further share. */
function accountOf(action: AuditAction, token: Token, tokens: TokenTable): string {
  // Services delete ranges routinely. That must not evict the other actions of their tokens.
  const kind = action === 'range-delete' || action === 'bulk-delete' ? 'deletes' : 'actions'
  if (token.principal.type === 'app') return `${kind} app ${token.principal.app}`
  let account = identityOf(token)
  for (let depth = 0, { mintedBy } = token; mintedBy !== undefined; depth++) {
    if (depth === maxMintDepth) return 'nested'
    const minter = tokens.named(mintedBy)
    account = minter === undefined ? mintedBy : identityOf(minter)
    mintedBy = minter?.mintedBy
  }
  return `${kind} token ${account}`
}

function actionsOf(command: Command, outcome: Outcome, { token, leases }: AuditContext): readonly Action[] {
  switch (command.type) {
    case 'createStore': {
      const { name: store, maxValueBytes, ...settings } = command.definition
      return [{ action: 'store-create', store, details: { ...settingsOf(settings), maxValueBytes } }]
    }
    case 'updateStore':
      return [{ action: 'store-update', store: command.name, details: settingsOf(command.changes) }]
    case 'dropStore':
      return [{ action: 'store-drop', store: command.name, details: {} }]
    case 'updateApp':
      return [{ action: 'app-update', details: { app: command.app, ...settingsOf(command.changes) } }]
    case 'removeApp':
      return [{ action: 'app-remove', details: { app: command.app } }]
    case 'mintToken': {
      const { name, principal, ttl } = command.minted
      return [
        {
          action: 'token-create',
          details: { name, ...rightsOf(principal), ttl: ttl && formatDuration(ttl) },
        },
      ]
    }
    case 'revokeToken':
      return [{ action: 'token-revoke', details: { name: command.name } }]
    case 'rotateToken':
      return [
        { action: 'token-rotate', details: { name: command.name, overlap: formatDuration(command.overlap) } },
      ]
    case 'restore':
      return command.step.type === 'link' && outcome.type === 'restored'
        ? [{ action: 'restore', details: { keys: command.step.rows, digest: command.step.digest } }]
        : []
    case 'deleteRange':
      return outcome.type === 'rangeDeleted' ? [rangeDelete(command, outcome.deleted)] : []
    case 'transaction':
      if (outcome.type !== 'transaction') return []
      return (outcome.succeeded ? command.then : command.else).flatMap((operation, at) => {
        const result = outcome.results[at]
        return operation.type === 'deletePrefix' && result?.type === 'rangeDeleted'
          ? rangeDelete(operation, result.deleted)
          : []
      })
    case 'effects':
      return outcome.type === 'committed' ? bulkDelete(command) : []
    case 'purgeHistory':
      // Later steps too if they remove anything, because a client can begin with any step.
      return outcome.type === 'purged' && (command.after === 0 || outcome.purged > 0)
        ? [
            {
              action: 'purge',
              store: command.store,
              details: {
                ...(command.owner && holderOf({ type: 'app', ...command.owner })),
                key: command.purgedKey,
                purged: outcome.purged,
              },
            },
          ]
        : []
    case 'revokeLease': {
      // Owners revoke their leases routinely.
      const identity = leases.get(command.lease)?.owner
      if (outcome.type !== 'leaseRevoked' || identity === identityOf(token)) return []
      const owner = identity && nameOfIdentity(identity)
      return [{ action: 'lease-revoke', details: { lease: command.lease, owner, deleted: outcome.deleted } }]
    }
    case 'audit':
      return [describeReport(command.report)]
    default:
      return []
  }
}

function rangeDelete(
  { store, prefix, start, end }: Omit<Extract<Command, { type: 'deleteRange' }>, 'type' | 'token'>,
  deleted: number,
): Action {
  return { action: 'range-delete', store, details: { prefix, start, end, deleted } }
}

/** A program that lists keys and deletes some, such as `FLUSHDB` in a `MULTI`. The log has only its effects. */
function bulkDelete({ store, expected, steps }: EffectsCommand): readonly Action[] {
  const listing = expected.find(({ type }) => type === 'listing')
  if (listing === undefined) return []
  let deleted = 0
  for (const step of steps) for (const { type } of step) if (type === 'delete') deleted += 1
  return deleted === 0 ? [] : [{ action: 'bulk-delete', store, details: { listed: listing.key, deleted } }]
}

function settingsOf({ ttl, history, historyBytes, maxBytes, maxKeys }: SettingChanges): RawDetails {
  const settings = {
    ttl: ttl && formatDuration(ttl),
    history: history && formatDuration(history),
    historyBytes,
    maxBytes,
    maxKeys,
  }
  return Object.fromEntries(
    Object.entries(settings).map(([name, value]) => [name, value === null ? 'none' : value]),
  )
}

function rightsOf(principal: Principal): RawDetails {
  if (principal.type !== 'component') return { type: principal.type, ...holderOf(principal) }
  const grants = principal.grants.map(
    ({ store, access, prefix }) => `${store}:${access}${prefix ? `:${prefix}` : ''}`,
  )
  return {
    type: principal.backup ? 'backup' : 'component',
    grants: grants.join(',') || undefined,
    mint: principal.mint,
  }
}

function holderOf(principal: Principal): RawDetails {
  return principal.type === 'app' ? { app: principal.app, [principal.holder.type]: principal.holder.id } : {}
}
