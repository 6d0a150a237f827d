// One row for each command: what it reads, how it is decided, and what the audit log says about it.
// `commands/command-table.ts` has its bytes.
//
// Every member must decide alike for ever. So a change of a released decision or audit entry needs a new command version.

import { formatDuration } from '../../protocol/duration.ts'
import { runToCompletion } from '../../runtime/time-slice.ts'
import type { Histories } from '../history/histories.ts'
import { describeReport } from '../model/audit.ts'
import { supports } from '../model/features.ts'
import type { PurgeCommand } from '../model/history.ts'
import type { LeaseAction } from '../model/leases.ts'
import type {
  Command,
  CommandOf,
  KeyCommand,
  Outcome,
  RepeatableCommand,
  RestoreCommand,
  Token,
} from '../model/types.ts'
import type { ClientOutcomeTable } from '../tables/client-deduplication.ts'
import type { ChangeFeed } from '../watch-log/change-feed.ts'
import {
  type AdminDecision,
  type AdminState,
  createStore,
  dropStore,
  removeApp,
  updateStore,
} from './admin.ts'
import {
  type AuditContext,
  type AuditedAction,
  auditEffects,
  auditLeaseRevocation,
  auditPurge,
  auditTransaction,
  decideAudit,
  rangeDelete,
  rightsOf,
  settingsOf,
  ttlOf,
} from './audit.ts'
import type { RecordChanges } from './changes.ts'
import {
  type CommandFetch,
  type FetchedRows,
  gatherCollected,
  gatherEffects,
  gatherExpired,
  gatherRange,
  gatherTransaction,
  planKeyPurge,
} from './fetch.ts'
import { planTrim } from './history-trim.ts'
import { decideLease } from './leases.ts'
import type { CommandDecision, RecordCommands } from './record-commands.ts'
import type { Restore } from './restore.ts'
import { type CommandStep, clientOf, type ReadContext } from './steps.ts'
import { logIn, mintToken, revokeToken, rotateToken, updateToken } from './token-commands.ts'

/** The parts of the state that commands read and change. */
export type CommandState = {
  readonly known: ReadContext
  readonly records: RecordCommands
  readonly changes: RecordChanges
  readonly histories: Histories
  readonly restore: Restore
  readonly clientOutcomes: ClientOutcomeTable
  readonly feed: ChangeFeed
  /** The log time of the entry, in milliseconds since the epoch. */
  readonly logTime: number
  /** Called after a command has changed stores or tokens. */
  writeTokens(): void
}

/** `token` is undefined if the command has none, or one that does not exist or has expired. */
type Context<T = Token> = {
  readonly state: CommandState
  readonly step: CommandStep
  readonly found: FetchedRows
  readonly token: T
}

type Handler<C> = CommandFetch<C> & {
  /** Decides in place of `decide` or `apply` if the command needs its own fetch and has a valid token. It changes nothing yet. */
  decideInSlices?(command: C, context: Context): Generator<void, CommandDecision>
  /** The entries for a command that took effect (`safety.md`, rule 35). Undefined if it never has any. */
  readonly audit: Audit<C>['of'] | undefined
}

type Audit<C> = { of(command: C, outcome: Outcome, context: AuditContext): readonly AuditedAction[] }

/** A write that its client may send again. `decide` changes nothing yet, because deduplication may still refuse the write. */
type RepeatableHandler<C> = Handler<C> & { decide(command: C, context: Context): CommandDecision }

type DirectHandler<C> = Handler<C> & { apply(command: C, context: Context<Token | undefined>): Outcome }

const done = { type: 'done' } as const

const keyWrite: RepeatableHandler<KeyCommand> = {
  decide: (command, context) => context.state.records.decideKey(context.step, command, context),
  audit: undefined,
}

const handlers: {
  readonly [Type in Command['type']]: Type extends RepeatableCommand['type']
    ? RepeatableHandler<CommandOf<Type>>
    : DirectHandler<CommandOf<Type>>
} = {
  set: keyWrite,
  delete: keyWrite,
  increment: keyWrite,
  touch: keyWrite,
  deleteRange: {
    gather: gatherRange,
    decide: (command, context) => context.state.records.decideRange(command, context),
    audit: (command, outcome) =>
      outcome.type === 'rangeDeleted' ? [rangeDelete(command, outcome.deleted)] : [],
  },
  transaction: {
    gather: gatherTransaction,
    ...inSlices((command: CommandOf<'transaction'>, { state, step, token, found }) =>
      state.records.decideTransaction(command, { token, found, version: step.version }),
    ),
    audit: auditTransaction,
  },
  evaluate: { apply: () => done, audit: undefined },
  effects: {
    gather: gatherEffects,
    apply: authenticated((command, { state, step, token, found }) =>
      state.records.applySmallEffects(command, { principal: token.principal, found, rows: step.rows ?? [] }),
    ),
    decideInSlices: (command, { state, token, found }) =>
      state.records.decideLargeEffects(command, token, found),
    audit: auditEffects,
  },
  openSession: {
    apply: authenticated(({ session }, { state, token }) =>
      token.principal.type === 'monitor'
        ? { type: 'refused', code: 'access-denied' }
        : state.clientOutcomes.open(clientOf(token, state.known), session),
    ),
    audit: undefined,
  },
  grantLease: { decide: decideLeaseCommand, audit: undefined },
  renewLease: { decide: decideLeaseCommand, audit: undefined },
  revokeLease: { decide: decideLeaseCommand, audit: auditLeaseRevocation },
  createStore: {
    decide: administer(({ definition }, state) => createStore(definition, state)),
    audit: ({ definition: { name: store, maxValueBytes, ...settings } }) => [
      { action: 'store-create', store, details: { ...settingsOf(settings), maxValueBytes } },
    ],
  },
  updateStore: {
    decide: administer(({ name, changes }, state) => updateStore(name, changes, state)),
    audit: ({ name, changes }) => [{ action: 'store-update', store: name, details: settingsOf(changes) }],
  },
  dropStore: {
    decide: administer(({ name }, state) => dropStore(name, state)),
    audit: ({ name }) => [{ action: 'store-drop', store: name, details: {} }],
  },
  updateApp: {
    decide: administer(({ app, changes }, state) =>
      updateStore({ app, prefix: new Uint8Array() }, changes, state),
    ),
    audit: ({ app, changes }) => [{ action: 'app-update', details: { app, ...settingsOf(changes) } }],
  },
  removeApp: {
    ...administerInSlices(removeApp),
    audit: ({ app }) => [{ action: 'app-remove', details: { app } }],
  },
  mintToken: {
    decide: administer(({ minted }, state) => mintToken(minted, state)),
    audit: ({ minted: { name, principal, ttl } }) => [
      { action: 'token-create', details: { name, ...rightsOf(principal), ttl: ttl && formatDuration(ttl) } },
    ],
  },
  revokeToken: {
    ...administerInSlices(revokeToken),
    audit: ({ name }) => [{ action: 'token-revoke', details: { name } }],
  },
  rotateToken: {
    ...administerInSlices(rotateToken),
    audit: ({ name, overlap, ttl }) => [
      { action: 'token-rotate', details: { name, overlap: formatDuration(overlap), ttl: ttlOf(ttl) } },
    ],
  },
  updateToken: {
    ...administerInSlices(updateToken),
    audit: ({ name, principal, ttl }) => [
      { action: 'token-update', details: { name, ...(principal && rightsOf(principal)), ttl: ttlOf(ttl) } },
    ],
  },
  // Logins are routine, and would push the other entries out of the audit log.
  logIn: { decide: administer(logIn), audit: undefined },
  restore: {
    apply: authenticated((command, context) => {
      const { outcome, execute } = runToCompletion(decideRestore(command, context))
      execute?.()
      return outcome
    }),
    decideInSlices: decideRestore,
    audit: ({ step }, outcome) =>
      step.type === 'link' && outcome.type === 'restored'
        ? [{ action: 'restore', details: { keys: step.rows, digest: step.digest } }]
        : [],
  },
  audit: {
    apply: authenticated((command, { token }) => decideAudit(command, token)),
    audit: ({ report }) => [describeReport(report)],
  },
  expire: {
    gather: gatherExpired,
    apply: (command, { state, found }) => state.records.expire(command, found),
    audit: undefined,
  },
  collect: {
    gather: gatherCollected,
    apply: (command, { state, found }) => state.records.collect(command, found),
    audit: undefined,
  },
  collectRange: {
    gather: (_, fetch) => fetch.nextHidden(),
    apply: (_, { state, found }) => state.records.collectRange(found),
    audit: undefined,
  },
  trimHistory: {
    planHistoryEdit: planTrim,
    apply: (_, { state, found }) => {
      if (found.historyEdit !== undefined) state.histories.execute(found.historyEdit)
      return done
    },
    audit: undefined,
  },
  limitHistory: {
    apply: ({ room }, { state }) => {
      state.histories.room = room
      return done
    },
    audit: undefined,
  },
  purgeHistory: {
    planHistoryEdit: planKeyPurge,
    apply: authenticated(applyPurge),
    audit: auditPurge,
  },
}

/** The row of a type. Call its functions only with commands of that type. */
export function handlerOf(type: Command['type']): RepeatableHandler<Command> | DirectHandler<Command> {
  return handlers[type]
}

function authenticated<C>(apply: (command: C, context: Context) => Outcome): DirectHandler<C>['apply'] {
  return (command, { state, step, found, token }) =>
    token === undefined
      ? { type: 'refused', code: 'unauthenticated' }
      : apply(command, { state, step, found, token })
}

function inSlices<C>(decideInSlices: (command: C, context: Context) => Generator<void, CommandDecision>) {
  return {
    decideInSlices,
    decide: (command: C, context: Context) => runToCompletion(decideInSlices(command, context)),
  }
}

function administer<C>(decide: (command: C, state: AdminState) => AdminDecision) {
  return (command: C, context: Context) => withRevision(decide(command, adminStateOf(context)), context.state)
}

/** For decisions that walk the tokens of a minter or an app. */
function administerInSlices<C>(decide: (command: C, state: AdminState) => Generator<void, AdminDecision>) {
  return inSlices(function* (command: C, context) {
    return withRevision(yield* decide(command, adminStateOf(context)), context.state)
  })
}

function adminStateOf({ state: { known, records, logTime }, step, token }: Context): AdminState {
  const { stores, tokens, valueBytes, limits, commandVersion } = known
  return {
    token,
    stores,
    tokens,
    valueBytes,
    limits,
    // A command that has this feature may be the first of its version, which puts that version in force.
    commandVersion: supports(step.version, 'tokenSecrets')
      ? Math.max(step.version, commandVersion)
      : commandVersion,
    revision: records.revision + 1,
    time: logTime,
  }
}

/** A change of stores or tokens takes a revision like every write. So a client that waits for this revision sees the change. */
function withRevision({ outcome, execute, ends }: AdminDecision, state: CommandState): CommandDecision {
  if (execute === undefined) return { outcome, execute }
  return {
    outcome,
    execute: () => {
      state.records.revision += 1
      execute()
      state.writeTokens()
      if (ends !== undefined) state.feed.authorityEnded(ends)
    },
  }
}

function decideLeaseCommand(command: LeaseAction, { state, token }: Context): CommandDecision {
  return decideLease(command, {
    token,
    known: state.known,
    revision: state.records.revision,
    time: state.logTime,
  })
}

function* decideRestore(
  command: RestoreCommand,
  { state, token }: Context,
): Generator<void, CommandDecision> {
  const { known, records, changes, logTime: time } = state
  const { stores, tokens, valueBytes, limits, commandVersion } = known
  const decision = yield* state.restore.decide(command, {
    token,
    stores,
    tokens,
    changes,
    commandVersion,
    valueBytes,
    limits,
    revision: records.revision,
    time,
  })
  const { outcome } = decision
  if (outcome.type !== 'restored') return decision
  const execute = (): void => {
    decision.execute?.()
    records.revision = outcome.revision
    state.feed.restarted(outcome.revision, time)
  }
  return { outcome, execute }
}

function applyPurge(command: PurgeCommand, { state, token, found: { historyEdit } }: Context): Outcome {
  if (token.principal.type !== 'admin') return { type: 'refused', code: 'access-denied' }
  if (historyEdit?.purge === undefined)
    return { type: 'refused', code: command.owner === undefined ? 'no-such-store' : 'not-found' }
  state.histories.execute(historyEdit)
  const { store, removed, purge } = historyEdit
  const rows = removed.map(({ name }) => name)
  state.feed.purged({ store, key: purge.key, rows }, state.records.revision, state.logTime)
  return { type: 'purged', purged: purge.count, revision: purge.next }
}
