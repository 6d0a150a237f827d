// Feeds the state machine: decides which entries it applies next, from memory or from disk, and when a
// snapshot replaces it.
//
// An apply and an install never run at the same time. An install waits until all appended entries are
// durable, so that the log on disk and the log in memory keep the same entries.

import { assert } from './assert.ts'
import type { Log } from './log.ts'
import type { Action, Entry, Snapshot } from './types.ts'

export type ApplyAction = Extract<Action, { type: 'apply' }>
export type InstallAction = Extract<Action, { type: 'install' }>
export type FetchAction = Extract<Action, { type: 'fetch' }>

export type StateFeedOptions = {
  /** The approximate maximum size of the entries in one apply action, in bytes. */
  readonly applyBytes: number
  /** True if the replica starts without a usable state machine, for example because LevelDB is corrupt. */
  readonly isStateLost?: boolean
}

export class StateFeed {
  readonly #log: Log
  readonly #maxApplyBytes: number
  /** While true, nothing is applied, because the state machine is lost or does not exist yet. */
  #isStateLost: boolean
  #runningApply: ApplyAction | undefined
  /**
   * The running request that reads the next entries to apply from disk. Its result goes to `#fetchedEntries`.
   */
  #runningFetch: FetchAction | undefined
  #fetchedEntries: readonly Entry[] = []
  /**
   * The index that a requested snapshot must reach. The leader's log begins after this index, and this
   * replica lacks the earlier entries.
   */
  #neededSnapshotIndex: number | undefined
  /** The snapshot to install as soon as no save and no apply is in progress. */
  #offeredSnapshot: Snapshot | undefined
  #runningInstall: InstallAction | undefined

  constructor(options: StateFeedOptions, log: Log) {
    this.#log = log
    this.#maxApplyBytes = options.applyBytes
    this.#isStateLost = options.isStateLost ?? false
  }

  get isStateLost(): boolean {
    return this.#isStateLost
  }

  get isInstalling(): boolean {
    return this.#runningInstall !== undefined
  }

  /** True while a snapshot is about to replace the state. The follower appends no entries meanwhile. */
  get isSnapshotPending(): boolean {
    return this.#offeredSnapshot !== undefined || this.#runningInstall !== undefined
  }

  /** Records that the state machine is corrupt. The apply in progress will never be reported as finished. */
  markStateLost(): void {
    this.#isStateLost = true
    this.#runningApply = undefined
    this.#fetchedEntries = []
  }

  /** Records that the state machine is usable again, and has applied the log up to `index`. */
  markStateRegained(index: number): void {
    assert(this.#isStateLost && !this.isSnapshotPending, 'only a state that was lost is regained')
    this.#isStateLost = false
    this.#log.reapplyAfter(index)
  }

  /** Makes the next `ready()` ask the caller for a snapshot that reaches at least `index`. */
  requestSnapshot(index: number): void {
    this.#neededSnapshotIndex = index
  }

  /**
   * Accepts a snapshot for installation. Returns false if the state has already reached its index, or another
   * snapshot is pending.
   */
  offerSnapshot(snapshot: Snapshot): boolean {
    if (this.isSnapshotPending || !this.#isSnapshotUseful(snapshot)) return false
    this.#offeredSnapshot = snapshot
    return true
  }

  #isSnapshotUseful({ index }: Snapshot): boolean {
    const { base, appliedIndex } = this.#log
    return this.#isStateLost ? index >= base.index : index > appliedIndex
  }

  /**
   * Returns the next actions for the state machine. `mayInstall` is true if this replica is a follower and no
   * save is in progress.
   */
  nextActions({ mayInstall }: { readonly mayInstall: boolean }): Action[] {
    const actions: Action[] = []
    const installAction = mayInstall ? this.#nextInstall() : undefined
    if (installAction !== undefined) actions.push(installAction)
    const applyAction = this.#nextApply()
    if (applyAction !== undefined) actions.push(applyAction)
    if (this.#neededSnapshotIndex !== undefined) {
      actions.push({ type: 'snapshot', index: this.#neededSnapshotIndex })
      this.#neededSnapshotIndex = undefined
    }
    return actions
  }

  onApplied(action: ApplyAction): void {
    assert(this.#runningApply === action, 'the finished apply is the running apply')
    this.#runningApply = undefined
    const lastEntry = action.entries.at(-1)
    assert(lastEntry !== undefined, 'an apply has entries')
    this.#log.markApplied(lastEntry.index)
  }

  onInstalled(action: InstallAction): void {
    assert(this.#runningInstall === action, 'the finished install is the running install')
    this.#runningInstall = undefined
    this.#log.install(action.base)
    this.#isStateLost = false
  }

  /** Accepts entries that were read from disk. Returns false if the fetch was not for the state machine. */
  onFetched(action: FetchAction, entries: readonly Entry[]): boolean {
    if (this.#runningFetch !== action) return false
    this.#runningFetch = undefined
    this.#fetchedEntries = entries
    return true
  }

  #nextInstall(): InstallAction | undefined {
    const snapshot = this.#offeredSnapshot
    if (snapshot === undefined || this.#runningApply !== undefined) return undefined
    this.#offeredSnapshot = undefined
    if (!this.#isSnapshotUseful(snapshot)) return undefined
    this.#runningInstall = {
      type: 'install',
      base: snapshot,
      keepsLaterEntries: this.#log.containsPosition(snapshot),
    }
    return this.#runningInstall
  }

  #nextApply(): Action | undefined {
    if (this.#isStateLost || this.#runningApply !== undefined || this.isSnapshotPending) return undefined
    const entries = this.#log.entriesToApply(this.#maxApplyBytes) ?? this.#takeFetchedEntries()
    if (entries === undefined) return this.#startFetch()
    if (entries.length === 0) return undefined
    this.#runningApply = { type: 'apply', entries }
    return this.#runningApply
  }

  /** Returns the entries that were read from disk, if they are the next ones to apply. */
  #takeFetchedEntries(): readonly Entry[] | undefined {
    const entries = this.#fetchedEntries
    this.#fetchedEntries = []
    return entries[0]?.index === this.#log.appliedIndex + 1 ? entries : undefined
  }

  /**
   * Returns an action that reads the next entries to apply from disk, because they are not cached, for
   * example after a restart.
   */
  #startFetch(): Action | undefined {
    if (this.#runningFetch !== undefined) return undefined
    const { appliedIndex, applicableIndex } = this.#log
    this.#runningFetch = {
      type: 'fetch',
      from: appliedIndex + 1,
      to: applicableIndex,
      maxBytes: this.#maxApplyBytes,
    }
    return this.#runningFetch
  }
}
