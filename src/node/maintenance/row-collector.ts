// A leader task that removes the rows of deleted ranges and dropped stores, in small steps (`safety.md`, rule
// 22).
//
// Each step is a command, so clients' writes are applied between the steps. The leader keeps as many steps in
// the log as it can apply during one commit, so that the round trip between the nodes does not slow the
// removal.

import { CleanupDelay } from '../../store/cleanup-delay.ts'
import type { Command } from '../../store/model/commands.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { ClusterView } from '../health/cluster-view.ts'
import type { CommandResult } from '../node-api.ts'
import { LeaderTask, type LeaderTaskOptions } from './leader-task.ts'

type DeletedRowCollectorOptions = LeaderTaskOptions<CommandResult> & {
  readonly replica: {
    readonly machine:
      | {
          readonly garbage: Pick<
            StateMachine['garbage'],
            'tombstoneCount' | 'droppedStoreNumbers' | 'awaitBacklogCapacity' | 'writtenKeyCount'
          >
        }
      | undefined
  }
  readonly clusterView: Pick<ClusterView, 'maxLag'>
}

/** About how long it takes to apply one command that removes deleted rows, in milliseconds. */
const removalCommandApplyMs = 10

/**
 * At most this many commands that remove deleted rows are pending at once, because a client's write may have
 * to wait for all of them.
 */
const maxPendingRemovalCommands = 32

/** The longest pause between two commands that remove deleted rows while a member lags, in milliseconds. */
const maxThrottleMs = 500

/** With more tombstones, the removal waits for no burst of writes, because range deletes would soon wait for it. */
const maxDelayedTombstones = 4

export class DeletedRowCollector extends LeaderTask<DeletedRowCollectorOptions> {
  readonly #delay = new CleanupDelay()

  protected failureMessage(): string {
    return 'could not remove deleted rows yet'
  }

  /**
   * Proposes commands that each remove some deleted rows, until no such rows are left or a burst of writes
   * begins. A command that finds no rows changes nothing, so a few extra commands do no harm.
   */
  protected async runRound(): Promise<void> {
    const pendingRemovals: Promise<CommandResult>[] = []
    // The shortest commit time so far estimates the network round trip. A slower commit would overestimate
    // it, because that commit has also waited for other writes.
    let fastestCommitMs = Number.POSITIVE_INFINITY
    let maxPendingRemovals = 1
    let mayPropose = true
    for (;;) {
      mayPropose &&= this.#mayRemoveRows()
      if (mayPropose) await this.options.replica.machine?.garbage.awaitBacklogCapacity()
      const removalCommand = mayPropose ? this.#nextRemovalCommand() : undefined
      while (removalCommand !== undefined && pendingRemovals.length < maxPendingRemovals) {
        const removalResult = this.propose(removalCommand)
        removalResult.catch(() => 'it is awaited below, unless an earlier step has ended the round')
        pendingRemovals.push(removalResult)
      }
      const result = await pendingRemovals.shift()
      if (result === undefined) return
      fastestCommitMs = Math.min(fastestCommitMs, result.timing.quorum)
      maxPendingRemovals = Math.min(
        1 + Math.floor(fastestCommitMs / removalCommandApplyMs),
        maxPendingRemovalCommands,
      )
      await this.#throttle(result, maxPendingRemovals)
    }
  }

  #mayRemoveRows(): boolean {
    const { replica, clock } = this.options
    const { writtenKeyCount = 0, tombstoneCount = 0 } = replica.machine?.garbage ?? {}
    const isDue = this.#nextRemovalCommand() !== undefined
    const mayRun = this.#delay.mayRun({ isDue, writtenKeyCount, now: clock.monotonic() })
    return mayRun || (isDue && tombstoneCount > maxDelayedTombstones)
  }

  /**
   * Returns the next command that removes rows. Deleted ranges come before dropped stores, because removing a
   * store would otherwise have to skip the rows of those ranges.
   */
  #nextRemovalCommand(): Command | undefined {
    const garbage = this.options.replica.machine?.garbage
    if (garbage === undefined || !this.isLeader) return undefined
    if (garbage.tombstoneCount > 0) return { type: 'collectRange' }
    const [store] = garbage.droppedStoreNumbers()
    return store === undefined ? undefined : { type: 'collect', store }
  }

  /**
   * Pauses the removal of rows while a member lags. Otherwise removal steps would pile up at that member, and
   * its clients would have to wait for all of them.
   */
  async #throttle({ timing }: CommandResult, maxPendingRemovals: number): Promise<void> {
    const { clock, clusterView } = this.options
    if (clusterView.maxLag > maxPendingRemovals + 1)
      await clock.sleep(Math.min(2 * timing.apply, maxThrottleMs))
  }
}
