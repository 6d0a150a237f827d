// A lookup table of the commands in the unapplied part of the leader's log. The leader uses the table to
// avoid logging a retried command twice, because duplicates would make a slow cluster even slower.

import type { Log } from '../../raft/log.ts'
import type { MemberId } from '../../raft/types.ts'
import { countWhile } from '../../runtime/binary-search.ts'
import { requireIntactEntries } from '../../store/commands/entry-check.ts'
import { decodeEntryData } from '../../store/commands/entry-data.ts'
import type { CommandBatch } from '../../store/model/commands.ts'

/** A range of consecutive command numbers from one sending process, all in the log entry at `index`. */
type CommandNumberRange = { readonly index: number; readonly first: number; last: number }

/**
 * The logged commands that one process of a node has sent. `highestNumber` is the highest command number
 * among them.
 */
type LoggedCommandsOfProcess = { numberRanges: CommandNumberRange[]; highestNumber: number }

/**
 * The leader builds this table again in each term, because its log may have lost entries while it was a
 * follower. The table starts with the commands of the unapplied entries that are cached in memory. If some
 * unapplied entries are only on disk, the table is incomplete until they are applied (`isComplete`).
 */
export class LoggedCommands {
  readonly #log: Log
  readonly #commandsByProcess = new Map<string, LoggedCommandsOfProcess>()
  /**
   * This object knows only the entries after this index. Earlier entries were applied, or were only on disk,
   * when it was created.
   */
  readonly #lastUncachedIndex: number

  /** Throws `GarbledEntryError`, because a garbled entry could hide a command that is in the log (rule 17). */
  constructor(log: Log) {
    this.#log = log
    const entries = log.cachedUnappliedEntries
    requireIntactEntries(entries)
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
      const commandsOfProcess = this.#unappliedCommandsOfProcess(peer, incarnation) ?? {
        numberRanges: [],
        highestNumber: 0,
      }
      this.#commandsByProcess.set(processKeyOf(peer, incarnation), commandsOfProcess)
      let range: CommandNumberRange | undefined
      for (const { number } of commands) {
        if (range !== undefined && number === range.last + 1) range.last = number
        else {
          range = { index, first: number, last: number }
          commandsOfProcess.numberRanges.push(range)
        }
        commandsOfProcess.highestNumber = Math.max(commandsOfProcess.highestNumber, number)
      }
    }
  }

  /** Returns the batch without the commands that are already in the log. */
  removeLoggedFrom(batch: CommandBatch): CommandBatch {
    const commandsOfProcess = this.#unappliedCommandsOfProcess(batch.peer, batch.incarnation)
    // The usual case: new commands have higher numbers than all logged ones.
    if (
      commandsOfProcess === undefined ||
      batch.commands.every(({ number }) => number > commandsOfProcess.highestNumber)
    )
      return batch
    const numberRanges = mergeNumberRanges(commandsOfProcess.numberRanges)
    return { ...batch, commands: batch.commands.filter(({ number }) => !isWithin(numberRanges, number)) }
  }

  /**
   * Returns the unapplied commands that one process has in the log, or undefined if there are none. Also
   * forgets that process's applied commands.
   */
  #unappliedCommandsOfProcess(peer: MemberId, incarnation: number): LoggedCommandsOfProcess | undefined {
    const processKey = processKeyOf(peer, incarnation)
    const commandsOfProcess = this.#commandsByProcess.get(processKey)
    if (commandsOfProcess === undefined) return undefined
    const { appliedIndex } = this.#log
    const firstUnappliedRangePosition = commandsOfProcess.numberRanges.findIndex(
      ({ index }) => index > appliedIndex,
    )
    if (firstUnappliedRangePosition > 0) commandsOfProcess.numberRanges.splice(0, firstUnappliedRangePosition)
    if (firstUnappliedRangePosition >= 0) return commandsOfProcess
    this.#commandsByProcess.delete(processKey)
    return undefined
  }
}

function processKeyOf(peer: MemberId, incarnation: number): string {
  return `${incarnation}/${peer}`
}

/**
 * Sorts the number ranges and merges overlapping ones. They can overlap because a log may have a command
 * twice.
 */
function mergeNumberRanges(
  numberRanges: readonly CommandNumberRange[],
): readonly Pick<CommandNumberRange, 'first' | 'last'>[] {
  const mergedRanges: { readonly first: number; last: number }[] = []
  for (const { first, last } of numberRanges.toSorted((one, other) => one.first - other.first)) {
    const previousRange = mergedRanges.at(-1)
    if (previousRange !== undefined && first <= previousRange.last + 1)
      previousRange.last = Math.max(previousRange.last, last)
    else mergedRanges.push({ first, last })
  }
  return mergedRanges
}

function isWithin(
  numberRanges: readonly Pick<CommandNumberRange, 'first' | 'last'>[],
  number: number,
): boolean {
  const range = numberRanges[countWhile(numberRanges, ({ first }) => first <= number) - 1]
  return range !== undefined && number <= range.last
}
