// Refuses the small writes of a team that floods this node while its apply is behind. In the log they could no
// longer be refused, and every client's calls would time out behind them. No call waits here, so all keep their order.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { type CommandResults, isOutcomeUnknown } from '../writes/calls.ts'

export type FloodLimitOptions = {
  /** How long the oldest committed entry has waited for the end of its apply at this node, or 0. */
  readonly applyDelayMs: () => number
  /** Must advance with each entry. A flood's batches grow so quickly that each would look like a stall. */
  readonly lastApplied: () => number
  readonly clock: Pick<Clock, 'monotonic'>
}

/** A team may always have this many calls open, which is enough to keep apply busy. */
const guaranteedCalls = 256

/** Up to this delay of apply, the node counts as keeping up. */
const normalDelayMs = 400

/**
 * Refusals begin only when the delay reaches this fraction of a call's time, so that a burst that fits
 * fails no write. At twice the capacity, a new call waits about twice as long as the delay.
 */
const burstTimeFraction = 0.45

/**
 * A refusal at `minDelayMs` shows a lasting flood, and not just an impatient call. The team is then held to
 * `normalDelayMs`, until none of its calls was refused for `endsAfterMs`.
 */
const lastingFlood = { minDelayMs: 2000, endsAfterMs: 5000 } as const

/** A flood delays apply step by step. A jump from the normal delay to this one is a stall. */
const minStallMs = 1800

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
  readonly #floodEndsAtByTeam = new Map<string, number>()
  /**
   * The delay before this time was a stall, which says nothing about the load. Undefined until apply advances
   * while it is behind, because a stall may still go on.
   */
  #stallEndedAt: number | undefined
  #appliedIndexAtLastTick = 0

  constructor(options: FloodLimitOptions) {
    this.#options = options
  }

  /** Returns the error for a new call, or undefined if the call may be proposed. */
  refuse(team: string, deadline: number): TrivetError | undefined {
    if ((this.#openCallsByTeam.get(team) ?? 0) < guaranteedCalls) return undefined
    const now = this.#options.clock.monotonic()
    const isFlooding = this.#floodEndsAtByTeam.has(team)
    const fullDelayMs = this.#options.applyDelayMs()
    const delayMs = isFlooding ? fullDelayMs : Math.min(fullDelayMs, now - (this.#stallEndedAt ?? now))
    if (delayMs <= Math.max(normalDelayMs, isFlooding ? 0 : burstTimeFraction * (deadline - now)))
      return undefined
    if (isFlooding || delayMs >= lastingFlood.minDelayMs)
      this.#floodEndsAtByTeam.set(team, now + lastingFlood.endsAfterMs)
    return floodError
  }

  /** Counts a proposed call as open. */
  track(team: string, proposal: Promise<CommandResults>): void {
    this.#count(team, 1)
    void proposal.then(
      (results) => this.#end(team, { isAbandoned: results.some(isOutcomeUnknown) }),
      () => this.#end(team, { isAbandoned: true }),
    )
  }

  #end(team: string, { isAbandoned }: { readonly isAbandoned: boolean }): void {
    if (isAbandoned) this.#abandonedCalls.add({ team, endedAt: this.#options.clock.monotonic() })
    else this.#count(team, -1)
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    const delayMs = this.#options.applyDelayMs()
    const appliedIndex = this.#options.lastApplied()
    if (delayMs <= normalDelayMs) this.#stallEndedAt = undefined
    else if (appliedIndex > this.#appliedIndexAtLastTick)
      this.#stallEndedAt ??= delayMs >= minStallMs ? now : Number.NEGATIVE_INFINITY
    this.#appliedIndexAtLastTick = appliedIndex
    for (const [team, endsAt] of this.#floodEndsAtByTeam)
      if (endsAt <= now) this.#floodEndsAtByTeam.delete(team)
    for (const call of this.#abandonedCalls) {
      if (now - call.endedAt < delayMs) break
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
