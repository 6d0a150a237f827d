// The histogram of how long requests take. prom-client's own looks its labels up again for each request, which is 4 % of a GET.

import { DurationHistogram } from '../../runtime/duration-histogram.ts'

/** In seconds. */
export const bounds = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 60]

const name = 'trivet_http_request_duration_seconds'

type Labels = { readonly method: string; readonly route: string; readonly status: number }

type Series = { readonly labels: Labels; readonly durations: DurationHistogram }

export class ResponseDurations {
  readonly #routes = new Map<string, Series[]>()

  /** Counts a response that took this many seconds. */
  add(labels: Labels, seconds: number): void {
    this.#find(labels).durations.add(seconds)
  }

  /** As prom-client's registries exchange it. */
  get json(): object {
    const values = [...this.#routes.values()]
      .flat()
      .flatMap(({ labels, durations }) => histogramValues(name, labels, durations))
    const help = 'Time from the request headers to the end of the response, without event streams'
    return { name, help, type: 'histogram', values, aggregator: 'sum' }
  }

  #find({ method, route, status }: Labels): Series {
    let list = this.#routes.get(route)
    if (list === undefined) {
      list = []
      this.#routes.set(route, list)
    }
    for (const series of list) {
      if (series.labels.status === status && series.labels.method === method) return series
    }
    const series: Series = { labels: { method, route, status }, durations: new DurationHistogram(bounds) }
    list.push(series)
    return series
  }
}

/** One series of a histogram with `bounds`, as prom-client's registries exchange it. */
export function histogramValues(name: string, labels: object, durations: DurationHistogram) {
  const { counts, count, sum } = durations.counts
  const buckets = [...counts, count].map((value, at) => ({
    labels: { le: bounds[at] ?? '+Inf', ...labels },
    value,
    metricName: `${name}_bucket`,
  }))
  return [
    ...buckets,
    { labels, value: sum, metricName: `${name}_sum` },
    { labels, value: count, metricName: `${name}_count` },
  ]
}
