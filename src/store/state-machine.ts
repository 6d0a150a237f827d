// The replicated state: applies committed entries in memory, answers at once, and writes LevelDB afterwards. README.md in this folder explains it.

import assert from 'node:assert/strict'
import type { AuditPage, AuditQuery } from '../protocol/audit.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { Configuration, Entry } from '../raft/types.ts'
import { AppliedState, type BegunRemoval } from './apply/apply.ts'
import { fetchFor, keysPerRead } from './apply/fetch.ts'
import { loadState, type State } from './apply/open.ts'
import { recordsWithin } from './apply/ranges.ts'
import { type Removal, recordsOf } from './apply/removal.ts'
import { commandGroups, FetchBound, isAlone, type Step, workOf } from './apply/steps.ts'
import { StoredValues } from './apply/stored-values.ts'
import { decodeEntryData, deletesRange } from './commands/commands.ts'
import { exactExpiryVersion, isExpired } from './commands/expiry.ts'
import { rememberedForm } from './commands/outcome-bytes.ts'
import { hasCode, isOutOfDescriptors } from './disk/disk.ts'
import type { ChangeFollower } from './history/change.ts'
import { ChangeFeed } from './history/change-feed.ts'
import { History, type HistoryLimits, historyLimits } from './history/history.ts'
import {
  type HistoryLoss,
  type HistoryPage,
  type HistoryQuery,
  type HistoryReader,
  openHistory,
} from './history/history-read.ts'
import { KeyReads, type KeyReadsOptions } from './key-reads.ts'
import type { LeaseQuery, LeaseStatus } from './leases.ts'
import { type DiskSpace, StateMaintenance } from './maintenance.ts'
import { PastReads } from './past/past-reads.ts'
import { RangeReads } from './reads.ts'
import type { Ledger } from './rows/digest.ts'
import { levelFailure, outOfDescriptors, StateDiskError, type StateFailure } from './rows/failure.ts'
import type { FrozenRows, StateLevel } from './rows/level.ts'
import { type RowLocation, rowName } from './rows/overlay.ts'
import type { WriteObserver } from './rows/read-write-lock.ts'
import { checkRecord, StateDamagedError } from './rows/record.ts'
import { closedKey, type Digest, digestOf, encodeMark, encodeMeta } from './rows/rows.ts'
import { realTime, type StateTime, TimeSlice } from './rows/time.ts'
import { type CapturedRows, StateWriter, writeBatch } from './rows/writer.ts'
import { backupOf } from './snapshots/backup.ts'
import { StateFiles } from './snapshots/files.ts'
import { FrozenStates, type HeldRows } from './snapshots/frozen-states.ts'
import { StateSnapshot } from './snapshots/snapshot.ts'
import { readMeta, type VerifiedState, type VerifyOptions, verify, verifyFrozen } from './snapshots/verify.ts'
import type { LeaseUsage } from './tables/leases.ts'
import { statusOf } from './tables/stores.ts'
import type {
  AppliedCommand,
  AppStatus,
  CommandId,
  ConsistentRead,
  Due,
  Founding,
  Item,
  ItemFor,
  KeyRange,
  LimitedItem,
  ListPage,
  ListQuery,
  Namespace,
  PageSize,
  PastQuery,
  PastResults,
  StateReader,
  StoreStatus,
  Token,
  ValueBudget,
} from './types.ts'
import { historyVersion } from './versions.ts'

export type StateMachineOptions = {
  /** An open LevelDB with byte keys and values (`openLevel`). The state machine closes it, even if opening fails. */
  readonly level: StateLevel
  readonly founding: Founding
  /** How long an applied entry waits for a batch, in milliseconds. Under steady writes it waits up to four times as long. */
  readonly flushEveryMs?: number
  /** If more than this waits in memory for LevelDB, in bytes, applying waits too. */
  readonly overlayBytes?: number | undefined
  /** How much of the history of changes is kept. Default: 10 minutes or 256 MiB, whichever is less. */
  readonly history?: HistoryLimits | undefined
  /** Default: the real time. */
  readonly time?: StateTime | undefined
  /** Called with messages for the operator if a state takes long to open. */
  readonly onNotice?: ((error: Error) => void) | undefined
  /** Called once, with the first failure. Nothing is served or written after it. The caller must still close the state machine. */
  readonly onFailure: (failure: StateFailure) => void
}

/** About how much memory a removed row takes until its batch is written, in bytes. */
const perRemovedRow = 2000

/**
 * Applies the log, one `apply` at a time, and reads the result. The bytes that it returns are views of rows that never change. It copies
 * the bytes that it takes, so the buffer of an entry is free once `apply` has resolved.
 */
export class StateMachine implements StateReader {
  readonly #level: StateLevel
  readonly #ledger: Ledger
  readonly #overlayBytes: number
  readonly #writer: StateWriter
  readonly #time: StateTime
  readonly #applied: AppliedState
  readonly #history: History
  readonly #historyLoss: HistoryLoss = { through: 0, ofStores: new Map() }
  readonly #feed: ChangeFeed
  readonly #values: StoredValues
  readonly #fetchBound = new FetchBound()
  /** The deleted ranges whose rows are being removed, one after the other. `#removed` resolves when the last one is done. */
  readonly #removals = new Set<Removal>()
  #removed: Promise<void> = Promise.resolve()
  /** The number of rows in these ranges. */
  #removingRows = 0
  /** Removes old history, while there is any to remove. */
  #clearing: Promise<void> | undefined
  readonly #maintenance: StateMaintenance
  readonly #keyReads: KeyReads
  readonly #rangeReads: RangeReads
  readonly #pastReads: PastReads
  readonly #frozen: FrozenStates
  /** The digest of the last batch. */
  #digest: Digest
  #applying = false
  #verified: boolean
  #closed: Promise<void> | undefined

  /**
   * Opens the state in LevelDB. If LevelDB is empty, it writes the state of the founding first. Rejects with `StateDamagedError` if rows
   * are damaged or batches are missing, and with a sentence for the operator if the state belongs to another cluster.
   */
  static async open(options: StateMachineOptions): Promise<StateMachine> {
    try {
      const state = await loadState(options)
      // Otherwise all rows are read before anything is served.
      if (state.clean) await options.level.checkFiles?.()
      const machine = new StateMachine(options, state)
      if (state.lastBatch === 0) await machine.#found()
      else if (state.clean) await machine.#begin()
      return machine
    } catch (error) {
      await options.level.close()
      throw levelFailure(error, 'read')
    }
  }

  private constructor(options: StateMachineOptions, state: State) {
    const { meta, ledger, history, lastBatch } = state
    this.#level = options.level
    this.#overlayBytes = options.overlayBytes ?? 32 * 1024 * 1024
    this.#ledger = ledger
    const { revision, time } = meta
    this.#history = new History(history, { revision, time, limits: options.history ?? historyLimits })
    this.#feed = new ChangeFeed(this.#history)
    this.#values = new StoredValues({
      level: options.level,
      overlay: ledger.overlay,
      freeBytes: () => this.#overlayBytes - this.#waitingBytes,
      onError: (error) => this.#readError(error),
    })
    this.#applied = new AppliedState(state, this.#feed, this.#values)
    this.#verified = state.clean
    this.#digest = digestOf(meta)
    this.#time = options.time ?? realTime
    this.#writer = new StateWriter({
      level: options.level,
      overlay: ledger.overlay,
      time: this.#time,
      flushEveryMs: options.flushEveryMs ?? 50,
      lastBatch,
      durableIndex: meta.lastApplied,
      capture: () => this.#capture(),
      onWritten: () => this.#written(),
      onFailure: options.onFailure,
    })
    this.#maintenance = new StateMaintenance({
      level: options.level,
      history: this.#history,
      writer: this.#writer,
      applied: this.#applied,
      time: this.#time,
      cleared: () => this.#clearing,
      isStopped: () => this.#isStopped,
      onError: (error) => this.#writer.fail(levelFailure(error, 'written')),
    })
    this.#feed.follow({ purged: (purge) => this.#maintenance.erase(purge) })
    this.#frozen = new FrozenStates(options.level)
    const sources: KeyReadsOptions = {
      level: options.level,
      overlay: ledger.overlay,
      stores: this.#applied.stores,
      expiryCutoff: () => this.#applied.expiryCutoff,
      reading: (read) => this.#usable(read),
      time: this.#time,
    }
    this.#keyReads = new KeyReads(sources)
    this.#pastReads = new PastReads({ ...sources, flush: () => this.flush() })
    this.#rangeReads = new RangeReads({
      ...sources,
      tokens: this.#applied.tokens,
      expiries: this.#applied.expiries,
      flush: () => this.flush(),
      freeze: () => this.#freeze(),
    })
  }

  /** The index of the last entry that was applied as a whole. */
  get lastApplied(): number {
    return this.#applied.lastApplied
  }

  get lastAppliedTerm(): number {
    return this.#applied.lastAppliedTerm
  }

  /** The highest index whose state is in LevelDB, synced. */
  get durableIndex(): number {
    return this.#writer.durableIndex
  }

  /** A number that changes whenever the batch under way makes progress; undefined if no batch is being written. */
  get batchProgress(): number | undefined {
    return this.#writer.batchProgress
  }

  /** From now on `observer` is told of every synced write to LevelDB. */
  observeWrites(observer: WriteObserver): void {
    this.#level.lock.observer = observer
  }

  /** The log time of the last entry that had a log time, in milliseconds since the epoch. It never goes back. */
  get time(): number {
    return this.#applied.logTime
  }

  /** The version whose rules are in force. */
  get commandVersion(): number {
    return this.#applied.commandVersion
  }

  /** Whether records expire at their time, and not only when an `expire` removes them (`expiry.ts`). */
  get hasExactExpiry(): boolean {
    return this.#applied.commandVersion >= exactExpiryVersion
  }

  /** The applied changes that wait for LevelDB: about how much memory they take, and the bound above which applying waits, in bytes. */
  get overlay(): { readonly bytes: number; readonly bound: number } {
    return { bytes: this.#ledger.overlay.bytes, bound: this.#overlayBound }
  }

  /** The last configuration that was applied. */
  get configuration(): Configuration {
    return this.#applied.configuration
  }

  get revision(): number {
    return this.#applied.revision
  }

  /** False while a command on many records is carried out, because watchers do not know all changes of its revision yet. */
  get isPublished(): boolean {
    return this.#applied.isPublished
  }

  /**
   * Whether the rows in LevelDB are known to be complete, because LevelDB was cleanly closed, or because `recompute` has checked them
   * since. Otherwise LevelDB may have lost rows in a crash without a trace, and other nodes must serve linearizable reads (`safety.md`,
   * rule 9).
   */
  get verified(): boolean {
    return this.#verified
  }

  /** The reason why nothing is served any more; undefined while there is none. */
  get failure(): StateFailure | undefined {
    return this.#writer.failure
  }

  /** The digest of the state in the last batch. After `flush` that covers everything applied. */
  get digest(): Digest {
    return this.#digest
  }

  /** The digest at the last index that is a multiple of `checkpointEvery`. */
  get digestAt(): Digest | undefined {
    return this.#applied.checkpoint
  }

  get rights(): number {
    const { tokens, stores } = this.#applied
    return tokens.changes + stores.changes
  }

  get clusterId(): string {
    return this.#applied.clusterId
  }

  /**
   * Applies the entries after `lastApplied`, and resolves with the outcomes of their commands, in order. A command that was decided before
   * gets the same outcome again. A command for which its origin no longer waits has no outcome and is left out. Waits while the overlay is
   * full. Any rejection is final: `failure` says what the owner has to do.
   *
   * The items that a transaction has read are returned only if `isAwaited` says so, because a few entries can read gigabytes.
   */
  async apply(
    entries: readonly Entry[],
    isAwaited: (id: CommandId) => boolean = () => true,
  ): Promise<readonly AppliedCommand[]> {
    assert(!this.#applying, 'One apply at a time')
    this.#checkUsable()
    this.#applying = true
    const applied: AppliedCommand[] = []
    try {
      const slice = new TimeSlice(this.#time)
      const { known } = this.#applied
      for (const steps of commandGroups(entries, known, this.#fetchBound)) {
        if (this.#removals.size > 0) await this.#makeWay(steps)
        const found = await this.#reading(() =>
          fetchFor(steps, {
            level: this.#level,
            overlay: this.#ledger.overlay,
            known,
            keepsRow: (record) => this.#history.wants(record),
            values: this.#values,
            past: this.#applied.past,
            time: this.#time,
          }),
        )
        this.#fetchBound.fetched(found.rows.values())
        for (const step of steps) {
          if (step.type === 'begin') {
            if (this.#mustFlushBefore(step.entry)) await this.#writer.flush()
            this.#checkUsable()
            this.#writer.hold()
          }
          const work = workOf(step, found.rows)
          const response =
            step.type === 'command' && isAlone(step.command)
              ? await slice.through(this.#applied.takeSlowly(step, found))
              : this.#applied.take(step, found)
          if (response !== undefined) applied.push(withAwaitedItems(response, isAwaited))
          const begun = this.#applied.takeRemoval()
          if (begun !== undefined) this.#remove(begun)
          if (step.type === 'end') await this.#ended()
          if (slice.isOverAfter(work)) await slice.pause()
        }
        // Otherwise these rows would stay in memory while the next ones are fetched.
        found.rows.clear()
      }
    } catch (error) {
      // A closed state is noticed only between entries. Any other error may leave an entry half applied, and neither LevelDB nor a reader
      // may see half an entry.
      throw error instanceof TrivetError ? error : this.#fail(error)
    } finally {
      this.#applying = false
    }
    return applied
  }

  /** Gives disk space back without waiting for an entry. Call it about every second. */
  maintain(space: DiskSpace): void {
    if (this.#isStopped || !this.#verified) return
    this.#maintenance.tick(space)
    this.#beginClearing()
  }

  /** Resolves when everything applied so far is in LevelDB, and synced. */
  async flush(): Promise<void> {
    this.#checkUsable()
    await this.#writer.flush()
  }

  /**
   * Reads every row in LevelDB, in parallel with everything else, and compares the sum with the digest. If it finds damage, the state
   * machine ends. Otherwise the state is `verified`. The rows that it reads stay on the disk until it is done.
   */
  async recompute(options: VerifyOptions = {}): Promise<VerifiedState> {
    const verified = await this.#recompute(options)
    // The state may have been closed after the last row was read.
    this.#checkUsable()
    this.#verified = true
    return verified
  }

  async #recompute(options: VerifyOptions): Promise<VerifiedState> {
    const time = this.#time
    let frozen: FrozenRows
    try {
      frozen = await this.#held(() => this.#frozen.take())
    } catch (error) {
      if (!(error instanceof TrivetError) || error.code !== 'storage-full') throw error
      // A full disk must not prevent the check. Without a copy, batches wait until the check is done.
      return this.#usable(() => this.#level.lock.read(() => verify({ rows: this.#level, time }, options)))
    }
    try {
      return await this.#usable(() => verifyFrozen({ frozen, time }, options))
    } finally {
      await frozen.close()
    }
  }

  /**
   * Returns the state after everything applied so far, for another member, while this state machine goes on. The caller closes it. It also
   * ends when the state machine is closed.
   */
  async snapshot(): Promise<StateSnapshot> {
    await this.flush()
    const { rows, close } = await this.#freeze()
    try {
      const meta = await this.#usable(() => readMeta(rows))
      const reading = async <T>(read: () => Promise<T>): Promise<T> => this.#usable(read)
      return new StateSnapshot({ rows, meta, time: this.#time, reading, close })
    } catch (error) {
      await close()
      throw error
    }
  }

  /** The number of frozen copies that readers hold. */
  get frozenStates(): number {
    return this.#frozen.size
  }

  /** Writes value files again that were deleted while open, and returns their names. Call it now and then, and before `close`. */
  async restoreFiles(): Promise<readonly string[]> {
    if (this.#closed !== undefined) return []
    try {
      return (await this.#level.restoreFiles?.()) ?? []
    } catch (cause) {
      if (this.#closed !== undefined) return []
      if (!hasCode(cause, 'ENOENT')) throw cause instanceof StateDamagedError ? this.#fail(cause) : cause
      throw this.#fail(
        new StateDamagedError('The state on this disk is damaged: its directory is missing.', { cause }),
      )
    }
  }

  /** Whether the state is in files that `files` can return. Only in tests it is not. */
  get hasFiles(): boolean {
    return this.#level.hasFiles === true
  }

  /** Returns the state as it is now, as files of LevelDB. */
  async files(): Promise<StateFiles> {
    await this.flush()
    this.#checkUsable()
    const { meta, frozen } = await this.#level.lock.read(async () => ({
      meta: await this.#reading(() => readMeta(this.#level)),
      frozen: await this.#level.freeze(),
    }))
    return StateFiles.of(meta, frozen)
  }

  /** Returns the state as a backup, with everything applied before the first read. It ends when the state machine is closed. */
  async *backup(): AsyncGenerator<Uint8Array, void> {
    await this.flush()
    const { rows, close } = await this.#freeze()
    try {
      yield* backupOf({ rows, reading: (read) => this.#usable(read) })
    } finally {
      await close()
    }
  }

  /** The log time at which the restore under way is given up, unless another step of it comes; undefined if there is none. */
  get restoreExpiresAt(): number | undefined {
    return this.#applied.restoreExpiresAt
  }

  /** Flushes and closes LevelDB. After a failure it only closes it. Reads under way may reject with `shutting-down`. */
  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  async #close(): Promise<void> {
    try {
      await this.#maintenance.settled()
      await this.#clearing
      await this.#removed
      await this.#frozen.close()
      if (this.#writer.failure !== undefined) return
      await this.#writer.flush()
      if (!this.#verified) return
      await writeBatch(this.#level, [encodeMark(closedKey, this.#writer.lastBatch)], this.#time)
    } finally {
      await this.#level.close()
    }
  }

  /** The last boot under which commands of this node were applied; 0 if there were none. */
  bootOf(peer: string): number {
    return this.#applied.bootOf(peer)
  }

  token(hash: string): Token | undefined {
    return this.#applied.tokenOf(hash)
  }

  tokens(): readonly Token[] {
    const { expiryCutoff } = this.#applied
    return this.#applied.tokens.list().filter((token) => !isExpired(token, expiryCutoff))
  }

  store(namespace: Namespace): StoreStatus | undefined {
    const store = this.#applied.stores.at(namespace)
    return store === undefined ? undefined : this.#withReach(statusOf(store))
  }

  stores(): readonly StoreStatus[] {
    return this.#applied.stores.statuses().map((status) => this.#withReach(status))
  }

  #withReach(status: StoreStatus): StoreStatus {
    return status.history === undefined
      ? status
      : Object.assign(status, { reach: this.#applied.past.reach(status.number) })
  }

  apps(): readonly AppStatus[] {
    return this.#applied.stores.apps()
  }

  async leases(query: LeaseQuery): Promise<readonly LeaseStatus[]> {
    return this.#applied.leases.find(query, this.#applied.stores)
  }

  get leaseUsage(): LeaseUsage {
    return { ...this.#applied.leases.total }
  }

  /** Whether an entry with this log time would end a lease. */
  hasDueLease(time: number): boolean {
    return this.#applied.leases.hasDue(time)
  }

  audit(query: AuditQuery<number>): AuditPage<number> {
    return { ...this.#applied.audit.page(query), recording: this.commandVersion >= historyVersion }
  }

  dropped(): readonly number[] {
    return this.#applied.stores.dropped()
  }

  async get(namespace: Namespace, key: Uint8Array): Promise<Item | undefined> {
    this.#checkUsable()
    return this.#keyReads.get(namespace, key)
  }

  async getAll(
    store: Namespace,
    keys: readonly Uint8Array[],
    budget: ValueBudget = {},
  ): Promise<(LimitedItem | undefined)[]> {
    this.#checkUsable()
    return this.#keyReads.getAll(store, keys, budget)
  }

  async list<Query extends ListQuery>(
    query: Query,
    options: { signal?: AbortSignal | undefined } = {},
  ): Promise<ListPage<ItemFor<Query>>> {
    this.#checkUsable()
    return this.#rangeReads.list(query, options)
  }

  async openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemFor<Size>>> {
    this.#checkUsable()
    return this.#rangeReads.openRead(ranges, size)
  }

  async readPast<Query extends PastQuery>(
    query: Query,
    { signal }: { signal?: AbortSignal | undefined } = {},
  ): Promise<PastResults[Query['type']]> {
    this.#checkUsable()
    return (await this.#pastReads.read(query, signal)) as PastResults[Query['type']]
  }

  /** See `PastReads.events`. */
  pastEvents(query: HistoryQuery, through: number): AsyncIterable<HistoryPage> {
    return this.#pastReads.events(query, through)
  }

  /** See `Past.due`. */
  dueTrims(time: number, maxBytes: number): readonly number[] {
    return this.#applied.past.due(time, maxBytes)
  }

  async due(now: number, limit: number): Promise<Due> {
    this.#checkUsable()
    return this.#rangeReads.due(now, limit)
  }

  /** Resolves when the rows of all deleted ranges are removed. Before that the sizes of their stores still include them. */
  async settled(): Promise<void> {
    await this.#removed
  }

  /** Calls the follower with everything that is applied from now on, until the returned function is called. */
  follow(follower: ChangeFollower): () => void {
    return this.#feed.follow(follower)
  }

  /** The history of changes, up to everything applied so far. With `store` it begins where all values of that store are kept. */
  async openHistory(store?: number): Promise<HistoryReader> {
    await this.flush()
    const reading = <T>(read: () => Promise<T>): Promise<T> => this.#usable(read)
    return reading(() => openHistory(this.#level, reading, this.#historyLoss, store))
  }

  /** Returns a frozen copy of the rows in LevelDB. */
  #freeze(): Promise<HeldRows> {
    return this.#held(() => this.#frozen.hold())
  }

  async #held<Copy>(hold: () => Promise<Copy>): Promise<Copy> {
    this.#checkUsable()
    try {
      return await hold()
    } catch (error) {
      throw error instanceof StateDamagedError ? this.#fail(error) : error
    }
  }

  /** Removes the mark of a clean close. If this process ends without `close`, the next start sees that. */
  async #begin(): Promise<void> {
    await writeBatch(this.#level, [{ key: closedKey, value: undefined }], this.#time)
  }

  async #found(): Promise<void> {
    this.#writer.hold()
    this.#applied.stores.markAll()
    this.#applied.tokens.markAll()
    this.#writer.release()
    await this.#writer.flush()
  }

  /** Called when an entry is applied as a whole. */
  async #ended(): Promise<void> {
    this.#writer.release()
    if (this.#waitingBytes > this.#overlayBound) await this.#writer.flush()
  }

  /** A large range is written before the next one is deleted, so that the rows of only one are in memory. */
  #mustFlushBefore(entry: Entry): boolean {
    const bytes = this.#waitingBytes + this.#removingRows * perRemovedRow
    if (bytes <= this.#overlayBytes || entry.type !== 'commands') return false
    return decodeEntryData(entry.data).batches.some(({ commands }) =>
      commands.some((one) => deletesRange(one.bytes)),
    )
  }

  /**
   * The bound is larger while ranges are removed. No batch is written meanwhile, so applying would otherwise wait until all their rows are
   * removed.
   */
  get #overlayBound(): number {
    return this.#removals.size > 0 ? 4 * this.#overlayBytes : this.#overlayBytes
  }

  /** Removes the rows of a deleted range, in parallel with everything else. No batch is written until they are removed. */
  #remove({ removal, uncover, keys }: BegunRemoval): void {
    this.#writer.hold()
    this.#removals.add(removal)
    this.#removingRows += keys
    this.#removed = this.#removed.then(async () => {
      if (!(await this.#removeRows(removal))) return
      uncover()
      this.#removingRows -= keys
      this.#removals.delete(removal)
      this.#writer.release()
    })
  }

  /** Returns false if the state machine has failed. Never rejects. */
  async #removeRows(removal: Removal): Promise<boolean> {
    const { bounds } = removal
    try {
      const slice = new TimeSlice(this.#time)
      for await (const page of recordsWithin({ level: this.#level, overlay: this.#ledger.overlay }, bounds)) {
        for (const { key, value } of page) {
          if (this.failure !== undefined) return false
          if (removal.takes(rowName(key))) this.#applied.removeRow(removal, key, value)
          if (slice.isOverAfter(value.length)) await slice.pause()
        }
      }
      return true
    } catch (error) {
      this.#fail(error)
      return false
    }
  }

  /**
   * Called before steps are applied. If they concern rows of a deleted range, these rows are removed first. Some steps must wait until all
   * ranges are removed.
   */
  async #makeWay(steps: readonly Step[]): Promise<void> {
    const locations = recordsOf(steps, this.#applied.known)
    if (locations === undefined || [...this.#removals].some((one) => one.mayDecideQuota(steps, locations)))
      await this.#removed
    else {
      const isCovered = this.#ledger.overlay.covered()
      const covered = locations.filter(({ name }) => isCovered(name))
      const count = keysPerRead(this.#applied.known.valueBytes)
      for (let from = 0; from < covered.length; from += count) {
        const some = covered.slice(from, from + count)
        const keys = some.map(({ key }) => key)
        const stored = await this.#reading(() => this.#level.lock.read(() => this.#level.getMany(keys)))
        for (const [at, location] of some.entries()) this.#removeAhead(location, stored[at])
      }
    }
    this.#checkUsable()
  }

  #removeAhead({ key, name }: RowLocation, stored: Uint8Array | undefined): void {
    const newest = this.#ledger.overlay.under(name)
    const row = newest === undefined ? stored : newest.value
    const gone = [...this.#removals].find((removal) => removal.takes(name))
    for (const removal of this.#removals) removal.passOver(name)
    if (gone !== undefined && row !== undefined) {
      this.#applied.removeRow(gone, key, checkRecord(key, row))
    }
  }

  /** About how many bytes of memory wait for LevelDB. */
  get #waitingBytes(): number {
    return this.#ledger.overlay.bytes + this.#history.waitingBytes
  }

  /** Called between two entries, when a batch is put together. */
  #capture(): CapturedRows {
    const meta = this.#applied.meta()
    this.#digest = digestOf(meta)
    const own = this.#history.takeRows(meta.revision, meta.time)
    return { lastApplied: meta.lastApplied, meta: encodeMeta(meta), own }
  }

  #written(): void {
    this.#history.settled()
    this.#beginClearing()
  }

  #beginClearing(): void {
    if (this.#history.clearable) this.#clearing ??= this.#clear()
  }

  /** Never rejects: an error ends the state machine. */
  async #clear(): Promise<void> {
    try {
      while (this.#history.clearable && !this.#isStopped) {
        await this.#history.clear(this.#level, this.#time)
      }
    } catch (error) {
      this.#writer.fail(levelFailure(error, 'written'))
    } finally {
      this.#clearing = undefined
    }
  }

  get #isStopped(): boolean {
    return this.failure !== undefined || this.#closed !== undefined
  }

  #checkUsable(): void {
    if (this.#writer.failure !== undefined) throw this.#writer.failure.error
    if (this.#closed !== undefined) throw new TrivetError('shutting-down', 'The state is being closed.')
  }

  /** Runs a read, unless the state machine has failed or been closed. */
  #usable<T>(read: () => Promise<T>): Promise<T> {
    this.#checkUsable()
    return this.#reading(read, true)
  }

  /** Runs a read of LevelDB. An error of LevelDB ends the state machine, and so does a row that is not what was written. */
  async #reading<T>(read: () => Promise<T>, mayRefuse = false): Promise<T> {
    try {
      return await read()
    } catch (error) {
      if (mayRefuse && isOutOfDescriptors(error)) throw outOfDescriptors()
      throw this.#readError(error)
    }
  }

  /** Returns the error to throw after a read has failed. */
  #readError(error: unknown): unknown {
    // Closing takes the files away from reads that are under way.
    if (this.#level.status !== 'open' || this.#closed !== undefined) this.#checkUsable()
    const failure = levelFailure(error, 'read')
    const ends = failure instanceof StateDamagedError || failure instanceof StateDiskError
    return ends ? this.#fail(failure) : error
  }

  /** Returns the error to throw, which is that of the first failure. */
  #fail(error: unknown): Error {
    return this.#writer.fail(levelFailure(error, 'read')).error
  }
}

function withAwaitedItems(applied: AppliedCommand, isAwaited: (id: CommandId) => boolean): AppliedCommand {
  const { id, outcome } = applied
  // The reply lies in the buffer of the entry, and a slow client keeps it for long.
  if (outcome.type === 'committed' && outcome.reply !== undefined && isAwaited(id))
    return { ...applied, outcome: { ...outcome, reply: Buffer.from(outcome.reply) } }
  return outcome.type !== 'transaction' || isAwaited(id)
    ? applied
    : { ...applied, outcome: rememberedForm(outcome) }
}
