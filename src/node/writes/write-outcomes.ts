// Delivers the outcomes of applied commands to the callers that wait at this node, with the duration of each
// phase of the write.

import type { MemberId } from '../../raft/types.ts'
import type { CommandId } from '../../store/model/commands.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { LoadMeter } from '../monitoring/load-meter.ts'
import type { WriteTiming } from '../node-api.ts'
import type { PendingProposals, SendTimes } from './pending-proposals.ts'
import type { WritePhaseStopwatch } from './stopwatch.ts'
import type { TracedWrites } from './traced-writes.ts'

/** The commands of whole entries, with their outcomes. */
export type AppliedCommands = Awaited<ReturnType<StateMachine['apply']>>

type WriteOutcomesOptions = {
  readonly self: MemberId
  readonly proposals: PendingProposals
  readonly stopwatch: WritePhaseStopwatch
  readonly tracedWrites: TracedWrites
  readonly load: Pick<LoadMeter, 'recordWrite'> | undefined
}

export class WriteOutcomes {
  readonly #options: WriteOutcomesOptions

  constructor(options: WriteOutcomesOptions) {
    this.#options = options
  }

  /** Whether a client of this node waits for the outcome of this command. */
  hasWaitingClient(id: CommandId): boolean {
    const { self, proposals } = this.#options
    // Check that this process has sent the command, and not an earlier process of this node. Each process
    // numbers its commands from the start, so the number alone could match another client's command.
    return (
      id.peer === self &&
      id.incarnation === proposals.incarnation &&
      proposals.sendTimesOf(id.number) !== undefined
    )
  }

  /**
   * Resolves the callers at this node, and ends the spans of traced writes that other nodes have forwarded.
   */
  deliver(applied: AppliedCommands, revision: number): void {
    const { self, proposals, stopwatch, tracedWrites, load } = this.#options
    let cachedTiming:
      | { readonly index: number; readonly sent: SendTimes; readonly timing: WriteTiming }
      | undefined
    for (const { id, index, outcome } of applied) {
      if (id.peer !== self || id.incarnation !== proposals.incarnation) {
        if (tracedWrites.hasTraceAnnouncements) this.#endSpan(id, index)
        continue
      }
      const sendTimes = proposals.sendTimesOf(id.number)
      if (sendTimes === undefined) continue
      // The commands of a batch share their timing.
      if (cachedTiming?.sent !== sendTimes || cachedTiming.index !== index)
        cachedTiming = { index, sent: sendTimes, timing: stopwatch.timing(index, sendTimes) }
      const { timing } = cachedTiming
      load?.recordWrite(timing.forward + timing.queue + timing.quorum + timing.apply)
      proposals.deliverAppliedResult(id.number, { outcome, revision, timing })
    }
  }

  #endSpan(id: CommandId, index: number): void {
    const { tracedWrites, stopwatch } = this.#options
    tracedWrites.emitLeaderSpan(id, (since) => stopwatch.timing(index, { queuedAt: since }))
  }
}
