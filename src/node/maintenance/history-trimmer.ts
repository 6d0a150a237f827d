// A background task of the leader that removes old changes from a store's history when they exceed the
// store's limits (`safety.md`, rule 32).
//
// Each `trimHistory` command queues behind all pending writes. To keep up, a round proposes several commands
// at once, in proportion to the writes since the last round. Changes that were already over the limit earlier
// get only one more command a round, so that trimming them delays no client.

import type { GarbageFinder } from '../../store/garbage-finder.ts'
import { LeaderTask, type LeaderTaskOptions, proposalTimeoutMs } from './leader-task.ts'

type StateForTrimming = Pick<GarbageFinder, 'awaitBacklogCapacity'> & {
  readonly histories: Pick<
    GarbageFinder['histories'],
    'storesDueForTrim' | 'takeGrowthInTrimCommands' | 'largestHistoryBytes'
  >
}

type TrimmerOptions = LeaderTaskOptions & {
  readonly replica: {
    readonly raft: { readonly log: { readonly unappliedBytes: number } }
    readonly machine: { readonly garbage: StateForTrimming } | undefined
    logTime(): number
  }
  /** Whether writes are refused because no quorum has disk space. */
  readonly areDisksFull: () => boolean
}

/**
 * While the disks are full, the largest history is shrunk in steps of `bytes`, down to a size of `bytes`.
 * Otherwise deletes would free no space, because the history keeps deleted values (rule 27). The pause of
 * `pauseMs` between two steps gives LevelDB time to free the space.
 */
const historyShrinkOnFullDisk = { bytes: 64 * 1024 * 1024, pauseMs: 5000 } as const

/** The maximum number of `trimHistory` commands that are proposed at once. */
const maxTrimsAtOnce = 1024

/**
 * Writes that are in the Raft log but not applied yet will grow the history before a new trim command runs.
 * To cover them, a round proposes one extra `trimHistory` command for every `bytes` of such entries, but at
 * most `max` commands.
 */
const extraTrimsForUnappliedLog = { bytes: 1024 * 1024, max: 8 } as const

export class HistoryTrimmer extends LeaderTask<TrimmerOptions> {
  #nextHistoryShrinkAt = 0
  /**
   * The number of trimming rounds so far. In each round one store gets an extra trim command for its backlog.
   * This counter selects that store, round-robin.
   */
  #roundCount = 0

  protected failureMessage(): string {
    return 'could not trim the history'
  }

  protected async runRound(): Promise<void> {
    const { replica, clock } = this.options
    const startedAt = clock.monotonic()
    // Read and reset how much each history has grown. Followers reset it too, so that a new leader sees only
    // recent growth.
    let growthByStore = replica.machine?.garbage.histories.takeGrowthInTrimCommands()
    if (!this.isLeader) return
    // Decide what is too old by one fixed time for the whole round. With a moving time, steady writes would
    // always leave something to trim, and the round would not end.
    const time = replica.logTime()
    const maxBytes = this.#nextMaxHistoryBytes()
    while (this.isLeader && clock.monotonic() - startedAt < proposalTimeoutMs) {
      const stores = this.#storesToTrim(
        replica.machine?.garbage.histories.storesDueForTrim(time, maxBytes) ?? [],
        growthByStore,
      )
      if (stores.length === 0) return
      await Promise.all(stores.map((store) => this.propose({ type: 'trimHistory', store, maxBytes })))
      if (stores.length === 1) await replica.machine?.garbage.awaitBacklogCapacity()
      growthByStore = replica.machine?.garbage.histories.takeGrowthInTrimCommands()
    }
  }

  /** Returns the store of each `trimHistory` command to propose at once. A store may appear several times. */
  #storesToTrim(
    dueStores: readonly number[],
    growthByStore: ReadonlyMap<number, number> | undefined,
  ): readonly number[] {
    const { unappliedBytes } = this.options.replica.raft.log
    let extraCommandCount = Math.min(
      extraTrimsForUnappliedLog.max,
      Math.floor(unappliedBytes / extraTrimsForUnappliedLog.bytes),
    )
    this.#roundCount += 1
    const storesToTrim: number[] = []
    for (const [storeIndex, store] of dueStores.entries()) {
      const trimCommandsForGrowth = growthByStore?.get(store) ?? 0
      const isTurnToTrimBacklog = storeIndex === this.#roundCount % dueStores.length
      const commandCount =
        Math.round(trimCommandsForGrowth) +
        (trimCommandsForGrowth > 0 ? extraCommandCount : 0) +
        (isTurnToTrimBacklog ? 1 : 0)
      if (trimCommandsForGrowth > 0) extraCommandCount = 0
      for (
        let commandIndex = 0;
        commandIndex < commandCount && storesToTrim.length < maxTrimsAtOnce;
        commandIndex++
      )
        storesToTrim.push(store)
    }
    return storesToTrim
  }

  /**
   * Returns a size limit in bytes for every store's history in this round, in addition to the store's own
   * limits. The limit is practically infinite unless the disks are full.
   */
  #nextMaxHistoryBytes(): number {
    const { replica, areDisksFull, clock, logger } = this.options
    if (!areDisksFull() || clock.monotonic() < this.#nextHistoryShrinkAt) return Number.MAX_SAFE_INTEGER
    const { bytes, pauseMs } = historyShrinkOnFullDisk
    this.#nextHistoryShrinkAt = clock.monotonic() + pauseMs
    const largestHistoryBytes = replica.machine?.garbage.histories.largestHistoryBytes ?? 0
    const maxBytes = Math.max(bytes, largestHistoryBytes - bytes)
    if (largestHistoryBytes > maxBytes)
      logger.warn({ maxBytes }, 'shortening the largest history: the disks are full')
    return maxBytes
  }
}
