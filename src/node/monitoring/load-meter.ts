// Measures the client load of a node: the rate and latency of reads and writes in the last two seconds.

import type { UsageCounts } from '../../protocol/usage.ts'
import type { Clock } from '../../runtime/clock.ts'

type RateAndLatency = {
  readonly perSecond: number
  /**
   * The median and the 99th percentile of the latency, in milliseconds; undefined if there were no requests.
   */
  readonly p50?: number
  readonly p99?: number
}

export type Loads = { readonly reads: RateAndLatency; readonly writes: RateAndLatency }

/**
 * The latency histogram has logarithmic buckets from 0.05 ms to minutes. The bounds of neighbouring buckets
 * differ by about a fifth.
 */
const firstBucketMs = 0.05
const bucketsPerDoubling = 4
const bucketCount = 96

/** The counts of one interval, between two calls of `startNextInterval`. */
class LoadCounts {
  readonly startedAt: number
  endedAt = 0
  reads = 0
  writes = 0
  readonly readTimes = new Uint32Array(bucketCount)
  readonly writeTimes = new Uint32Array(bucketCount)

  constructor(startedAt: number) {
    this.startedAt = startedAt
  }
}

/** The load is computed from this many intervals, each of half a second. */
const intervalCount = 4

export class LoadMeter {
  readonly #clock: Clock
  #pastIntervals: LoadCounts[] = []
  #currentInterval: LoadCounts | undefined
  #loads: Loads = { reads: { perSecond: 0 }, writes: { perSecond: 0 } }
  /** The number of keys that clients have read since the start. */
  keysRead = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The rates and latencies of reads and writes, as of the last call of `startNextInterval`. */
  get loads(): Loads {
    return this.#loads
  }

  /** Counts keys that were read from the state, which tells background work that clients are active. */
  countKeysRead(keys: number): void {
    this.keysRead += keys
  }

  /** Counts operations as the service reports them, because one command or read of the state may hold many. */
  countOperations({ reads, writes }: UsageCounts): void {
    if (this.#currentInterval === undefined) return
    this.#currentInterval.reads += reads
    this.#currentInterval.writes += writes
  }

  /**
   * Records the latency of a group of reads that shared one confirmation by the leader. `milliseconds` is how
   * long the first read of the group waited.
   */
  recordReadLatency(reads: number, milliseconds: number): void {
    addToHistogram(this.#currentInterval?.readTimes, milliseconds, reads)
  }

  /** Records the time from a write's arrival to its outcome. */
  recordWrite(milliseconds: number): void {
    addToHistogram(this.#currentInterval?.writeTimes, milliseconds, 1)
  }

  /** Starts a new interval and updates `loads`. Call this twice a second. */
  startNextInterval(): void {
    const now = this.#clock.monotonic()
    const currentInterval = this.#currentInterval
    this.#currentInterval = new LoadCounts(now)
    if (currentInterval === undefined) return
    currentInterval.endedAt = now
    this.#pastIntervals = [...this.#pastIntervals.slice(1 - intervalCount), currentInterval]
    const seconds =
      this.#pastIntervals.reduce((sum, { startedAt, endedAt }) => sum + endedAt - startedAt, 0) / 1000
    const loadOf = (kind: 'reads' | 'writes', histogram: 'readTimes' | 'writeTimes'): RateAndLatency => {
      const totalCount = this.#pastIntervals.reduce((sum, interval) => sum + interval[kind], 0)
      const perSecond = seconds === 0 ? 0 : Math.round((totalCount / seconds) * 10) / 10
      return { perSecond, ...quantiles(this.#pastIntervals.map((interval) => interval[histogram])) }
    }
    this.#loads = { reads: loadOf('reads', 'readTimes'), writes: loadOf('writes', 'writeTimes') }
  }
}

function addToHistogram(histogram: Uint32Array | undefined, milliseconds: number, occurrences: number): void {
  if (histogram === undefined) return
  const bucketIndex =
    milliseconds <= firstBucketMs
      ? 0
      : Math.ceil(Math.log2(milliseconds / firstBucketMs) * bucketsPerDoubling)
  const bucket = Math.min(bucketCount - 1, bucketIndex)
  histogram[bucket] = (histogram[bucket] ?? 0) + occurrences
}

function quantiles(histograms: readonly Uint32Array[]): Pick<RateAndLatency, 'p50' | 'p99'> {
  const histogram = Array.from({ length: bucketCount }, (_, bucketIndex) =>
    histograms.reduce((sum, part) => sum + (part[bucketIndex] ?? 0), 0),
  )
  const totalCount = histogram.reduce((sum, countInBucket) => sum + countInBucket, 0)
  if (totalCount === 0) return {}
  const quantile = (fraction: number): number => {
    let remainingCount = totalCount * fraction
    const bucketIndex = histogram.findIndex((countInBucket) => {
      remainingCount -= countInBucket
      return remainingCount <= 0
    })
    return Math.round(firstBucketMs * 2 ** (bucketIndex / bucketsPerDoubling) * 100) / 100
  }
  return { p50: quantile(0.5), p99: quantile(0.99) }
}
