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
 * `normalDelayMs`, until that delay has refused none of its calls for `endsAfterMs`.
 */
const lastingFlood = { minDelayMs: 2000, endsAfterMs: 5000 } as const

/**
 * For this long after such a refusal, the team's open calls may only double with each round trip, as in TCP's slow
 * start. Otherwise thousands would enter the log when apply catches up, before the first of them could delay it.
 * A longer time would refuse the team's next burst, whose retries would then look like the flood.
 */
const slowStartMs = 1000

/** A lasting flood, since the delay last refused one of its calls. */
type Flood = { readonly refusedAt: number; maxOpenCalls: number }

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
  readonly #floodsByTeam = new Map<string, Flood>()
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
    const openCalls = this.#openCallsByTeam.get(team) ?? 0
    if (openCalls < guaranteedCalls) return undefined
    const now = this.#options.clock.monotonic()
    const flood = this.#floodsByTeam.get(team)
    const isFlooding = flood !== undefined
    const isStartingSlowly = isFlooding && now - flood.refusedAt < slowStartMs
    const fullDelayMs = this.#options.applyDelayMs()
    const delayMs = isFlooding ? fullDelayMs : Math.min(fullDelayMs, now - (this.#stallEndedAt ?? now))
    if (delayMs <= Math.max(normalDelayMs, isFlooding ? 0 : burstTimeFraction * (deadline - now)))
      return isStartingSlowly && openCalls >= flood.maxOpenCalls ? floodError : undefined
    if (isFlooding || delayMs >= lastingFlood.minDelayMs)
      this.#floodsByTeam.set(team, { refusedAt: now, maxOpenCalls: guaranteedCalls })
    return floodError
  }

  /** Counts a proposed call as open. */
  track(team: string, proposal: Promise<CommandResults>): void {
    this.#count(team, 1)
    const flood = this.#floodsByTeam.get(team)
    void proposal.then(
      (results) => (results.some(isOutcomeUnknown) ? this.#abandon(team) : this.#end(team, flood)),
      () => this.#abandon(team),
    )
  }

  /** `flood` is from the time of the proposal, so that the end of a backlog makes no room for the next one. */
  #end(team: string, flood: Flood | undefined): void {
    this.#count(team, -1)
    if (flood !== undefined) flood.maxOpenCalls += 1
  }

  #abandon(team: string): void {
    this.#abandonedCalls.add({ team, endedAt: this.#options.clock.monotonic() })
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    const delayMs = this.#options.applyDelayMs()
    const appliedIndex = this.#options.lastApplied()
    if (delayMs <= normalDelayMs) this.#stallEndedAt = undefined
    else if (appliedIndex > this.#appliedIndexAtLastTick)
      this.#stallEndedAt ??= delayMs >= minStallMs ? now : Number.NEGATIVE_INFINITY
    this.#appliedIndexAtLastTick = appliedIndex
    for (const [team, { refusedAt }] of this.#floodsByTeam)
      if (now - refusedAt >= lastingFlood.endsAfterMs) this.#floodsByTeam.delete(team)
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
