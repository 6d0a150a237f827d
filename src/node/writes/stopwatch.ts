// Measures the phases of a write for the `Server-Timing` header: when its entry entered this node's log,
// became durable, was committed and was applied.

import type { Entry } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { WriteTiming } from '../node-api.ts'

/** A range of entries that were saved together, with the times at which the save began and finished. */
type LogSaveTimes = {
  readonly firstIndex: number
  readonly lastIndex: number
  readonly startedAt: number
  savedAt: number
}

export class WritePhaseStopwatch {
  readonly #clock: Clock
  /** The saves in order. A save is dropped when its entries have been applied. */
  #saves: LogSaveTimes[] = []
  #committedAt = 0
  #appliedAt = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records that entries have entered the log and their save begins. */
  recordAppended(entries: readonly Entry[]): void {
    const firstEntry = entries[0]
    const lastEntry = entries.at(-1)
    if (firstEntry === undefined || lastEntry === undefined) return
    const now = this.#clock.monotonic()
    this.#saves.push({
      firstIndex: firstEntry.index,
      lastIndex: lastEntry.index,
      startedAt: now,
      savedAt: now,
    })
  }

  recordSaved(entries: readonly Entry[]): void {
    const save = this.#saves.at(-1)
    if (save !== undefined && save.firstIndex === entries[0]?.index) save.savedAt = this.#clock.monotonic()
  }

  /**
   * Records that entries are committed and their apply begins. Forgets the saves of entries that were applied
   * earlier.
   */
  recordCommitted(entries: readonly Entry[]): void {
    this.#committedAt = this.#clock.monotonic()
    const firstEntry = entries[0]
    if (firstEntry === undefined) return
    const firstUnappliedSave = this.#saves.findIndex((save) => save.lastIndex >= firstEntry.index)
    this.#saves.splice(0, firstUnappliedSave === -1 ? this.#saves.length : firstUnappliedSave)
  }

  recordApplied(): void {
    this.#appliedAt = this.#clock.monotonic()
  }

  /**
   * The phase durations of a command in the entry at `index`, which has just been applied. `sentAt` is when
   * the command was sent to the leader, if another node leads.
   */
  timing(index: number, sent: { readonly queuedAt: number; readonly sentAt?: number }): WriteTiming {
    const save = this.#saves.findLast(
      (candidate) => candidate.firstIndex <= index && index <= candidate.lastIndex,
    )
    const appendedAt = save?.startedAt ?? this.#committedAt
    const sentAt = sent.sentAt ?? appendedAt
    return {
      forward: Math.max(0, appendedAt - sentAt),
      queue: Math.max(0, sentAt - sent.queuedAt),
      fsync: save === undefined ? 0 : save.savedAt - save.startedAt,
      quorum: Math.max(0, this.#committedAt - appendedAt),
      apply: this.#appliedAt - this.#committedAt,
    }
  }
}
