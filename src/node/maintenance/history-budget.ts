// A background task of the leader that keeps large deletes from filling the disks. Deleted values are copied
// to their store's history, so the task limits how many bytes that may add. It proposes this budget as a
// `limitHistory` command (`safety.md`, rule 27).

import type { GarbageFinder } from '../../store/garbage-finder.ts'
import { supports } from '../../store/model/features.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'
import { LeaderTask, type LeaderTaskOptions } from './leader-task.ts'

type HistoryBudgetOptions = LeaderTaskOptions & {
  readonly replica: {
    readonly machine:
      | {
          readonly commandVersion: number
          readonly garbage: {
            readonly histories: Pick<GarbageFinder['histories'], 'isEmpty' | 'budgetBytes'>
          }
        }
      | undefined
  }
  /**
   * Returns the free disk space that a majority of the voters each have, in bytes; undefined while that is
   * not known.
   */
  readonly freeBytes: () => number | undefined
}

const MiB = 1024 * 1024

/** The histories must leave this many bytes free, because LevelDB's compactions need 128 MiB. */
const minFreeBytes = 160 * MiB

/**
 * The stores' histories may grow by this fraction of the usable free disk space. The fraction is small
 * because LevelDB writes each row twice, and because reports of free space may be out of date.
 */
const historyFractionOfFreeSpace = 1 / 3

/**
 * The smallest budget for the growth of the stores' histories, in bytes. A delete that exceeds the budget
 * clears its store's whole history, and a few small deletes should never cause that. This minimum cannot fill
 * the disk, because trimming frees more than this between two refills of the budget.
 */
const minBudgetBytes = 4 * MiB

/**
 * The leader raises the histories' growth budget at most once in this many milliseconds. The delay lets the
 * voters' reports of free space catch up with the bytes already written.
 */
const budgetRefillIntervalMs = 10_000

/**
 * The histories' growth budget is not updated while it is within this fraction of its target, so that an idle
 * cluster proposes no commands.
 */
const budgetToleranceFraction = 1 / 4

export class HistoryBudget extends LeaderTask<HistoryBudgetOptions> {
  #nextRefillAt = 0

  protected failureMessage(): string {
    return 'could not update the budget of the histories'
  }

  protected async runRound(): Promise<void> {
    const { replica, freeBytes, clock } = this.options
    const { machine } = replica
    if (!this.isLeader || machine === undefined) return
    const { histories } = machine.garbage
    const quorumFreeBytes = freeBytes()
    if (
      quorumFreeBytes === undefined ||
      histories.isEmpty ||
      !supports(machine.commandVersion, 'historyLimit')
    )
      return
    const budgetBytes = historyBudgetFor(quorumFreeBytes, histories.budgetBytes)
    if (!this.#needsUpdate(budgetBytes, histories.budgetBytes)) return
    try {
      await this.propose({ type: 'limitHistory', budgetBytes })
    } finally {
      this.#nextRefillAt = clock.monotonic() + budgetRefillIntervalMs
    }
  }

  #needsUpdate(targetBytes: number | undefined, currentBudgetBytes: number | undefined): boolean {
    if (targetBytes === undefined || currentBudgetBytes === undefined)
      return targetBytes !== currentBudgetBytes
    if (currentBudgetBytes > targetBytes * (1 + budgetToleranceFraction)) return true
    return (
      currentBudgetBytes < targetBytes * (1 - budgetToleranceFraction) &&
      this.options.clock.monotonic() >= this.#nextRefillAt
    )
  }
}

function historyBudgetFor(freeBytes: number, currentBudgetBytes: number | undefined): number | undefined {
  const freeBytesForUnlimitedHistory =
    spaceThresholds.ample * (currentBudgetBytes === undefined ? 1 : 1 + budgetToleranceFraction)
  return freeBytes < freeBytesForUnlimitedHistory
    ? Math.max(minBudgetBytes, Math.floor((freeBytes - minFreeBytes) * historyFractionOfFreeSpace))
    : undefined
}
