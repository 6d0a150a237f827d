// Refuses the small writes of a team that floods this node while its apply is behind. In the log they could no
// longer be refused, and every client's calls would time out behind them. No call waits here, so all keep their order.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { type CommandResults, isOutcomeUnknown } from '../writes/calls.ts'

export type FloodLimitOptions = {
  /** How long the oldest committed entry has waited for the end of its apply at this node, or 0. */
  readonly applyDelayMs: () => number
  readonly clock: Pick<Clock, 'monotonic'>
}

/** A team may always have this many calls open, which is enough to keep apply busy. */
const guaranteedCalls = 256

/** Up to this delay of apply, the node counts as keeping up. */
const normalDelayMs = 400

/**
 * Refusals begin only when the delay reaches this fraction of a call's time, so that a burst or a short stall
 * fails no write. They then go on above `normalDelayMs`, until no call was refused for `floodEndsAfterMs`.
 */
const burstTimeFraction = 1 / 4
const floodEndsAfterMs = 5000

/** All refusals share one error, because a stack trace would make a refusal cost as much as a write. */
const floodError = new TrivetError(
  'overloaded',
  'This node gets more writes than it can apply, so this one has no effect: send fewer at once',
  { field: 'open writes of a team', limit: guaranteedCalls },
)

export class FloodLimit {
  readonly #options: FloodLimitOptions
  readonly #openCallsByTeam = new Map<string, number>()
  /** Calls that have ended without an outcome still count, or clients that give up early could fill the log. */
  readonly #abandonedCalls = new Set<{ readonly team: string; readonly endedAt: number }>()
  #lastRefusalAt = Number.NEGATIVE_INFINITY

  constructor(options: FloodLimitOptions) {
    this.#options = options
  }

  /** Returns the error for a new call, or undefined if the call may be proposed. */
  refuse(team: string, deadline: number): TrivetError | undefined {
    if ((this.#openCallsByTeam.get(team) ?? 0) < guaranteedCalls) return undefined
    const now = this.#options.clock.monotonic()
    const burstMs = now - this.#lastRefusalAt < floodEndsAfterMs ? 0 : burstTimeFraction * (deadline - now)
    if (this.#options.applyDelayMs() <= Math.max(normalDelayMs, burstMs)) return undefined
    this.#lastRefusalAt = now
    return floodError
  }

  /** Counts a proposed call as open. */
  track(team: string, proposal: Promise<CommandResults>): void {
    this.#count(team, 1)
    const abandon = () => this.#abandonedCalls.add({ team, endedAt: this.#options.clock.monotonic() })
    void proposal.then(
      (results) => (results.some(isOutcomeUnknown) ? abandon() : this.#count(team, -1)),
      abandon,
    )
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    for (const call of this.#abandonedCalls) {
      if (now - call.endedAt < this.#options.applyDelayMs()) break
      this.#abandonedCalls.delete(call)
      this.#count(call.team, -1)
    }
  }

  #count(team: string, change: 1 | -1): void {
    const calls = (this.#openCallsByTeam.get(team) ?? 0) + change
    if (calls === 0) this.#openCallsByTeam.delete(team)
    else this.#openCallsByTeam.set(team, calls)
  }
}
