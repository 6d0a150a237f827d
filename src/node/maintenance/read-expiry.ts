// Keeps reads from returning expired keys. Keys expire by the log time, which is the timestamp of the last
// applied entry. If a read finds a key that is overdue by the leader's clock, this module proposes an entry
// to advance the log time (rule 23).

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { Command, InternalCommand } from '../../store/model/commands.ts'
import type { LogTime } from '../../store/model/times.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { WaitOptions } from '../node-api.ts'

/** The parts of a replica that `ExpiryBeforeReads` uses. */
type ReplicaForReads = {
  readonly raft: { readonly leader: string | undefined }
  readonly machine:
    | {
        readonly time: LogTime
        readonly garbage: Pick<StateMachine['garbage'], 'findExpiredItems' | 'hasExpiredLease'>
      }
    | undefined
  /**
   * The leader's time when it last confirmed a read for this node; 0 before
   * the first confirmation.
   */
  readonly leaderTime: LogTime
  execute(command: Command, options: WaitOptions): Promise<unknown>
}

export type ExpiryBeforeReadsOptions = {
  readonly replica: ReplicaForReads
  readonly clock: Clock
}

/** The longest time that a read waits for the log time to advance, in milliseconds. */
const maxReadWaitMs = 1000

/** The maximum number of records in one `expire` command. */
const maxExpiredPerCommand = 1000

/**
 * Advances the log time, the timestamp of the last applied entry, when a read finds an overdue key. Only the
 * log time decides whether a key has expired, so that all reads and writes agree.
 *
 * Advancing it costs a commit, so all waiting reads share one entry. If that entry cannot be committed, the
 * read uses the current log time. The key then expires late, but equally on all members.
 */
export class ExpiryBeforeReads {
  readonly #options: ExpiryBeforeReadsOptions
  #pendingLogTimeAdvance: Promise<boolean> | undefined

  constructor(options: ExpiryBeforeReadsOptions) {
    this.#options = options
  }

  get leaderTime(): LogTime {
    return this.#options.replica.leaderTime
  }

  /**
   * Resolves when this node has applied an entry with a timestamp of at least `time`. Also resolves if no
   * such entry can be committed now.
   */
  async advanceLogTimeTo(time: LogTime): Promise<void> {
    const { replica, clock } = this.#options
    // The state is also behind while a lease that has expired by `time` still exists. The timestamp of an
    // entry becomes visible first, and the leases that it expires end later in the same entry.
    const isLogTimeBehind = ({ machine }: ReplicaForReads) =>
      machine !== undefined && (machine.time < time || machine.garbage.hasExpiredLease(time))
    // Try twice. The first try may wait for an entry that another read has proposed earlier, and that entry's
    // timestamp may be too early for this read.
    for (let attempt = 0; attempt < 2 && isLogTimeBehind(replica); attempt++) {
      this.#pendingLogTimeAdvance ??= this.#proposeExpire(
        { type: 'expire', records: [], tokens: [] },
        clock.monotonic() + maxReadWaitMs,
      ).finally(() => {
        this.#pendingLogTimeAdvance = undefined
      })
      if (!(await this.#pendingLogTimeAdvance)) return
    }
  }

  /**
   * Removes the rows of all expired records. Resolves when they are removed, or when they cannot be removed
   * now. Rejects like a read of the state.
   */
  async removeExpiredRows({ deadline, signal }: WaitOptions): Promise<void> {
    const { replica, clock } = this.#options
    const { leaderTime, machine } = replica
    if (machine === undefined) return
    if (machine.garbage.hasExpiredLease(leaderTime)) await this.advanceLogTimeTo(leaderTime)
    for (
      const giveUpAt = Math.min(deadline, clock.monotonic() + maxReadWaitMs);
      clock.monotonic() < giveUpAt && signal?.aborted !== true;
    ) {
      const { records } = await machine.garbage.findExpiredItems(leaderTime, maxExpiredPerCommand)
      if (
        records.length === 0 ||
        !(await this.#proposeExpire({ type: 'expire', records, tokens: [] }, giveUpAt))
      )
        return
    }
  }

  /** Proposes an `expire` command, and returns whether this node has applied it. */
  async #proposeExpire(command: InternalCommand, deadline: number): Promise<boolean> {
    const { replica } = this.#options
    if (replica.raft.leader === undefined) return false
    try {
      await replica.execute(command, { deadline })
      return true
    } catch (error) {
      if (error instanceof TrivetError) return false
      throw error
    }
  }
}
