// Decides and executes the commands that change records. `apply.ts` has checked their tokens, and that they are no repeats.

import assert from 'node:assert/strict'
import { runToCompletion } from '../../runtime/time-slice.ts'
import { isExpired } from '../model/expiry.ts'
import { permits } from '../model/grants.ts'
import { namespaceOf } from '../model/namespaces.ts'
import { accessOf, definitionOf } from '../model/operations.ts'
import type { EffectsCommand } from '../model/programs.ts'
import type { Command, KeyCommand, Outcome, Token } from '../model/types.ts'
import type { Meta } from '../rows/rows.ts'
import type { OpenLease } from '../tables/leases.ts'
import { isOpen } from '../tables/stores.ts'
import type { ChangeFeed } from '../watch-log/change-feed.ts'
import {
  type ChangeContext,
  type DeletedRange,
  type Mutation,
  type PreparedMutations,
  prepareMutations,
  type RecordChanges,
  sumOf,
} from './changes.ts'
import { decideEffects, type EffectsContext } from './effects.ts'
import { type FetchedRows, recordIn } from './fetch.ts'
import { refuseConditions, refuseContent } from './key-checks.ts'
import { refuseLease } from './leases.ts'
import { nextCheckpointAfter } from './legacy/range-deletes.ts'
import { refuseGrowth } from './quotas.ts'
import { type CommandStep, type ReadContext, rowLocation } from './steps.ts'
import { decideTransaction, type Transaction } from './transaction.ts'

/** The decision on a command. `execute` makes the change, and is called at most once. It is undefined if nothing changes. */
export type CommandDecision = { readonly outcome: Outcome; readonly execute: (() => void) | undefined }

const accessDenied: CommandDecision = {
  outcome: { type: 'refused', code: 'access-denied' },
  execute: undefined,
}
const noSuchStore: CommandDecision = {
  outcome: { type: 'refused', code: 'no-such-store' },
  execute: undefined,
}

type Expire = Extract<Command, { type: 'expire' }>
type DeleteRange = Extract<Command, { type: 'deleteRange' }>

type RecordCommandsOptions = {
  readonly known: ReadContext
  readonly changes: RecordChanges
  readonly feed: ChangeFeed
  readonly clock: { readonly logTime: number }
}

export class RecordCommands {
  /** The latest revision of the state. Commands that change no record take theirs here too. */
  revision: number
  /** See `Meta`. */
  checkpointAfter: number | undefined
  readonly #known: ReadContext
  readonly #changes: RecordChanges
  readonly #feed: ChangeFeed
  readonly #clock: RecordCommandsOptions['clock']
  /** The rest of the work of carrying out the last command. */
  #rest: Generator<void, void> | undefined
  /** Whether that work pauses between two revisions. */
  #isBetweenSteps = false

  constructor({ revision, checkpointAfter }: Meta, options: RecordCommandsOptions) {
    this.revision = revision
    this.checkpointAfter = checkpointAfter
    this.#known = options.known
    this.#changes = options.changes
    this.#feed = options.feed
    this.#clock = options.clock
  }

  get #logTime(): number {
    return this.#clock.logTime
  }

  /** Runs the remaining pieces of the last command. */
  *finish(): Generator<void, void> {
    if (this.#rest !== undefined) yield* this.#rest
    this.#rest = undefined
  }

  /** False while a command on many records is carried out, because watchers do not know all changes of its revision yet. */
  get isPublished(): boolean {
    return this.#rest === undefined || this.#isBetweenSteps
  }

  decideKey(
    { row, version }: CommandStep,
    command: KeyCommand,
    { token, found }: { readonly token: Token; readonly found: FetchedRows },
  ): CommandDecision {
    const before = row && recordIn(found, row.name)
    const present = before === undefined || isExpired(before, this.#known.expiryCutoff) ? undefined : before
    const { valueBytes, commandVersion, leases } = this.#known
    const within = command.key
    if (!permits(token.principal, { store: command.store, access: accessOf(command.type), within }))
      return accessDenied
    if (row === undefined) return noSuchStore
    const revision = this.revision + 1
    const context = {
      store: row.store.definition,
      valueBytes,
      version,
      present,
      lease: leases.leaseOf(row.name),
      revision,
      time: this.#logTime,
      commandVersion,
    }
    const { decide, takesRevision } = definitionOf(command.type)
    // The order of refusals is that of the API: 403, 404, 400, 413, 412.
    const decision =
      refuseContent(command, context) ??
      refuseLease(command, token, leases) ??
      refuseConditions(command.conditions, present) ??
      decide(command, context)
    if (decision.type === 'refused') return { outcome: decision, execute: undefined }
    const { result } = decision
    const after = decision.type === 'put' ? decision.record : undefined
    const mutations = [{ store: row.store, location: row, before, after }]
    const exceeded = refuseGrowth(mutations, this.#known)
    if (exceeded !== undefined) return { outcome: exceeded, execute: undefined }
    const execute = (): void => {
      if (takesRevision || 'revision' in result) this.revision = revision
      if (decision.type === 'nothing') return
      this.#changes.execute(mutations, this.#context(revision, found))
    }
    const outcome = (takesRevision && !('revision' in result) ? { ...result, revision } : result) as Outcome
    return { outcome, execute }
  }

  decideRange(
    command: DeleteRange,
    { token, found }: { readonly token: Token; readonly found: FetchedRows },
  ): CommandDecision {
    const { store: name, prefix } = command
    if (!permits(token.principal, { store: name, access: 'read-write', within: prefix })) return accessDenied
    const store = this.#storeOf(token, name)
    if (store === undefined) return noSuchStore
    const range = found.ranges.get(command)
    assert(range?.bounds !== undefined, 'The range was read')
    if (!range.whole) {
      const limit = this.#known.limits.rangeKeys
      return { outcome: { type: 'refused', code: 'range-too-large', limit }, execute: undefined }
    }
    const revision = this.revision + 1
    const { bounds, keys } = range
    const execute = (): void => {
      this.revision = revision
      if (keys.length > 0) this.#deleteRanges([{ ...range, store, bounds }], noMutations, found)
    }
    return { outcome: { type: 'rangeDeleted', revision, deleted: keys.length }, execute }
  }

  /** Like `#mutate`, for a command that also deletes ranges. */
  #deleteRanges(ranges: readonly DeletedRange[], many: PreparedMutations, found: FetchedRows): void {
    const deleted = { keys: sumOf(ranges, ({ keys }) => keys.length), time: this.#logTime }
    this.checkpointAfter = nextCheckpointAfter(this.checkpointAfter, deleted, this.#known)
    this.#begin(this.#changes.executeSlowly(many, this.#context(this.revision, found), ranges))
  }

  collectRange({ hidden }: FetchedRows): Outcome {
    if (hidden !== undefined)
      this.#begin(this.#changes.removeRows([hidden], () => this.#known.tombstones.advance(hidden.next)))
    return { type: 'done' }
  }

  #storeOf(token: Token, name: string) {
    return this.#known.stores.at(namespaceOf(token.principal, name))
  }

  *decideTransaction(
    command: Transaction,
    {
      token,
      found,
      version,
    }: { readonly token: Token; readonly found: FetchedRows; readonly version: number },
  ): Generator<void, CommandDecision> {
    const { outcome, mutations, ranges, writes } = yield* decideTransaction(command, {
      principal: token.principal,
      version,
      known: this.#known,
      found,
      revision: this.revision,
      time: this.#logTime,
    })
    const revision = this.revision + (writes ? 1 : 0)
    const many = yield* prepareMutations(mutations)
    const exceeded = refuseGrowth(many.all, this.#known, ranges)
    if (exceeded !== undefined) return { outcome: exceeded, execute: undefined }
    const execute = (): void => {
      this.revision = revision
      if (ranges.length === 0) this.#mutate(many, found)
      else this.#deleteRanges(ranges, many, found)
    }
    return { outcome, execute: outcome.type === 'refused' ? undefined : execute }
  }

  applySmallEffects(
    command: EffectsCommand,
    { principal, found, rows }: Pick<EffectsContext, 'principal' | 'found' | 'rows'>,
  ): Outcome {
    const context = { principal, known: this.#known, found, rows, revision: this.revision }
    const { outcome, steps } = runToCompletion(decideEffects(command, context))
    for (const { changes } of steps) {
      this.revision += 1
      this.#changes.execute(changes, this.#context(this.revision, found))
    }
    return outcome
  }

  *decideLargeEffects(
    command: EffectsCommand,
    { principal }: Token,
    found: FetchedRows,
  ): Generator<void, CommandDecision> {
    const context = { principal, known: this.#known, found, rows: found.named, revision: this.revision }
    const { outcome, steps } = yield* decideEffects(command, context)
    const prepared: PreparedMutations[] = []
    for (const { changes, byName } of steps) prepared.push(yield* prepareMutations(changes, byName))
    // The steps run after the command has raised the version, and must keep the cutoff by which it was decided.
    const execution = this.#executeSteps(prepared, found, this.#known.expiryCutoff)
    return { outcome, execute: () => this.#begin(execution) }
  }

  *#executeSteps(
    steps: readonly PreparedMutations[],
    found: FetchedRows,
    expiryCutoff: number,
  ): Generator<void, void> {
    for (const many of steps) {
      this.revision += 1
      yield* this.#changes.executeSlowly(many, {
        ...this.#context(this.revision, found),
        expiryCutoff,
      })
      this.#isBetweenSteps = true
      yield
      this.#isBetweenSteps = false
    }
  }

  /** The leader names at most a thousand records, so they are looked at without a pause. */
  expire(command: Expire, found: FetchedRows): Outcome {
    const { outcome, execute } = runToCompletion(this.decideExpire(command, found))
    execute?.()
    return outcome
  }

  /**
   * Deletes the records that are still as the command names them and that have expired by the log's own time. A record may have been
   * written or renewed since the command was proposed. With `lease`, the records are those of that lease, which ends.
   */
  *decideExpire(
    { records, tokens }: Expire,
    found: FetchedRows,
    lease?: OpenLease,
  ): Generator<void, CommandDecision> {
    const gone = new Map<string, Mutation>()
    let isSeen = false
    for (const { store: number, key, revision } of records) {
      const store = this.#known.stores.numbered(number)
      const location = rowLocation(number, key)
      const before = found.records.get(location.name)
      // The row may be hidden. It is removed then, because it would stay due.
      if (store !== undefined && before === undefined && this.#known.tombstones.all.length > 0)
        gone.set(location.name, { store, location, before, after: undefined })
      if (store === undefined || before === undefined || before.revision !== revision) continue
      if (lease === undefined) {
        if (before.expires === undefined || before.expires > this.#logTime) continue
      }
      gone.set(location.name, { store, location, before, after: undefined })
      isSeen ||= isOpen(store)
      if (gone.size % this.#known.thresholds.pieceRecords === 0) yield
    }
    const many = yield* prepareMutations(gone.values())
    const execute = (): void => {
      if (lease !== undefined) this.#known.leases.remove(lease)
      if (isSeen) this.revision += 1
      this.#mutate(many, found, 'expire')
      const ended = tokens.flatMap((hash) => this.#known.tokens.expire(hash, this.#logTime) ?? [])
      if (ended.length > 0) this.#feed.authorityEnded({ tokens: ended })
    }
    return { outcome: { type: 'done' }, execute }
  }

  collect(command: Extract<Command, { type: 'collect' }>, found: FetchedRows): Outcome {
    const store = this.#known.stores.numbered(command.store)
    const range = found.ranges.get(command)
    assert(range !== undefined, 'The range was read')
    if (store?.dropped !== true) return { type: 'done' }
    const gone = range.locations.map((location) => {
      const before = found.records.get(location.name)
      assert(before !== undefined, 'What a range holds was read')
      return { store, location, before, after: undefined }
    })
    this.#mutate(runToCompletion(prepareMutations(gone)), found)
    if (range.whole) this.#known.stores.forget(store)
    return { type: 'done' }
  }

  /** Carries out the first piece at once. `finish` runs the others. */
  #mutate(many: PreparedMutations, found: FetchedRows, gone?: 'expire'): void {
    this.#begin(this.#changes.executeSlowly(many, this.#context(this.revision, found, gone)))
  }

  #begin(pieces: Generator<void, void>): void {
    this.#rest = pieces.next().done === true ? undefined : pieces
  }

  #context(revision: number, found: FetchedRows, gone?: 'expire'): ChangeContext {
    return { revision, time: this.#logTime, expiryCutoff: this.#known.expiryCutoff, gone, rows: found.rows }
  }
}

const noMutations: PreparedMutations = { all: [], byName: new Map(), counts: new Map() }
