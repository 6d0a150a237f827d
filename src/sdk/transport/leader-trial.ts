// Measures whether the leader serves reads faster than the client's usual endpoint. Either may be faster: a
// follower must ask the leader before it responds, but the leader may be busy or far away. So the client runs
// a trial from time to time, in which it sends reads to both and compares their latencies.

/** The number of reads that the leader and the usual endpoint each serve in a trial. */
const trialReadsPerEndpoint = 9

/**
 * Reads move to the leader only if it is at least 10% faster, because staying with the usual endpoint spreads
 * clients over the nodes.
 */
const maxLeaderToUsualLatencyRatio = 0.9

/**
 * The time between two trials, in milliseconds. It doubles, up to `maxTrialIntervalMs`, while the result
 * stays the same.
 */
const minTrialIntervalMs = 1000
const maxTrialIntervalMs = 10_000

export class LeaderLatencyTrial {
  #latencies: { readonly leader: number[]; readonly usual: number[] } | undefined
  #isLeaderFaster = false
  #trialIntervalMs = minTrialIntervalMs
  /** When the next trial begins; undefined before the first read. */
  #nextTrialAt: number | undefined

  get isRunning(): boolean {
    return this.#latencies !== undefined
  }

  /** Whether to send the next read to the leader. `now` is a value of `performance.now()`. */
  shouldReadFromLeader(now: number): boolean {
    this.#nextTrialAt ??= now + this.#trialIntervalMs
    if (this.#latencies === undefined) {
      if (now < this.#nextTrialAt) return this.#isLeaderFaster
      this.#latencies = { leader: [], usual: [] }
    }
    return this.#latencies.leader.length < this.#latencies.usual.length
  }

  /** Records how long a read took, in milliseconds. */
  recordLatency(
    latencyMs: number,
    { isLeader, now }: { readonly isLeader: boolean; readonly now: number },
  ): void {
    const latencies = this.#latencies
    if (latencies === undefined) return
    const latencySamples = isLeader ? latencies.leader : latencies.usual
    if (latencySamples.length < trialReadsPerEndpoint) latencySamples.push(latencyMs)
    if (
      latencies.leader.length === trialReadsPerEndpoint &&
      latencies.usual.length === trialReadsPerEndpoint
    ) {
      this.#endTrial(now, median(latencies.leader) < maxLeaderToUsualLatencyRatio * median(latencies.usual))
    }
  }

  /** Records that the leader has not responded. */
  recordLeaderFailure(now: number): void {
    this.#endTrial(now, false)
  }

  /** Forgets the measurements, because the leader has changed. */
  reset(): void {
    this.#latencies = undefined
    this.#isLeaderFaster = false
    this.#trialIntervalMs = minTrialIntervalMs
    this.#nextTrialAt = undefined
  }

  #endTrial(now: number, isFaster: boolean): void {
    this.#trialIntervalMs =
      isFaster === this.#isLeaderFaster
        ? Math.min(2 * this.#trialIntervalMs, maxTrialIntervalMs)
        : minTrialIntervalMs
    this.#isLeaderFaster = isFaster
    this.#latencies = undefined
    this.#nextTrialAt = now + this.#trialIntervalMs
  }
}

function median(latencies: readonly number[]): number {
  return latencies.toSorted((a, b) => a - b)[latencies.length >> 1] ?? 0
}
