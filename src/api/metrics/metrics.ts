// Produces the metrics for Prometheus: the node's stats at the time of the scrape, the counters of HTTP and
// Redis, and the metrics of the process.

import { AggregatorRegistry, collectDefaultMetrics, Registry } from 'prom-client'
import type { TrivetError } from '../../protocol/errors.ts'
import { isFailure } from '../../protocol/request-counts.ts'
import type { Service } from '../../service/service.ts'
import type { AccessCount } from '../../service/usage.ts'
import { AccessSeries } from './access-series.ts'
import { DurationHistograms, histogram } from './durations.ts'
import { counter, gauge, logAppendMetrics, nodeMetrics, type ServerStats, seriesBy } from './node-metrics.ts'

/** The counters of one of a node's servers. A node has one server for each thread that serves clients. */
export type ServerCounters = {
  /** The server's metrics, in the JSON form that prom-client's registries can aggregate. */
  readonly metricList: object[]
  readonly connectionCount: number
  /** The accesses since the counters were last fetched. The caller must add them to an `AccessSeries`. */
  readonly newAccesses: readonly AccessCount[]
}

/** The counters of all servers of a node, and the metrics of its process in the text format of Prometheus. */
export type ProcessMetrics = {
  readonly countersOfServers: readonly Omit<ServerCounters, 'newAccesses'>[]
  readonly accessTotals: readonly AccessCount[]
  readonly processMetricsText: string
}

type ResponseLabels = { readonly method: string; readonly route: string; readonly status: number }

/** The metrics of one server. A scrape adds up the counters of all servers of the node. */
export class Metrics {
  readonly contentType = Registry.PROMETHEUS_CONTENT_TYPE
  readonly #service: Service
  readonly #serverStats: () => ServerStats
  readonly #gatherMetrics: () => Promise<ProcessMetrics>
  readonly #responseDurations = new DurationHistograms<ResponseLabels>(
    ({ method, route, status }) => `${method}${status}${route}`,
  )
  readonly #commandDurations = new DurationHistograms<{ readonly command: string }>(({ command }) => command)
  /** The number of errors by their code. */
  readonly #errorCounts = { http: new Map<string, number>(), redis: new Map<string, number>() }
  readonly #failureCounts = new Map<string, number>()
  readonly #accessSeries = new AccessSeries()
  #timedCount = 0
  readonly #slowCountsByPhase = new Map<string, number>()
  /** The time at which this server last sent a complete backup, in seconds since 1970. */
  #lastBackupEpochSeconds = 0
  #processRegistry: Registry | undefined
  #pendingRender: Promise<string> | undefined
  /** Counts the commands and error replies of the Redis server on this thread. */
  readonly redisRecorder = {
    took: (command: string, durationMs: number): void =>
      this.#commandDurations.add({ command }, durationMs / 1000),
    failed: (error: TrivetError | string): void => this.#countError('redis', error),
    timed: (slowPhase: string | undefined): void => this.countTimed(slowPhase),
  }

  /**
   * `gatherMetrics` collects the counters of all threads. Only a server on a client thread gets this
   * function. A server on the node's main thread is the only server, and reads its own counters.
   */
  constructor(
    service: Service,
    serverStats: () => ServerStats,
    gatherMetrics?: () => Promise<ProcessMetrics>,
  ) {
    this.#service = service
    this.#serverStats = serverStats
    this.#gatherMetrics = gatherMetrics ?? (() => this.#gatherOnThisThread())
  }

  /**
   * Returns all metrics in the text format of Prometheus. Concurrent scrapes share one result, because
   * rendering is expensive: with 10,000 stores it blocks the thread for 0.3 s.
   */
  renderText(): Promise<string> {
    this.#pendingRender ??= this.#render().finally(() => {
      this.#pendingRender = undefined
    })
    return this.#pendingRender
  }

  async #render(): Promise<string> {
    const nodeStats = await this.#service.status.stats()
    const { countersOfServers, accessTotals, processMetricsText } = await this.#gatherMetrics()
    const connectionCount = countersOfServers.reduce((sum, counters) => sum + counters.connectionCount, 0)
    const nodeMetricList = nodeMetrics(nodeStats, { ...this.#serverStats(), connectionCount })
    const accessMetric = counter(
      'trivet_store_accesses_total',
      'Authorized accesses by token and store, over all protocols',
      accessTotals.map(({ count, ...labels }) => ({ value: count, labels })),
    )
    const metricListsToSum = [
      [accessMetric],
      ...countersOfServers.map(({ metricList }) => metricList),
      logAppendMetrics(nodeStats.metrics),
    ]
    const textOf = (lists: object[][]) => AggregatorRegistry.aggregate(lists).metrics()
    return [await textOf([nodeMetricList]), processMetricsText, await textOf(metricListsToSum)].join('\n')
  }

  async #gatherOnThisThread(): Promise<ProcessMetrics> {
    if (this.#processRegistry === undefined) {
      // The metrics of the process are collected only from the first scrape on. Their collector wakes the
      // process a hundred times a second, which would be a quarter of the work of an idle node that nobody
      // scrapes.
      this.#processRegistry = new Registry()
      collectDefaultMetrics({ register: this.#processRegistry })
    }
    const counters = await this.counters()
    return {
      countersOfServers: [counters],
      accessTotals: this.#accessSeries.add(counters.newAccesses),
      processMetricsText: await this.#processRegistry.metrics(),
    }
  }

  /** Returns the counters of this server alone. */
  async counters(): Promise<ServerCounters> {
    const { http: httpErrorCounts, redis: redisErrorCounts } = this.#errorCounts
    const lastBackupGauge = gauge(
      'trivet_last_backup_timestamp_seconds',
      'When this node last sent a complete backup; 0 if it has sent none since its start',
      this.#lastBackupEpochSeconds,
    )
    const metricList = [
      histogram(
        'trivet_http_request_duration_seconds',
        'Time from the request headers to the end of the response, without event streams',
        this.#responseDurations.series,
      ),
      histogram(
        'trivet_redis_command_duration_seconds',
        'Time from the start of a Redis command to its reply',
        this.#commandDurations.series,
      ),
      counter(
        'trivet_redis_errors_total',
        'Error replies of the Redis protocol by code',
        seriesBy('code', redisErrorCounts),
      ),
      { ...lastBackupGauge, aggregator: 'max' },
      counter(
        'trivet_http_errors_total',
        'Errors by code, including each operation of a batch and requests that matched no route',
        seriesBy('code', httpErrorCounts),
      ),
      counter(
        'trivet_failed_operations_total',
        'Errors that an operator must act on, by code, over all protocols',
        seriesBy('code', this.#failureCounts),
      ),
      counter('trivet_timed_requests_total', 'Small requests for keys, over all protocols', this.#timedCount),
      counter(
        'trivet_slow_requests_total',
        'Timed requests that took over 250 ms, by their longest phase',
        seriesBy('phase', this.#slowCountsByPhase),
      ),
    ]
    const newAccesses = this.#service.auth.accessCounter.takeCounts()
    return { metricList, newAccesses, connectionCount: this.#serverStats().connectionCount }
  }

  /** Counts a complete response that took this many milliseconds. */
  recordDuration(labels: ResponseLabels, durationMs: number): void {
    this.#responseDurations.add(labels, durationMs / 1000)
  }

  recordBackupSent(): void {
    this.#lastBackupEpochSeconds = Date.now() / 1000
  }

  /** Counts a request that should be quick. If it was slow, `slowPhase` is where it waited. */
  countTimed(slowPhase: string | undefined): void {
    const report = this.#service.auth.tokenLoad.requestsToReport()
    this.#timedCount += 1
    report.timed += 1
    if (slowPhase === undefined) return
    increment(this.#slowCountsByPhase, slowPhase)
    report.count('slow', slowPhase)
  }

  /** Counts the error of one operation over HTTP. */
  countError(error: TrivetError): void {
    this.#countError('http', error)
  }

  /** A string is the code of an error that only Redis has. */
  #countError(protocol: 'http' | 'redis', error: TrivetError | string): void {
    const report = this.#service.auth.tokenLoad.requestsToReport()
    const code = typeof error === 'string' ? error : error.code
    increment(this.#errorCounts[protocol], code)
    report.count('errors', code)
    if (typeof error === 'string' || !isFailure(error)) return
    increment(this.#failureCounts, code)
    report.count('failures', code)
  }
}

function increment(counts: Map<string, number>, code: string): void {
  counts.set(code, (counts.get(code) ?? 0) + 1)
}
