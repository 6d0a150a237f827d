// The table of command handlers. Each handler says which rows a command reads, how it is decided, and which
// audit entries it produces. `commands/command-table.ts` defines the encoding.
//
// All members must always reach the same decision. So a change of a released decision or audit entry needs a
// new command version.

import { formatDuration } from '../../../protocol/duration.ts'
import { planTrim } from '../../history/trim.ts'
import { describeReport } from '../../model/audit.ts'
import type { Command, CommandOf } from '../../model/commands.ts'
import { supports } from '../../model/features.ts'
import type { Outcome } from '../../model/outcomes.ts'
import {
  type AuditContext,
  type AuditedAction,
  auditLeaseRevocation,
  auditPurge,
  auditTransaction,
  auditWriteSet,
  decideAudit,
  permissionDetailsOf,
  quotaDetailOf,
  rangeDeleteAction,
  settingDetailsOf,
  tokenUpdateDetailsOf,
  ttlDetailOf,
} from '../audit.ts'
import {
  type Decision,
  type DecisionGenerator,
  doneDecision,
  type HandlerContext,
  refused,
} from '../commit.ts'
import {
  type CommandFetch,
  fetchDroppedStoreRecords,
  fetchExpiredRecords,
  fetchForWriteSet,
  planKeyPurge,
} from '../fetch.ts'
import { fetchForRangeDelete } from '../range-fetch.ts'
import { writeSenderOf } from '../steps.ts'
import { fetchForTransaction } from '../transaction-fetch.ts'
import {
  type AdminCommandState,
  type AdminDecision,
  createStore,
  dropStore,
  removeApp,
  updateStore,
} from './admin.ts'
import { decideLease } from './leases.ts'
import { decideRangeDelete } from './range-delete.ts'
import {
  decideCollectDroppedStore,
  decideCollectRange,
  decideExpire,
  decideKeyCommand,
} from './record-commands.ts'
import type { Restore } from './restore.ts'
import { expireLogins, logIn, mintToken, revokeToken, rotateToken, updateToken } from './token-commands.ts'
import { decideTransaction } from './transaction.ts'
import { decideWriteSet } from './write-set.ts'

type ContextWithRestore = { readonly state: { readonly restore: Restore } }

type Handler<C> = CommandFetch<C> & {
  /** Returns the audit entries for a command that took effect (`safety.md`, rule 35). */
  audit?(command: C, outcome: Outcome, context: AuditContext): readonly AuditedAction[]
} & (
    | {
        readonly needsToken?: true
        decide(command: C, context: HandlerContext & ContextWithRestore): Decision | DecisionGenerator
      }
    | {
        readonly needsToken: false
        decide(command: C, context: Omit<HandlerContext, 'token'>): Decision | DecisionGenerator
      }
  )

const handlers: { readonly [Type in Command['type']]: Handler<CommandOf<Type>> } = {
  set: { decide: decideKeyCommand },
  delete: { decide: decideKeyCommand },
  increment: { decide: decideKeyCommand },
  touch: { decide: decideKeyCommand },
  deleteRange: {
    fetchRecords: fetchForRangeDelete,
    decide: decideRangeDelete,
    audit: (command, outcome) =>
      outcome.type === 'rangeDeleted' ? [rangeDeleteAction(command, outcome.deleted)] : [],
  },
  transaction: { fetchRecords: fetchForTransaction, decide: decideTransaction, audit: auditTransaction },
  evaluate: { needsToken: false, decide: () => doneDecision },
  writeSet: { fetchRecords: fetchForWriteSet, decide: decideWriteSet, audit: auditWriteSet },
  openSession: { decide: openSession },
  grantLease: { decide: decideLease },
  renewLease: { decide: decideLease },
  revokeLease: { decide: decideLease, audit: auditLeaseRevocation },
  createStore: {
    decide: asAdminHandler(createStore),
    audit: ({ definition: { name: store, maxValueBytes, ...settings }, keepGrants }) => [
      {
        action: 'store-create',
        store,
        details: { ...settingDetailsOf(settings), maxValueBytes, keepGrants },
      },
    ],
  },
  updateStore: {
    decide: asAdminHandler(({ name, changes }, state) => updateStore(name, changes, state)),
    audit: ({ name, changes }) => [
      { action: 'store-update', store: name, details: settingDetailsOf(changes) },
    ],
  },
  dropStore: {
    decide: asAdminHandler(({ name }, state) => dropStore(name, state)),
    audit: ({ name }) => [{ action: 'store-drop', store: name, details: {} }],
  },
  updateApp: {
    decide: asAdminHandler(({ app, changes }, state) =>
      updateStore({ app, prefix: new Uint8Array() }, changes, state),
    ),
    audit: ({ app, changes }) => [{ action: 'app-update', details: { app, ...settingDetailsOf(changes) } }],
  },
  removeApp: {
    decide: asAdminHandler(removeApp),
    audit: ({ app }) => [{ action: 'app-remove', details: { app } }],
  },
  mintToken: {
    decide: asAdminHandler(({ minted }, state) => mintToken(minted, state)),
    audit: ({ minted: { name, principal, ttl, quota } }) => [
      {
        action: 'token-create',
        details: {
          name,
          ...permissionDetailsOf(principal),
          ttl: ttl && formatDuration(ttl),
          quota: quotaDetailOf(quota),
        },
      },
    ],
  },
  revokeToken: {
    decide: asAdminHandler(revokeToken),
    audit: ({ name }) => [{ action: 'token-revoke', details: { name } }],
  },
  rotateToken: {
    decide: asAdminHandler(rotateToken),
    audit: ({ name, overlap, ttl }) => [
      { action: 'token-rotate', details: { name, overlap: formatDuration(overlap), ttl: ttlDetailOf(ttl) } },
    ],
  },
  updateToken: {
    decide: asAdminHandler(updateToken),
    audit: (update) => [
      { action: 'token-update', details: { name: update.name, ...tokenUpdateDetailsOf(update) } },
    ],
  },
  // Logins are not audited, because they are routine, and would evict the other entries from the audit log.
  logIn: { decide: asAdminHandler(logIn) },
  expireLogins: { decide: asAdminHandler(expireLogins) },
  restore: {
    decide: (command: CommandOf<'restore'>, context: HandlerContext & ContextWithRestore) =>
      context.state.restore.decide(command, context),
    audit: ({ step }, outcome) =>
      step.type === 'link' && outcome.type === 'restored'
        ? [{ action: 'restore', details: { keys: step.rows, digest: step.backupDigest ?? step.digest } }]
        : [],
  },
  audit: {
    decide: (command: CommandOf<'audit'>, { token }: HandlerContext) => ({
      outcome: decideAudit(command, token),
    }),
    audit: ({ report }) => [describeReport(report)],
  },
  expire: { needsToken: false, fetchRecords: fetchExpiredRecords, decide: decideExpire },
  collect: { needsToken: false, fetchRecords: fetchDroppedStoreRecords, decide: decideCollectDroppedStore },
  collectRange: {
    needsToken: false,
    fetchRecords: (_, fetch) => fetch.rangeScan.readNextHiddenRows(),
    decide: decideCollectRange,
  },
  trimHistory: {
    needsToken: false,
    planHistoryEdit: planTrim,
    decide: (_, { state, fetchedRows: { historyEdit } }) => ({
      ...doneDecision,
      execute: historyEdit && (() => state.histories.applyEdit(historyEdit)),
    }),
  },
  limitHistory: {
    needsToken: false,
    decide: ({ budgetBytes }, { state }) => ({
      ...doneDecision,
      execute: () => state.histories.setBudget(budgetBytes),
    }),
  },
  raiseValueLimit: {
    needsToken: false,
    decide: ({ valueBytes }, { state }) => ({
      ...doneDecision,
      execute: () => state.raiseValueLimit(valueBytes),
    }),
  },
  purgeHistory: { planHistoryEdit: planKeyPurge, decide: decidePurge, audit: auditPurge },
}

/** Returns the handler for a command type. Call its functions only with commands of that type. */
export function handlerOf(type: Command['type']): Handler<Command> {
  return handlers[type]
}

/**
 * Wraps the decision function of an admin command as a handler. A change of stores or tokens gets a new
 * revision like every write. So a client can wait for that revision on any node, and then sees the change.
 */
function asAdminHandler<C>(
  decide: (command: C, state: AdminCommandState) => AdminDecision | DecisionGenerator<AdminDecision>,
): (command: C, context: HandlerContext) => DecisionGenerator {
  return function* (command: C, { state, step, token }: HandlerContext): DecisionGenerator {
    const { stores, droppedNames, tokens, clusterMaxValueBytes, limits, logTime: time, offsets } = state
    // The state's command version rises only after a command is applied. So the first command of a new
    // version would be decided by the old rules, which may not know its fields. From the feature
    // `tokenSecrets` on, an admin command therefore uses its own version if that is higher.
    const commandVersion = Math.max(
      state.commandVersion,
      supports(step.version, 'tokenSecrets') ? step.version : 0,
    )
    const revision = state.revision + 1
    const decisionOrSteps = decide(command, {
      token,
      stores,
      droppedNames,
      tokens,
      clusterMaxValueBytes,
      limits,
      commandVersion,
      revision,
      time,
      offsets,
    })
    const {
      outcome,
      execute: applyChange,
      endedAccess,
    } = 'outcome' in decisionOrSteps ? decisionOrSteps : yield* decisionOrSteps
    if (applyChange === undefined) return { outcome }
    const execute = (): void => {
      applyChange()
      state.writeDirtyTokenRows()
      if (endedAccess !== undefined) state.feed.notifyAccessEnded(endedAccess)
    }
    return { outcome, revision, execute }
  }
}

/**
 * Opens a client session. Other handlers only decide, because their command may still be refused for lack of
 * capacity to store its outcome. That can only happen to a command with a request id, which `openSession`
 * never has. So this handler may change the state at once.
 */
function openSession({ session }: CommandOf<'openSession'>, { state, token }: HandlerContext): Decision {
  if (token.principal.type === 'monitor') return refused('access-denied')
  return { outcome: state.clientOutcomes.openSession(writeSenderOf(token, state), session) }
}

function decidePurge(
  command: CommandOf<'purgeHistory'>,
  { state, token, fetchedRows: { historyEdit } }: HandlerContext,
): Decision {
  if (token.principal.type !== 'admin') return refused('access-denied')
  if (historyEdit?.purge === undefined)
    return refused(command.owner === undefined ? 'no-such-store' : 'not-found')
  const { store, removedRows, purge } = historyEdit
  const execute = (): void => {
    state.histories.applyEdit(historyEdit)
    const purgedRowNames = removedRows.map(({ name }) => name)
    state.feed.notifyPurged(
      { store, key: purge.key, rowNames: purgedRowNames },
      state.revision,
      state.logTime,
    )
  }
  return {
    outcome: { type: 'purged', purged: purge.purgedValueCount, revision: purge.resumeAfterRevision },
    execute,
  }
}
