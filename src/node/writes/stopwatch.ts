// Measures the phases of a write for the `Server-Timing` header: when its entry entered this node's log,
// became durable, was committed and was applied.

import type { Entry } from '../../raft/types.ts'
import { countWhile } from '../../runtime/binary-search.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { WriteTiming } from '../node-api.ts'

/** A range of entries that were saved together, with the times at which the save began and finished. */
type LogSaveTimes = {
  readonly firstIndex: number
  readonly lastIndex: number
  readonly startedAt: number
  savedAt: number
}

type LogProgress = { readonly applicableIndex: number; readonly appliedIndex: number }

export class WritePhaseStopwatch {
  readonly #clock: Clock
  /** The saves in order. A save is dropped when its entries have been applied. */
  readonly #saves: LogSaveTimes[] = []
  /** When the commit index reached each index, in order, for the entries that are not applied yet. */
  readonly #commits: { readonly index: number; readonly at: number }[] = []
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

  /** Records how far the log may be applied, and forgets the times of the entries that are applied. */
  recordProgress({ applicableIndex, appliedIndex }: LogProgress): void {
    if ((this.#commits[0]?.index ?? Number.POSITIVE_INFINITY) <= appliedIndex) {
      this.#commits.splice(
        0,
        countWhile(this.#commits, ({ index }) => index <= appliedIndex),
      )
      const firstUnappliedSave = this.#saves.findIndex((save) => save.lastIndex > appliedIndex)
      this.#saves.splice(0, firstUnappliedSave === -1 ? this.#saves.length : firstUnappliedSave)
    }
    if (applicableIndex > (this.#commits.at(-1)?.index ?? appliedIndex))
      this.#commits.push({ index: applicableIndex, at: this.#clock.monotonic() })
  }

  /** How long the oldest committed entry has waited for the end of its apply, or 0 if all are applied. */
  get applyDelayMs(): number {
    const [oldestCommit] = this.#commits
    return oldestCommit === undefined ? 0 : this.#clock.monotonic() - oldestCommit.at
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
    const commit = this.#commits[countWhile(this.#commits, (candidate) => candidate.index < index)]
    const committedAt = commit?.at ?? this.#appliedAt
    const appendedAt = save?.startedAt ?? committedAt
    const sentAt = sent.sentAt ?? appendedAt
    return {
      forward: Math.max(0, appendedAt - sentAt),
      queue: Math.max(0, sentAt - sent.queuedAt),
      fsync: save === undefined ? 0 : save.savedAt - save.startedAt,
      quorum: Math.max(0, committedAt - appendedAt),
      apply: this.#appliedAt - committedAt,
    }
  }
}
