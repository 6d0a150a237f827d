// The history of a run as numbers over time, in buckets.

import type { HistoryEvent } from '../../linearizability/history.ts'

/**
 * The calls of one period. A call counts in the period in which it ended. Latencies are those of answered calls, in milliseconds.
 */
type Bucket = {
  /** When it begins, milliseconds since the run began. */
  readonly time: number
  readonly answered: number
  readonly refused: number
  readonly unknown: number
  /** Undefined when nothing was answered. */
  readonly p50: number | undefined
  readonly p99: number | undefined
}

export type Series = { readonly bucketMs: number; readonly buckets: readonly Bucket[] }

/** As many buckets as a chart can show. None is shorter than half a second. */
const maxBuckets = 400
const shortestMs = 500

export function seriesOf(events: readonly HistoryEvent[], durationMs: number): Series {
  const bucketMs = Math.max(shortestMs, Math.ceil(durationMs / maxBuckets / 500) * 500)
  // The rest at the end is too short for a rate.
  const count = Math.max(1, Math.floor(durationMs / bucketMs))
  const open = new Map<number, number>()
  const raw = Array.from({ length: count }, () => ({ refused: 0, unknown: 0, latencies: [] as number[] }))
  for (const event of events) {
    if (event.type === 'invoke') {
      open.set(event.call, event.time)
      continue
    }
    const bucket = raw[Math.floor(event.time / bucketMs)]
    // Calls of the final check do not belong to the load.
    if (bucket === undefined) continue
    if (event.type === 'ok') bucket.latencies.push(event.time - (open.get(event.call) ?? event.time))
    if (event.type === 'fail') bucket.refused += 1
    if (event.type === 'info') bucket.unknown += 1
  }
  const buckets = raw.map(({ refused, unknown, latencies }, at) => {
    const sorted = latencies.toSorted((a, b) => a - b)
    return {
      time: at * bucketMs,
      answered: sorted.length,
      refused,
      unknown,
      p50: quantile(sorted, 0.5),
      p99: quantile(sorted, 0.99),
    }
  })
  return { bucketMs, buckets }
}

/** `sorted` must be in ascending order. */
export function quantile(sorted: readonly number[], part: number): number | undefined {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))]
}
