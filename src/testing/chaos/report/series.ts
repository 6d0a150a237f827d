// Aggregates the history of a chaos run into time buckets, for the chart.

import type { HistoryEvent } from '../../linearizability/history.ts'

/**
 * The calls of one time interval. A call counts in the interval in which it ended. The latencies are those of
 * successful calls, in milliseconds.
 */
type TimeBucket = {
  /** The start of the interval, in milliseconds since the run began. */
  readonly time: number
  /**
   * The number of calls that succeeded. `refused` calls had no effect, and `unknown` calls may have had one.
   */
  readonly answered: number
  readonly refused: number
  readonly unknown: number
  /** The median latency. Undefined if no call succeeded in the interval. */
  readonly p50: number | undefined
  readonly p99: number | undefined
}

export type CallTimeSeries = { readonly bucketMs: number; readonly buckets: readonly TimeBucket[] }

/** The chart shows at most this many buckets. No bucket is shorter than half a second. */
const maxBuckets = 400
const minBucketMs = 500

export function seriesOf(events: readonly HistoryEvent[], durationMs: number): CallTimeSeries {
  const bucketMs = Math.max(minBucketMs, Math.ceil(durationMs / maxBuckets / 500) * 500)
  // Round down, which drops the partial interval at the end of the run. That interval is too short for a
  // meaningful rate.
  const bucketCount = Math.max(1, Math.floor(durationMs / bucketMs))
  const startTimeByCall = new Map<number, number>()
  const bucketSamples = Array.from({ length: bucketCount }, () => ({
    refused: 0,
    unknown: 0,
    latencies: [] as number[],
  }))
  for (const event of events) {
    if (event.type === 'invoke') {
      startTimeByCall.set(event.call, event.time)
      continue
    }
    const bucket = bucketSamples[Math.floor(event.time / bucketMs)]
    // Skip the calls that ended after the last interval, such as the reads of the final check.
    if (bucket === undefined) continue
    if (event.type === 'ok')
      bucket.latencies.push(event.time - (startTimeByCall.get(event.call) ?? event.time))
    if (event.type === 'fail') bucket.refused += 1
    if (event.type === 'info') bucket.unknown += 1
  }
  const buckets = bucketSamples.map(({ refused, unknown, latencies }, index) => {
    const sortedLatencies = latencies.toSorted((a, b) => a - b)
    return {
      time: index * bucketMs,
      answered: sortedLatencies.length,
      refused,
      unknown,
      p50: quantile(sortedLatencies, 0.5),
      p99: quantile(sortedLatencies, 0.99),
    }
  })
  return { bucketMs, buckets }
}

/**
 * Returns a quantile of the values, such as the median for the `fraction` 0.5. `sorted` must be in ascending
 * order.
 */
export function quantile(sorted: readonly number[], fraction: number): number | undefined {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * fraction))]
}
