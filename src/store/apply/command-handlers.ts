// One row for each command: what it reads, how it is decided, what the audit log says about it, and which records it concerns.
// `commands/command-table.ts` has its bytes.
//
// Every member must decide alike for ever. So a change of a released decision or audit entry needs a new command version.

import { formatDuration } from '../../protocol/duration.ts'
import { runToCompletion } from '../../runtime/time-slice.ts'
import type { RowLocation } from '../engine/overlay.ts'
import type { Histories } from '../history/histories.ts'
import { describeReport } from '../model/audit.ts'
import { supports } from '../model/features.ts'
import type { PurgeCommand } from '../model/history.ts'
import type { LeaseAction } from '../model/leases.ts'
import { countOfType } from '../model/programs.ts'
import type {
  Command,
  CommandOf,
  KeyCommand,
  Namespace,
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
import {
  type CommandStep,
  clientOf,
  locate,
  type ReadContext,
  rowLocation,
  rowsOfEffects,
  type Step,
} from './steps.ts'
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
  /**
   * The records that it may concern. Those in a deleted range are removed before it is applied. Undefined if it must wait until all deleted
   * ranges are removed (rule 22).
   */
  records(command: C, step: Pick<CommandStep, 'row'>, known: ReadContext): readonly RowLocation[] | undefined
}

type Audit<C> = { of(command: C, outcome: Outcome, context: AuditContext): readonly AuditedAction[] }

/** A write that its client may send again. `decide` changes nothing yet, because deduplication may still refuse the write. */
type RepeatableHandler<C> = Handler<C> & { decide(command: C, context: Context): CommandDecision }

type DirectHandler<C> = Handler<C> & { apply(command: C, context: Context<Token | undefined>): Outcome }

const done = { type: 'done' } as const

const noRecords = () => []
const allRecords = () => undefined
const ofItsStore = ({ store }: { readonly store: number }, _: unknown, known: ReadContext) =>
  known.isRemoving(store) ? undefined : []
const ofNamedStore = ({ name }: { readonly name: string }, _: unknown, known: ReadContext) =>
  ofNamespace(name, known)
const ofItsApp = ({ app }: { readonly app: string }, _: unknown, known: ReadContext) =>
  ofNamespace({ app, prefix: new Uint8Array() }, known)

function ofNamespace(namespace: Namespace, known: ReadContext): readonly RowLocation[] | undefined {
  const store = known.stores.at(namespace)
  return store !== undefined && known.isRemoving(store.number) ? undefined : []
}

const keyWrite: RepeatableHandler<KeyCommand> = {
  decide: (command, context) => context.state.records.decideKey(context.step, command, context),
  audit: undefined,
  records: (_, { row }) => (row === undefined ? [] : [row]),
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
    // It reads the keys of its range, and leaves out those that are already deleted. Its cost for the history depends on the size of its
    // store, which is the same on every member only after all removals.
    records: (_command, _step, { historyRoom }) => (historyRoom === undefined ? [] : undefined),
  },
  transaction: {
    gather: gatherTransaction,
    ...inSlices((command: CommandOf<'transaction'>, { state, step, token, found }) =>
      state.records.decideTransaction(command, { token, found, version: step.version }),
    ),
    audit: auditTransaction,
    records: (command, _, known) => {
      const named = [...command.if, ...command.then, ...command.else]
      if (named.some(({ type }) => type === 'deletePrefix')) return undefined
      return named.flatMap((one) => ('key' in one ? (locate(one, command.token, known) ?? []) : []))
    },
  },
  evaluate: { apply: () => done, audit: undefined, records: noRecords },
  effects: {
    gather: gatherEffects,
    apply: authenticated((command, { state, step, token, found }) =>
      state.records.applySmallEffects(command, { principal: token.principal, found, rows: step.rows ?? [] }),
    ),
    decideInSlices: (command, { state, token, found }) =>
      state.records.decideLargeEffects(command, token, found),
    audit: auditEffects,
    records: (command, _, known) =>
      countOfType(command.expected, 'listing') > 0 ? undefined : [...rowsOfEffects(command, known)],
  },
  openSession: {
    apply: authenticated(({ session }, { state, token }) =>
      token.principal.type === 'monitor'
        ? { type: 'refused', code: 'access-denied' }
        : state.clientOutcomes.open(clientOf(token, state.known), session),
    ),
    audit: undefined,
    records: noRecords,
  },
  grantLease: { decide: decideLeaseCommand, audit: undefined, records: noRecords },
  renewLease: { decide: decideLeaseCommand, audit: undefined, records: noRecords },
  revokeLease: { decide: decideLeaseCommand, audit: auditLeaseRevocation, records: noRecords },
  createStore: {
    decide: administer(({ definition }, state) => createStore(definition, state)),
    audit: ({ definition: { name: store, maxValueBytes, ...settings } }) => [
      { action: 'store-create', store, details: { ...settingsOf(settings), maxValueBytes } },
    ],
    records: noRecords,
  },
  updateStore: {
    decide: administer(({ name, changes }, state) => updateStore(name, changes, state)),
    audit: ({ name, changes }) => [{ action: 'store-update', store: name, details: settingsOf(changes) }],
    records: ofNamedStore,
  },
  dropStore: {
    decide: administer(({ name }, state) => dropStore(name, state)),
    audit: ({ name }) => [{ action: 'store-drop', store: name, details: {} }],
    records: ofNamedStore,
  },
  updateApp: {
    decide: administer(({ app, changes }, state) =>
      updateStore({ app, prefix: new Uint8Array() }, changes, state),
    ),
    audit: ({ app, changes }) => [{ action: 'app-update', details: { app, ...settingsOf(changes) } }],
    records: ofItsApp,
  },
  removeApp: {
    ...administerInSlices(removeApp),
    audit: ({ app }) => [{ action: 'app-remove', details: { app } }],
    records: ofItsApp,
  },
  mintToken: {
    decide: administer(({ minted }, state) => mintToken(minted, state)),
    audit: ({ minted: { name, principal, ttl } }) => [
      { action: 'token-create', details: { name, ...rightsOf(principal), ttl: ttl && formatDuration(ttl) } },
    ],
    records: noRecords,
  },
  revokeToken: {
    ...administerInSlices(revokeToken),
    audit: ({ name }) => [{ action: 'token-revoke', details: { name } }],
    records: noRecords,
  },
  rotateToken: {
    ...administerInSlices(rotateToken),
    audit: ({ name, overlap, ttl }) => [
      { action: 'token-rotate', details: { name, overlap: formatDuration(overlap), ttl: ttlOf(ttl) } },
    ],
    records: noRecords,
  },
  updateToken: {
    ...administerInSlices(updateToken),
    audit: ({ name, principal, ttl }) => [
      { action: 'token-update', details: { name, ...(principal && rightsOf(principal)), ttl: ttlOf(ttl) } },
    ],
    records: noRecords,
  },
  // Logins are routine, and would push the other entries out of the audit log.
  logIn: { decide: administer(logIn), audit: undefined, records: noRecords },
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
    records: allRecords,
  },
  audit: {
    apply: authenticated((command, { token }) => decideAudit(command, token)),
    audit: ({ report }) => [describeReport(report)],
    records: noRecords,
  },
  expire: {
    gather: gatherExpired,
    apply: (command, { state, found }) => state.records.expire(command, found),
    audit: undefined,
    records: ({ records }) => records.map(({ store, key }) => rowLocation(store, key)),
  },
  collect: {
    gather: gatherCollected,
    apply: (command, { state, found }) => state.records.collect(command, found),
    audit: undefined,
    records: ofItsStore,
  },
  trimHistory: {
    planHistoryEdit: planTrim,
    apply: (_, { state, found }) => {
      if (found.historyEdit !== undefined) state.histories.execute(found.historyEdit)
      return done
    },
    audit: undefined,
    records: ofItsStore,
  },
  limitHistory: {
    apply: ({ room }, { state }) => {
      state.histories.room = room
      return done
    },
    audit: undefined,
    records: noRecords,
  },
  purgeHistory: {
    planHistoryEdit: planKeyPurge,
    apply: authenticated(applyPurge),
    audit: auditPurge,
    records: allRecords,
  },
}

/** The row of a type. Call its functions only with commands of that type. */
export function handlerOf(type: Command['type']): RepeatableHandler<Command> | DirectHandler<Command> {
  return handlers[type]
}

/**
 * The records that steps may concern. Undefined if the steps must wait until no removal is under way, because they concern more records
 * than they name.
 */
export function recordsOf(steps: readonly Step[], known: ReadContext): readonly RowLocation[] | undefined {
  const locations: RowLocation[] = []
  for (const step of steps) {
    if (step.type !== 'command') continue
    const some = handlerOf(step.command.type).records(step.command, step, known)
    if (some === undefined) return undefined
    for (const location of some) locations.push(location)
  }
  return locations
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
