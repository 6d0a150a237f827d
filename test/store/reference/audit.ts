// The audit log of the reference model: which token did which action, and when. It never evicts an entry.

import type { AuditEntry } from '../../../src/protocol/audit.ts'
import type { AuditCommand } from '../../../src/store/model/audit.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { Token } from '../../../src/store/model/tokens.ts'

type Context = {
  readonly tokens: readonly Token[]
  readonly leases: ReadonlyMap<string, { readonly owner: string }>
  readonly time: number
  readonly revision: number
  readonly version: number
}

const actions: Partial<Record<Command['type'], string>> = {
  createStore: 'store-create',
  updateStore: 'store-update',
  dropStore: 'store-drop',
  updateApp: 'app-update',
  removeApp: 'app-remove',
  mintToken: 'token-create',
  revokeToken: 'token-revoke',
  rotateToken: 'token-rotate',
  updateToken: 'token-update',
  deleteRange: 'range-delete',
}

export class AuditModel {
  /** The audit entries, newest first. */
  readonly entries: Omit<AuditEntry<number>, 'details' | 'store'>[] = []

  decide(
    { report: { action, range } }: AuditCommand,
    { principal }: Token,
    mayWrite: (store: string, prefix: Uint8Array) => boolean,
  ): Outcome {
    const isAllowed = ['revert', 'partial-restore'].includes(action)
      ? range !== undefined && mayWrite(range.store, range.prefix)
      : principal.type === 'admin' || (action === 'backup' && 'backup' in principal)
    return isAllowed ? { type: 'done' } : { type: 'refused', code: 'access-denied' }
  }

  /** Adds the audit entries for a command. `tokens` and `leases` are the state before the command. */
  addEntries(command: Command, outcome: Outcome, { tokens, leases, time, revision, version }: Context): void {
    const token = tokens.find(({ hash }) => 'token' in command && hash === command.token)
    if (token === undefined || outcome.replayed || ['refused', 'conflict'].includes(outcome.type)) return
    const isForeign =
      command.type === 'revokeLease' && leases.get(command.lease)?.owner !== (token.identity ?? token.name)
    const isBulkDeleteByAdmin =
      version >= 12 &&
      token.principal.type === 'admin' &&
      outcome.type === 'leaseRevoked' &&
      outcome.deleted > 0
    for (const action of isForeign || isBulkDeleteByAdmin ? ['lease-revoke'] : actionsOf(command, outcome))
      this.entries.unshift({ id: this.entries.length + 1, time, revision, token: token.name, action })
  }
}

function actionsOf(command: Command, outcome: Outcome): readonly string[] {
  if (command.type === 'audit') return [command.report.action]
  if (command.type === 'purgeHistory')
    return command.after === 0 || ('purged' in outcome && outcome.purged) ? ['purge'] : []
  if (outcome.type === 'transaction')
    return outcome.results.filter(({ type }) => type === 'rangeDeleted').map(() => 'range-delete')
  if (command.type !== 'writeSet') return [actions[command.type] ?? []].flat()
  const types = [...command.expected, ...command.steps.flatMap((step) => [...step])].map(({ type }) => type)
  return types.includes('listing') && types.includes('delete') ? ['bulk-delete'] : []
}
