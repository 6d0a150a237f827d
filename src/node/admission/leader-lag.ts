// Tells whether the leader's apply has fallen behind its commits. A follower that applies faster than the leader
// answers its own clients early, so the duration of its calls does not show that the log is filling up.

/** `lastApplied` leaves out an apply that is still running, because its clients are still waiting. */
export type ApplyProgress = { readonly commitIndex: number; readonly lastApplied: number }

export type LeaderLagOptions = {
  /** The leader's progress, at a follower from its last status message. Undefined if there is no recent one. */
  readonly leaderProgress: () => ApplyProgress | undefined
  readonly ownAppliedIndex: () => number
}

/** Longer than the interval between two status messages. A late or lost message can still look like a lag. */
const maxApplyDelayMs = 800

export class LeaderLag {
  readonly #options: LeaderLagOptions
  /** The committed entry whose apply is being timed. */
  #probe: { readonly index: number; readonly seenAt: number; isLate: boolean } | undefined
  #wasLastProbeLate = false
  readonly #waiters = new Set<{ readonly index: number; readonly callback: () => void }>()

  constructor(options: LeaderLagOptions) {
    this.#options = options
  }

  /** The distance between the members and the time of an fsync do not count, because both precede the commit. */
  get isBehind(): boolean {
    return this.#probe !== undefined && (this.#probe.isLate || this.#wasLastProbeLate)
  }

  /** Calls back when the leader has applied what this node has applied by now, or is not behind. */
  whenCaughtUp(callback: () => void): void {
    const index = this.#options.ownAppliedIndex()
    if (this.#hasCaughtUp(index)) callback()
    else this.#waiters.add({ index, callback })
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    const progress = this.#options.leaderProgress()
    if (progress === undefined || progress.lastApplied >= progress.commitIndex) this.#probe = undefined
    else if (this.#probe === undefined || progress.lastApplied >= this.#probe.index) {
      this.#wasLastProbeLate = this.#probe?.isLate ?? false
      this.#probe = { index: progress.commitIndex, seenAt: now, isLate: false }
    } else this.#probe.isLate = now - this.#probe.seenAt > maxApplyDelayMs
    for (const waiter of this.#waiters) {
      if (!this.#hasCaughtUp(waiter.index)) break
      this.#waiters.delete(waiter)
      waiter.callback()
    }
  }

  #hasCaughtUp(index: number): boolean {
    return !this.isBehind || (this.#options.leaderProgress()?.lastApplied ?? index) >= index
  }
}
