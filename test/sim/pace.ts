// Checks that no TTL can end more than a tenth early: between any two entries, log time passes no faster than that (rule 23).

/** In milliseconds. A follower counts on from the leader's last status, so the next leader may be ahead by a tenth of its age. */
const slackMs = 200

export class Pace {
  readonly #now: () => number
  /** The processes that have reported a time, and so have counted it. */
  readonly #counting = new WeakSet<object>()
  /** The stamp from which a TTL would now end soonest, and when it was made. */
  #from: { readonly stamp: number; readonly at: number } | undefined

  constructor(now: () => number) {
    this.#now = now
  }

  counts(process: object): void {
    this.#counting.add(process)
  }

  /** If a leader has not counted, its time may jump to that of the clocks. */
  leads(process: object): void {
    if (!this.#counting.has(process)) this.#from = undefined
  }

  /** A leader has stamped an entry just now. Returns what is wrong with the stamp; undefined when nothing is. */
  stamped(process: object, stamp: number): string | undefined {
    const at = this.#now()
    if (!this.#counting.has(process)) return undefined
    const from = this.#from ?? { stamp, at }
    const [ttl, lasted] = [stamp - from.stamp, at - from.at]
    this.#from = ttl * 0.9 <= lasted ? { stamp, at } : from
    return ttl * 0.9 > lasted + slackMs ? `a TTL of ${ttl} ms lasted ${Math.round(lasted)} ms` : undefined
  }
}
