// Tracks forwarded writes that belong to a trace on their originating node, so that the leader can add its
// own span for each.

import type { MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { Tracing } from '../../runtime/tracing.ts'
import type { CommandId } from '../../store/model/commands.ts'
import type { WriteTiming } from '../node-api.ts'
import { addWritePhaseSpans } from './write-spans.ts'

/**
 * Identifies a forwarded command by the sender's incarnation and its number. `trace` is its span as a W3C
 * `traceparent`.
 */
export type TracedWrite = { readonly incarnation: number; readonly number: number; readonly trace: string }

/**
 * A node announces a traced command to the leader just before it forwards the command. The leader keeps at
 * most this many announcements and drops the oldest, because some announced commands never arrive.
 */
const maxTraceAnnouncements = 1000

export class TracedWrites {
  readonly #clock: Clock
  readonly #announcements = new Map<string, { readonly trace: string; readonly at: number }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get hasTraceAnnouncements(): boolean {
    return this.#announcements.size > 0
  }

  /** Records the announcement of a traced command, which arrives just before the command itself. */
  recordAnnouncement(peer: MemberId, { incarnation, number, trace }: TracedWrite): void {
    if (Tracing.find('trivet') === undefined) return
    for (const oldestKey of this.#announcements.keys()) {
      if (this.#announcements.size < maxTraceAnnouncements) break
      this.#announcements.delete(oldestKey)
    }
    this.#announcements.set(commandKeyOf({ peer, incarnation, number }), {
      trace,
      at: this.#clock.monotonic(),
    })
  }

  /**
   * Emits the leader's span when another node's traced command has been applied. `timing` returns the phase
   * durations since a given time.
   */
  emitLeaderSpan(id: CommandId, timing: (since: number) => WriteTiming): void {
    const commandKey = commandKeyOf(id)
    const announcement = this.#announcements.get(commandKey)
    if (announcement === undefined) return
    this.#announcements.delete(commandKey)
    const { trace, at: announcedAt } = announcement
    const span = Tracing.find('trivet')?.begin('lead write', {
      callerTraceparent: trace,
      startedAt: announcedAt,
    })
    if (span === undefined) return
    addWritePhaseSpans(span, timing(announcedAt), this.#clock.monotonic())
    span.end()
  }
}

function commandKeyOf({ peer, incarnation, number }: CommandId): string {
  return `${peer} ${incarnation} ${number}`
}
