// A lookup table of the commands in the unapplied part of the leader's log. The leader uses the table to
// avoid logging a retried command twice, because duplicates would make a slow cluster even slower.

import type { Log } from '../../raft/log.ts'
import type { MemberId } from '../../raft/types.ts'
import { decodeEntryData } from '../../store/commands/entry-data.ts'
import type { CommandBatch } from '../../store/model/commands.ts'
import { countWhile } from '../../store/rows/record-range.ts'

/** A range of consecutive command numbers from one sending process, all in the log entry at `index`. */
type CommandNumberRange = { readonly index: number; readonly first: number; last: number }

/**
 * The logged commands that one process of a node has sent. `highest` is the highest command number among
 * them.
 */
type LoggedCommandsOfProcess = { runs: CommandNumberRange[]; highest: number }

/**
 * The leader builds this table again in each term, because its log may have lost entries while it was a
 * follower. The table starts with the commands of the unapplied entries that are cached in memory. If some
 * unapplied entries are only on disk, the table is incomplete until they are applied (`isComplete`).
 */
export class LoggedCommands {
  readonly #log: Log
  readonly #origins = new Map<string, LoggedCommandsOfProcess>()
  /**
   * This object knows only the entries after this index. Earlier entries were applied, or were only on disk,
   * when it was created.
   */
  readonly #lastUncachedIndex: number

  constructor(log: Log) {
    this.#log = log
    const entries = log.unapplied
    this.#lastUncachedIndex = log.lastIndex - entries.length
    for (const entry of entries) {
      if (entry.type === 'commands') this.add(entry.index, decodeEntryData(entry.data).batches)
    }
  }

  /**
   * Whether this table lists all unapplied commands of the log. Until it does, the leader cannot recognize
   * duplicates.
   */
  get isComplete(): boolean {
    return this.#log.appliedIndex >= this.#lastUncachedIndex
  }

  /** Records that these batches were appended to the log in the entry at `index`. */
  add(index: number, batches: readonly CommandBatch[]): void {
    for (const { peer, incarnation, commands } of batches) {
      const origin = this.#unappliedCommandsOfProcess(peer, incarnation) ?? { runs: [], highest: 0 }
      this.#origins.set(processKeyOf(peer, incarnation), origin)
      let run: CommandNumberRange | undefined
      for (const { number } of commands) {
        if (run !== undefined && number === run.last + 1) run.last = number
        else {
          run = { index, first: number, last: number }
          origin.runs.push(run)
        }
        origin.highest = Math.max(origin.highest, number)
      }
    }
  }

  /** Returns the batch without the commands that are already in the log. */
  without(batch: CommandBatch): CommandBatch {
    const origin = this.#unappliedCommandsOfProcess(batch.peer, batch.incarnation)
    // The usual case: new commands have higher numbers than all logged ones.
    if (origin === undefined || batch.commands.every(({ number }) => number > origin.highest)) return batch
    const runs = mergeNumberRanges(origin.runs)
    return { ...batch, commands: batch.commands.filter(({ number }) => !isWithin(runs, number)) }
  }

  /**
   * Returns the unapplied commands that one process has in the log, or undefined if there are none. Also
   * forgets that process's applied commands.
   */
  #unappliedCommandsOfProcess(peer: MemberId, incarnation: number): LoggedCommandsOfProcess | undefined {
    const originKey = processKeyOf(peer, incarnation)
    const origin = this.#origins.get(originKey)
    if (origin === undefined) return undefined
    const { appliedIndex } = this.#log
    const firstUnappliedRun = origin.runs.findIndex(({ index }) => index > appliedIndex)
    if (firstUnappliedRun > 0) origin.runs.splice(0, firstUnappliedRun)
    if (firstUnappliedRun >= 0) return origin
    this.#origins.delete(originKey)
    return undefined
  }
}

function processKeyOf(peer: MemberId, incarnation: number): string {
  return `${incarnation}/${peer}`
}

/**
 * Sorts the number ranges and merges overlapping ones. They can overlap because leaders of an earlier version
 * logged duplicates.
 */
function mergeNumberRanges(
  runs: readonly CommandNumberRange[],
): readonly Pick<CommandNumberRange, 'first' | 'last'>[] {
  const mergedRuns: { readonly first: number; last: number }[] = []
  for (const { first, last } of runs.toSorted((one, other) => one.first - other.first)) {
    const previousRun = mergedRuns.at(-1)
    if (previousRun !== undefined && first <= previousRun.last + 1)
      previousRun.last = Math.max(previousRun.last, last)
    else mergedRuns.push({ first, last })
  }
  return mergedRuns
}

function isWithin(runs: readonly Pick<CommandNumberRange, 'first' | 'last'>[], number: number): boolean {
  const run = runs[countWhile(runs, ({ first }) => first <= number) - 1]
  return run !== undefined && number <= run.last
}
