// Keeps garbled entries out of a follower's log (`safety.md`, rule 2). A dropped append looks like a lost
// message to the leader, which therefore sends the entries again.

import type { Message } from '../../raft/types.ts'
import { isEntryIntact } from '../../store/commands/entry-check.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'

type AppendFilterOptions = Pick<NodeContext, 'clock' | 'logger' | 'name'>

/**
 * The shortest time between two log lines, in milliseconds, because a stuck bit of memory can garble every
 * append.
 */
const logIntervalMs = 60_000

export class AppendFilter {
  readonly #options: AppendFilterOptions
  #droppedCount = 0
  #loggedAt = Number.NEGATIVE_INFINITY

  constructor(options: AppendFilterOptions) {
    this.#options = options
  }

  /** Returns false for an append with a garbled entry, which the caller must drop. */
  accepts(message: Message): boolean {
    if (message.type !== 'append' || message.entries.every(isEntryIntact)) return true
    const { clock, logger, name } = this.#options
    this.#droppedCount += 1
    if (clock.monotonic() - this.#loggedAt >= logIntervalMs) {
      this.#loggedAt = clock.monotonic()
      logger.warn(
        { event: logEvents.appendGarbled, after: message.prevIndex, droppedSinceStart: this.#droppedCount },
        `dropped a garbled entry from ${name(message.from)}, which sends it again: test the memory of both machines`,
      )
    }
    return false
  }
}
