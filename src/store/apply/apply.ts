// Applies the log: one command after the other, on tables in memory and on rows that were fetched before. It reads no clock and never
// waits.

import assert from 'node:assert/strict'
import type { Configuration } from '../../raft/types.ts'
import { exactExpiryVersion, expiryCutoff, isExpired, type NextExpiry } from '../commands/expiry.ts'
import { rememberedForm } from '../commands/outcome-bytes.ts'
import { permits } from '../grants.ts'
import type { ChangeFeed } from '../history/change-feed.ts'
import { namespaceOf } from '../namespaces.ts'
import { definitionOf } from '../operations.ts'
import { Past } from '../past/past.ts'
import type { PurgeCommand } from '../past/types.ts'
import type { EffectsCommand } from '../programs.ts'
import type { DeadRows } from '../rows/dead-rows.ts'
import type { Ledger } from '../rows/digest.ts'
import { rowName } from '../rows/overlay.ts'
import { checkpointEvery, type Digest, digestOf, type Meta } from '../rows/rows.ts'
import type { AuditTable } from '../tables/audit.ts'
import type { ClientOutcomeTable, Repeatable } from '../tables/client-deduplication.ts'
import type { LeaseTable, OpenLease } from '../tables/leases.ts'
import type { OriginTable } from '../tables/node-deduplication.ts'
import { isOpen, StoreTable } from '../tables/stores.ts'
import { TokenTable } from '../tables/tokens.ts'
import type {
  AdminCommand,
  AppliedCommand,
  Command,
  KeyCommand,
  Outcome,
  RepeatableCommand,
  RestoreCommand,
  Token,
} from '../types.ts'
import { historyVersion } from '../versions.ts'
import { type AdminDecision, decideAdmin } from './admin.ts'
import { auditRecords, decideAudit } from './audit.ts'
import { type Mutation, type PreparedMutations, prepareMutations, RecordChanges } from './changes.ts'
import { decideEffects } from './effects.ts'
import { type FetchedRows, previousRecordOf, rangeBounds } from './fetch.ts'
import { refuse } from './key-checks.ts'
import { decideLease } from './leases.ts'
import type { State } from './open.ts'
import { refuseGrowth } from './quotas.ts'
import { Removal } from './removal.ts'
import { Restore } from './restore.ts'
import { type CommandStep, isAlone, type ReadContext, rowLocation, type Step } from './steps.ts'
import type { StoredValues } from './stored-values.ts'
import { decideTransaction, type Transaction } from './transaction.ts'

/** The decision on a command. `execute` makes the change, and is called at most once. It is undefined if nothing changes. */
type CommandDecision = { readonly outcome: Outcome; readonly execute: (() => void) | undefined }

type Expire = Extract<Command, { type: 'expire' }>
type DeleteRange = Extract<Command, { type: 'deleteRange' }>

/** The replicated state, as far as it is kept in memory. The log changes it only through this class. */
export class AppliedState {
  readonly stores: StoreTable
  readonly tokens: TokenTable
  readonly audit: AuditTable
  readonly leases: LeaseTable
  readonly past: Past
  readonly #ledger: Ledger
  readonly #founded: Pick<Meta, 'clusterId' | 'cluster' | 'valueBytes'>
  readonly #origins: OriginTable
  readonly #clientOutcomes: ClientOutcomeTable
  readonly #changes: RecordChanges
  readonly #feed: ChangeFeed
  readonly #restore: Restore
  #configuration: Configuration
  #lastApplied: number
  #lastAppliedTerm: number
  #revision: number
  /** The log time of the last entry that had a log time. */
  #logTime: number
  #checkpoint: Digest | undefined
  /** The highest version whose rules are in force: that of the founding, or of a command applied since. */
  #commandVersion: number
  /** The decision on the command that `takeSlowly` applies. */
  #decided: CommandDecision | undefined
  /** The range that the last command deleted. Its rows must still be removed. */
  #removal: BegunRemoval | undefined
  /** The rest of the work of carrying out that command. */
  #rest: Generator<void, void> | undefined
  /** Whether that work pauses between two revisions. */
  #isBetweenSteps = false
  /** The part of the state against which commands are read. */
  readonly known: ReadContext

  constructor(
    { meta, ledger, stores, tokens, leases, origins, clientOutcomes, restore, pastHeaders, audit }: State,
    feed: ChangeFeed,
    values: StoredValues,
  ) {
    this.#ledger = ledger
    this.#founded = meta
    this.stores = new StoreTable(stores, meta.nextStore)
    this.tokens = new TokenTable(tokens)
    this.leases = leases
    this.#restore = Restore.load(restore, this.stores)
    this.audit = audit
    this.#origins = origins
    this.#clientOutcomes = clientOutcomes
    this.#configuration = meta.configuration
    this.#lastApplied = meta.lastApplied
    this.#lastAppliedTerm = meta.lastAppliedTerm
    this.#revision = meta.revision
    this.#logTime = meta.time
    this.#checkpoint = meta.checkpoint
    this.#commandVersion = meta.commandVersion
    this.#feed = feed
    this.past = new Past(pastHeaders, { ledger, stores: this.stores, clusterId: meta.clusterId, now: this })
    feed.follow({ changed: (events) => this.past.record(events), restored: () => this.past.restartAll() })
    this.#changes = new RecordChanges({ past: this.past, ledger, stores: this.stores, leases, feed, values })
    const state = this
    this.known = {
      stores: this.stores,
      tokens: this.tokens,
      leases,
      valueBytes: meta.valueBytes,
      get commandVersion() {
        return state.commandVersion
      },
      get expiryCutoff() {
        return state.expiryCutoff
      },
    }
  }

  get lastApplied(): number {
    return this.#lastApplied
  }

  get lastAppliedTerm(): number {
    return this.#lastAppliedTerm
  }

  get revision(): number {
    return this.#revision
  }

  /** False while a command on many records is carried out, because watchers do not know all changes of its revision yet. */
  get isPublished(): boolean {
    return this.#rest === undefined || this.#isBetweenSteps
  }

  get logTime(): number {
    return this.#logTime
  }

  get configuration(): Configuration {
    return this.#configuration
  }

  get checkpoint(): Digest | undefined {
    return this.#checkpoint
  }

  /** The last boot under which commands of this node were applied; 0 if there were none. */
  bootOf(peer: string): number {
    return this.#origins.bootOf(peer)
  }

  get clusterId(): string {
    return this.#founded.clusterId
  }

  /** The log time at which the restore under way is given up, unless another step of it comes. */
  get restoreExpiresAt(): number | undefined {
    return this.#restore.expiresAt
  }

  /** Commands are decided by the rules of this version. */
  get commandVersion(): number {
    return this.#commandVersion
  }

  /** Records and tokens that expire at this log time or before have expired (`expiry.ts`). */
  get expiryCutoff(): number {
    return expiryCutoff({ version: this.#commandVersion, logTime: this.#logTime })
  }

  /** What deleted records have left in LevelDB. */
  get deadRows(): DeadRows {
    return this.#changes.deadRows
  }

  /** When records expire. */
  get expiries(): NextExpiry {
    return this.#changes.expiries
  }

  /**
   * Applies a command that reads or changes many records (`isAlone`). It decides and carries it out in pieces, so that the caller can let
   * other work run in between. Readers see either none of its changes or all of them.
   */
  *takeSlowly(step: CommandStep, found: FetchedRows): Generator<void, AppliedCommand | undefined> {
    const { command } = step
    const token = 'token' in command ? this.tokenOf(command.token) : undefined
    if (token !== undefined && command.type === 'transaction') {
      this.#decided = yield* this.#decideTransaction(command, { token, found, version: step.version })
    }
    if (token !== undefined && command.type === 'effects')
      this.#decided = yield* this.#decideLargeEffects(command, token, found)
    const applied = this.#take(step, found)
    if (this.#rest !== undefined) yield* this.#rest
    this.#rest = undefined
    this.#decided = undefined
    return applied
  }

  /** Returns the deleted range whose rows must still be removed, each by `removeRow`. Returns it only once. */
  takeRemoval(): BegunRemoval | undefined {
    const removal = this.#removal
    this.#removal = undefined
    return removal
  }

  /** Removes one row of a deleted range. */
  removeRow({ store, stamp }: Removal, key: Buffer, row: Uint8Array): void {
    this.#changes.removeRow(
      {
        store,
        location: { key, name: rowName(key) },
        before: previousRecordOf(row),
        after: undefined,
      },
      stamp,
    )
  }

  /** Applies a step. Returns the outcome of a command; undefined if the step has none. */
  take(step: Step, found: FetchedRows): AppliedCommand | undefined {
    if (step.type !== 'command' || !isAlone(step.command)) return this.#take(step, found)
    return allOf(this.takeSlowly(step, found))
  }

  #take(step: Step, found: FetchedRows): AppliedCommand | undefined {
    switch (step.type) {
      case 'begin':
        assert(
          step.entry.index === this.#lastApplied + 1,
          `Entry ${step.entry.index} follows ${this.#lastApplied}`,
        )
        this.past.followStores()
        this.#logTime = Math.max(this.#logTime, step.time ?? 0)
        this.#forgetClientOutcomes(step.entry.index, found)
        this.#restore.begin(this.#logTime, this.stores)
        return undefined
      case 'origin':
        this.#origins.hear(step.batch)
        return undefined
      case 'command': {
        const applied = this.#decideOnce(step, found)
        this.#follow(step.version)
        this.past.followStores()
        return applied
      }
      case 'end':
        this.past.closeChunks()
        this.#lastApplied = step.entry.index
        this.#lastAppliedTerm = step.entry.term
        if (step.entry.type === 'configuration') this.#configuration = step.entry.configuration
        if (step.entry.index % checkpointEvery === 0) this.#checkpoint = digestOf(this.meta())
        return undefined
      default:
        throw new assert.AssertionError({ message: `Unknown step ${step satisfies never}` })
    }
  }

  /** The present first row. Before that it writes the rows of the tables that are kept in memory, because they are part of its sum. */
  meta(): Meta {
    for (const table of [
      this.stores,
      this.tokens,
      this.leases,
      this.#origins,
      this.#clientOutcomes,
      this.audit,
      this.#restore,
      this.past,
    ]) {
      for (const row of table.takeRows()) this.#ledger.write(row)
    }
    return {
      ...this.#founded,
      nextStore: this.stores.next,
      lastApplied: this.#lastApplied,
      lastAppliedTerm: this.#lastAppliedTerm,
      revision: this.#revision,
      time: this.#logTime,
      configuration: this.#configuration,
      sum: this.#ledger.sum,
      checkpoint: this.#checkpoint,
      commandVersion: this.#commandVersion,
    }
  }

  /**
   * The rules of a version hold from its first command on, for all later commands of any version. Otherwise two writes in one log could
   * disagree about what a key holds. Versions up to 3 only added commands. With them the number of the founding stays, because builds that
   * know no later version keep it, and the rows must be equal on all members.
   */
  #follow(version: number): void {
    if (version >= exactExpiryVersion) this.#commandVersion = Math.max(this.#commandVersion, version)
  }

  /** Removes outcomes that were kept for clients and have expired. */
  #forgetClientOutcomes(index: number, { rows }: FetchedRows): void {
    for (const { name, hash } of this.#clientOutcomes.begin({ time: this.#logTime, index })) {
      this.#ledger.remove(name, hash)
      if (rows.has(name)) rows.set(name, undefined)
    }
  }

  /** Decides a command once, however often it comes. */
  #decideOnce(step: CommandStep, found: FetchedRows): AppliedCommand | undefined {
    const { id, index, command, endsLease } = step
    if (endsLease !== undefined && command.type === 'expire') {
      this.#expire(command, found, endsLease)
      return undefined
    }
    const status = this.#origins.recall(id)
    if (status.type === 'past') return undefined
    if (status.type === 'decided') return { id, index, outcome: status.outcome }
    // Looked up first, because a token may revoke itself.
    const token = 'key' in command || !('token' in command) ? undefined : this.tokenOf(command.token)
    const outcome = this.#execute(step, found)
    this.#origins.remember(id, rememberedForm(outcome))
    if (token === undefined) return { id, index, outcome }
    const context = { token, tokens: this.tokens, time: this.#logTime, revision: this.#revision }
    const isStored = Math.max(step.version, this.#commandVersion) >= historyVersion
    const audit = auditRecords(command, outcome, context).map((one) => (isStored ? this.audit.add(one) : one))
    return audit.length === 0 ? { id, index, outcome } : { id, index, outcome, audit }
  }

  /** Decides a command that is new to its origin's table. */
  #execute(step: CommandStep, found: FetchedRows): Outcome {
    const { command } = step
    this.#feed.author = 'token' in command ? this.tokens.get(command.token)?.name : undefined
    switch (command.type) {
      case 'trimHistory':
        if (found.pastEdit !== undefined) this.past.execute(found.pastEdit)
        return { type: 'done' }
      case 'purgeHistory':
        return this.#purge(command, found)
      case 'expire':
        return this.#expire(command, found)
      case 'collect':
        return this.#collect(command, found)
      case 'restore':
        return this.#takeRestore(command)
      case 'audit':
        return decideAudit(command, this.tokenOf(command.token))
      case 'evaluate':
        return { type: 'done' }
      case 'effects':
        return this.#applyEffects(command, found)
      case 'openSession':
        return this.#openSession(command.token, command.session)
      default:
        return this.#decideForClient(step, command, found)
    }
  }

  #purge(command: PurgeCommand, { pastEdit }: FetchedRows): Outcome {
    const token = this.tokenOf(command.token)
    if (token === undefined) return { type: 'refused', code: 'unauthenticated' }
    if (token.principal.type !== 'admin') return { type: 'refused', code: 'access-denied' }
    if (pastEdit === undefined) return { type: 'refused', code: 'no-such-store' }
    this.past.execute(pastEdit)
    const { store, removed, purged = 0, next = 0 } = pastEdit
    const rows = removed.map(({ name }) => name)
    this.#feed.purged({ store, key: command.purgedKey, rows }, this.#revision, this.#logTime)
    return { type: 'rangeDeleted', revision: next, deleted: purged }
  }

  #takeRestore(command: RestoreCommand): Outcome {
    const outcome = this.#restore.execute(command, {
      token: this.tokenOf(command.token),
      stores: this.stores,
      tokens: this.tokens,
      changes: this.#changes,
      commandVersion: this.#commandVersion,
      valueBytes: this.#founded.valueBytes,
      revision: this.#revision,
      time: this.#logTime,
    })
    if (outcome.type === 'restored') {
      this.#revision = outcome.revision
      this.#feed.restarted(outcome.revision, this.#logTime)
    }
    return outcome
  }

  #openSession(hash: string, session: string): Outcome {
    const token = this.tokenOf(hash)
    if (token === undefined) return { type: 'refused', code: 'unauthenticated' }
    if (token.principal.type === 'monitor') return { type: 'refused', code: 'access-denied' }
    return this.#clientOutcomes.open(token.name, session)
  }

  /** The token with this hash; undefined if it does not exist or has expired. */
  tokenOf(hash: string): Token | undefined {
    const token = this.tokens.get(hash)
    return token === undefined || isExpired(token, this.expiryCutoff) ? undefined : token
  }

  /** Decides a write that its client may send again. */
  #decideForClient(step: CommandStep, command: RepeatableCommand, found: FetchedRows): Outcome {
    const token = this.tokenOf(command.token)
    if (token === undefined) return { type: 'refused', code: 'unauthenticated' }
    const { once } = command
    const { memory } = step
    if (once === undefined) {
      const { outcome, execute } = this.#decide(step, command, { token, found })
      execute?.()
      return outcome
    }
    const repeatable: Repeatable = {
      principal: token.name,
      once,
      memory: memory && { ...memory, row: found.rows.get(memory.name) },
    }
    const known = this.#clientOutcomes.recall(repeatable)
    if (known !== undefined) return known
    const { outcome, execute } = this.#decide(step, command, { token, found })
    const refusal = this.#clientOutcomes.refuse(repeatable, outcome)
    if (refusal === undefined) execute?.()
    const decided = refusal ?? outcome
    const remembered = this.#clientOutcomes.remember(repeatable, rememberedForm(decided))
    if (remembered !== undefined && memory !== undefined) {
      this.#ledger.replace(memory.name, remembered, found.rows.get(memory.name))
      found.rows.set(memory.name, remembered.value)
    }
    return decided
  }

  /** Decides a client's write. This changes nothing yet. */
  #decide(
    step: CommandStep,
    command: RepeatableCommand,
    by: { readonly token: Token; readonly found: FetchedRows },
  ): CommandDecision {
    if ('key' in command) return this.#decideKey(step, command, by)
    switch (command.type) {
      case 'deleteRange':
        return this.#decideRange(command, by)
      case 'transaction':
        assert(this.#decided !== undefined, 'What touches many records is decided in pieces')
        return this.#decided
      case 'grantLease':
      case 'renewLease':
      case 'revokeLease':
        return decideLease(command, {
          token: by.token,
          known: this.known,
          revision: this.#revision,
          time: this.#logTime,
        })
      default:
        return this.#decideAdmin(command, by.token)
    }
  }

  #decideKey(
    { row, version }: CommandStep,
    command: KeyCommand,
    { token, found }: { readonly token: Token; readonly found: FetchedRows },
  ): CommandDecision {
    const stored = row === undefined ? undefined : found.rows.get(row.name)
    const before = row === undefined || stored === undefined ? undefined : previousRecordOf(stored)
    const present = before === undefined || isExpired(before, this.expiryCutoff) ? undefined : before
    const { valueBytes } = this.#founded
    const context = { token, store: row?.store.definition, valueBytes, version, present, leases: this.leases }
    const refusal = refuse(command, context)
    if (refusal !== undefined) return { outcome: refusal, execute: undefined }
    assert(row !== undefined, 'Only a store that exists is written to')
    const revision = this.#revision + 1
    const store = row.store.definition
    const { decide, takesRevision } = definitionOf(command.type)
    const lease = this.leases.leaseOf(row.name)
    const decision = decide(command, { store, valueBytes, present, lease, revision, time: this.#logTime })
    if (decision.type === 'refused') return { outcome: decision, execute: undefined }
    const { result } = decision
    const after = decision.type === 'put' ? decision.record : undefined
    const mutations = [{ store: row.store, location: row, before, after }]
    const exceeded = refuseGrowth(mutations, this.leases)
    if (exceeded !== undefined) return { outcome: exceeded, execute: undefined }
    const execute = (): void => {
      if (takesRevision) this.#revision = revision
      if (decision.type === 'nothing') return
      this.#changes.execute(mutations, this.#context({ revision, found }))
    }
    const outcome = (takesRevision && !('revision' in result) ? { ...result, revision } : result) as Outcome
    return { outcome, execute }
  }

  #decideRange(
    command: DeleteRange,
    { token, found }: { readonly token: Token; readonly found: FetchedRows },
  ): CommandDecision {
    const { store: name, prefix } = command
    const refused = (outcome: Extract<Outcome, { type: 'refused' }>): CommandDecision => ({
      outcome,
      execute: undefined,
    })
    if (!permits(token.principal, { store: name, access: 'read-write', within: prefix })) {
      return refused({ type: 'refused', code: 'access-denied' })
    }
    const store = this.#storeOf(token, name)
    if (store === undefined) return refused({ type: 'refused', code: 'no-such-store' })
    const range = found.removals.get(command)
    assert(range?.bounds !== undefined, 'The range was read')
    if (!range.whole) return refused({ type: 'refused', code: 'range-too-large', limit: rangeBounds.keys })
    const revision = this.#revision + 1
    const { bounds, keys } = range
    const execute = (): void => {
      this.#revision = revision
      if (keys.length === 0) return
      const stamp = { type: 'delete', revision, time: this.#logTime, by: token.name, ofRange: true } as const
      const removal = new Removal(store, bounds, range.expired, stamp)
      const uncover = this.#ledger.overlay.cover((name) => (removal.covers(name) ? noRow : undefined))
      this.#removal = { removal, uncover, keys: keys.length }
      this.#begin(this.#changes.removeRange({ store, keys }, { revision, time: this.#logTime }))
    }
    return { outcome: { type: 'rangeDeleted', revision, deleted: keys.length }, execute }
  }

  #storeOf(token: Token, name: string) {
    return this.stores.at(namespaceOf(token.principal, name))
  }

  *#decideTransaction(
    command: Transaction,
    {
      token,
      found,
      version,
    }: { readonly token: Token; readonly found: FetchedRows; readonly version: number },
  ): Generator<void, CommandDecision> {
    const { outcome, mutations, writes } = yield* decideTransaction(command, {
      principal: token.principal,
      version,
      known: this.known,
      found,
      revision: this.#revision,
      time: this.#logTime,
    })
    const revision = this.#revision + (writes ? 1 : 0)
    const many = yield* prepareMutations(mutations)
    const exceeded = refuseGrowth(many.all, this.leases)
    if (exceeded !== undefined) return { outcome: exceeded, execute: undefined }
    const execute = (): void => {
      this.#revision = revision
      this.#mutate(many, { revision, found })
    }
    return { outcome, execute: outcome.type === 'refused' ? undefined : execute }
  }

  #applyEffects(command: EffectsCommand, found: FetchedRows): Outcome {
    const principal = this.tokenOf(command.token)?.principal
    if (principal === undefined) return { type: 'refused', code: 'unauthenticated' }
    if (this.#decided !== undefined) {
      this.#decided.execute?.()
      return this.#decided.outcome
    }
    const context = { principal, known: this.known, found, revision: this.#revision }
    const { outcome, steps } = allOf(decideEffects(command, context))
    for (const mutations of steps) {
      this.#revision += 1
      this.#changes.execute(mutations, this.#context({ revision: this.#revision, found }))
    }
    return outcome
  }

  *#decideLargeEffects(
    command: EffectsCommand,
    { principal }: Token,
    found: FetchedRows,
  ): Generator<void, CommandDecision> {
    const context = { principal, known: this.known, found, revision: this.#revision }
    const { outcome, steps } = yield* decideEffects(command, context)
    const prepared: PreparedMutations[] = []
    for (const mutations of steps) prepared.push(yield* prepareMutations(mutations))
    // The steps run after the command has raised the version, and must keep the cutoff by which it was decided.
    const execution = this.#executeSteps(prepared, found, this.expiryCutoff)
    return { outcome, execute: () => this.#begin(execution) }
  }

  *#executeSteps(
    steps: readonly PreparedMutations[],
    found: FetchedRows,
    expiryCutoff: number,
  ): Generator<void, void> {
    for (const many of steps) {
      this.#revision += 1
      yield* this.#changes.executeSlowly(many, {
        ...this.#context({ revision: this.#revision, found }),
        expiryCutoff,
      })
      this.#isBetweenSteps = true
      yield
      this.#isBetweenSteps = false
    }
  }

  #decideAdmin(command: AdminCommand, token: Token): AdminDecision {
    const { outcome, execute } = decideAdmin(command, {
      token,
      stores: this.stores,
      tokens: this.tokens,
      valueBytes: this.#founded.valueBytes,
      time: this.#logTime,
    })
    if (execute === undefined) return { outcome, execute }
    // Takes a revision like every write. So a client that waits for this revision sees the store or the token.
    const withRevision = (): void => {
      this.#revision += 1
      execute()
      this.#feed.authorityChanged()
    }
    return { outcome, execute: withRevision }
  }

  /**
   * Deletes the records that are still as the command names them and that have expired by the log's own time. A record may have been
   * written or renewed since the command was proposed. With `lease`, the records are those of that lease, which ends.
   */
  #expire({ records, tokens }: Expire, found: FetchedRows, lease?: OpenLease): Outcome {
    if (lease !== undefined) this.leases.remove(lease)
    const gone = new Map<string, Mutation>()
    let isSeen = false
    for (const { store: number, key, revision } of records) {
      const store = this.stores.numbered(number)
      const location = rowLocation(number, key)
      const before = found.records.get(location.name)
      if (store === undefined || before === undefined || before.revision !== revision) continue
      if (lease === undefined) {
        if (before.expires === undefined || before.expires > this.#logTime) continue
      }
      gone.set(location.name, { store, location, before, after: undefined })
      isSeen ||= isOpen(store)
    }
    if (isSeen) this.#revision += 1
    this.#mutate(allOf(prepareMutations(gone.values())), { revision: this.#revision, found, gone: 'expire' })
    for (const hash of tokens) {
      const token = this.tokens.get(hash)
      if (token?.expires !== undefined && token.expires <= this.#logTime) this.tokens.remove(token)
    }
    if (tokens.length > 0) this.#feed.authorityChanged()
    return { type: 'done' }
  }

  #collect(command: Extract<Command, { type: 'collect' }>, found: FetchedRows): Outcome {
    const store = this.stores.numbered(command.store)
    const range = found.ranges.get(command)
    assert(range !== undefined, 'The range was read')
    if (store?.dropped !== true) return { type: 'done' }
    const gone = range.locations.map((location) => {
      const before = found.records.get(location.name)
      assert(before !== undefined, 'What a range holds was read')
      return { store, location, before, after: undefined }
    })
    this.#mutate(allOf(prepareMutations(gone)), { revision: this.#revision, found })
    if (range.whole) this.stores.forget(store)
    return { type: 'done' }
  }

  /** Carries out the first piece at once. The caller of `takeSlowly` runs the others. */
  #mutate(many: PreparedMutations, of: ChangeScope): void {
    this.#begin(this.#changes.executeSlowly(many, this.#context(of)))
  }

  #begin(pieces: Generator<void, void>): void {
    this.#rest = pieces.next().done === true ? undefined : pieces
  }

  #context({ revision, found, gone }: ChangeScope) {
    return { revision, time: this.#logTime, expiryCutoff: this.expiryCutoff, gone, rows: found.rows }
  }
}

/** Call `uncover` once all rows of the range are removed. `keys` is their number. */
export type BegunRemoval = { readonly keys: number; readonly removal: Removal; readonly uncover: () => void }

const noRow = { value: undefined } as const

type ChangeScope = { readonly revision: number; readonly found: FetchedRows; readonly gone?: 'expire' }

/** Runs work that comes in pieces to its end, without a pause. */
function allOf<Result>(work: Generator<void, Result>): Result {
  for (let piece = work.next(); ; piece = work.next()) if (piece.done === true) return piece.value
}
