// Checks that no TTL can end more than a tenth early, by bounding how fast log time advances between any two
// entries (rule 23).

/**
 * The tolerance in milliseconds. A leader corrects its time only when the time is read, and then for the
 * whole interval at once.
 */
const slackMs = 100

export class LogTimeCheck {
  readonly #now: () => number
  /** The processes that have reported a cluster time, and so have been counting it. */
  readonly #counting = new WeakSet<object>()
  /** The log time from which a TTL would now end soonest, and the real time at which a leader assigned it. */
  #from: { readonly logTime: number; readonly at: number; readonly term: number } | undefined

  constructor(now: () => number) {
    this.#now = now
  }

  counts(process: object): void {
    this.#counting.add(process)
  }

  /**
   * Records that a process leads. If it has not been counting the cluster time, its time may jump to that of
   * the wall clocks.
   */
  leads(process: object): void {
    if (!this.#counting.has(process)) this.#from = undefined
  }

  /**
   * Checks the log time that a leader has just assigned to an entry. Returns a description of the violation,
   * or undefined if there is none.
   */
  observeLogTime(
    process: object,
    { logTime, term }: { readonly logTime: number; readonly term: number },
  ): string | undefined {
    if (!this.#counting.has(process)) return undefined
    const latest = { logTime, term, at: this.#now() }
    const from = this.#from ?? latest
    // A later leader exists, so this entry can never be committed.
    if (term < from.term) return undefined
    const ttl = logTime - from.logTime
    const lasted = latest.at - from.at
    this.#from = ttl * 0.9 <= lasted || term !== from.term ? latest : from
    // A new leader continues from its own count, which may have missed all corrections during the run.
    const missed = term === from.term ? 0 : latest.at / 5
    return ttl * 0.9 > lasted + slackMs + missed
      ? `a TTL of ${ttl} ms lasted ${Math.round(lasted)} ms`
      : undefined
  }
}
