// Collects histograms of durations, in the JSON form that prom-client's registries can aggregate.
//
// prom-client's own histogram is not used, for two reasons. It cannot import bucket counts that were
// collected elsewhere, such as those of the log. It also validates its labels again for each duration, which
// takes 4 % of a GET's time.

import { type DurationCounts, DurationHistogram } from '../../runtime/duration-histogram.ts'

/** The upper bounds of the histogram's buckets, in seconds. */
const bucketBoundsSeconds = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 60]

export class DurationHistograms<Labels extends object> {
  readonly #series = new Map<string, { readonly labels: Labels; readonly durations: DurationHistogram }>()
  readonly #keyOf: (labels: Labels) => string

  /** `keyOf` must return different strings for different labels. */
  constructor(keyOf: (labels: Labels) => string) {
    this.#keyOf = keyOf
  }

  add(labels: Labels, seconds: number): void {
    const key = this.#keyOf(labels)
    let series = this.#series.get(key)
    if (series === undefined) {
      series = { labels, durations: new DurationHistogram(bucketBoundsSeconds) }
      this.#series.set(key, series)
    }
    series.durations.add(seconds)
  }

  get series(): readonly HistogramSeries[] {
    return [...this.#series.values()].map(({ labels, durations }) => ({ labels, ...durations.counts }))
  }
}

/** The histogram for one set of labels. Its durations are in seconds. */
type HistogramSeries = DurationCounts & { readonly labels: object }

/** A metric in the JSON form that prom-client's registries can aggregate. */
export type Metric = {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly values: readonly {
    readonly value: number
    readonly labels: object
    readonly metricName?: string
  }[]
  /** How prom-client combines the values of several threads. */
  readonly aggregator: 'sum' | 'max'
}

export function histogram(name: string, help: string, series: readonly HistogramSeries[]): Metric {
  const values = series.flatMap(({ labels, bounds, counts, count, sum }) => [
    ...[...counts, count].map((value, bucketIndex) => ({
      labels: { le: bounds[bucketIndex] ?? '+Inf', ...labels },
      value,
      metricName: `${name}_bucket`,
    })),
    { labels, value: sum, metricName: `${name}_sum` },
    { labels, value: count, metricName: `${name}_count` },
  ])
  return { name, help, type: 'histogram', values, aggregator: 'sum' }
}
