// Metrics for Prometheus: the figures of the node at the time of the scrape, the counters of HTTP, and the process.

import { AggregatorRegistry, Counter, collectDefaultMetrics, Gauge, Registry } from 'prom-client'
import type { NodeMetrics } from '../../node/node-api.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import type { Service } from '../../service/service.ts'
import type { Status } from '../../service/status.ts'
import { type Figure, figures, type ServerFigures } from './node-metrics.ts'
import { RedisMetrics } from './redis-metrics.ts'
import { ResponseDurations } from './response-durations.ts'

/** What one of the servers of a node has counted. */
export type ServerCounters = {
  /** As prom-client's registries exchange them. */
  readonly responses: readonly object[]
  readonly connections: number
}

/** The counters of all servers of a node, and the metrics of its process in the text format of Prometheus. */
export type ProcessMetrics = { readonly servers: readonly ServerCounters[]; readonly text: string }

/** The metrics of one server. */
export class Metrics {
  readonly #status: Status
  readonly #server: () => ServerFigures
  readonly #gather: () => Promise<ProcessMetrics>
  /** What is counted for responses. A scrape adds up the counters of all servers of the node. */
  readonly #responses = new Registry()
  readonly redis = new RedisMetrics(this.#responses)
  readonly #registry = new Registry()
  readonly #shown: readonly { readonly figure: Figure; readonly metric: Gauge | Counter }[]
  readonly #durations = new ResponseDurations()
  readonly #errors: Counter<'code'>
  readonly #lastBackup = new Gauge({
    name: 'trivet_last_backup_timestamp_seconds',
    help: 'When this node last sent a complete backup; 0 if it has sent none since its start',
    aggregator: 'max',
    registers: [this.#responses],
  })
  #process: Registry | undefined

  /** `gather` is given if the server runs on a client thread. */
  constructor(
    { status, auth }: Service,
    server: () => ServerFigures,
    gather?: () => Promise<ProcessMetrics>,
  ) {
    const registers = [this.#registry]
    this.#status = status
    this.#server = server
    this.#gather = gather ?? (() => this.#gatherHere())
    this.#shown = figures.map((figure) => {
      const { type, name, help, labels = [] } = figure
      const options = { name, help, labelNames: labels, registers }
      return { figure, metric: type === 'gauge' ? new Gauge(options) : new Counter(options) }
    })
    new Counter({
      name: 'trivet_store_accesses_total',
      help: 'Authorized accesses by token and store, over all protocols',
      labelNames: ['token', 'store'],
      registers: [this.#responses],
      collect() {
        this.reset()
        for (const { count, ...labels } of auth.usage.counts) this.inc(labels, count)
      },
    })
    this.#errors = new Counter({
      name: 'trivet_http_errors_total',
      help: 'Errors by code, including requests that matched no route',
      labelNames: ['code'],
      registers: [this.#responses],
    })
  }

  get contentType(): string {
    return this.#registry.contentType
  }

  /** All metrics as text, as of now. */
  async text(): Promise<string> {
    const node = await this.#status.figures()
    const { servers, text } = await this.#gather()
    const connections = servers.reduce((sum, each) => sum + each.connections, 0)
    const server = { ...this.#server(), connections }
    const seen = { ...node, server }
    for (const { figure, metric } of this.#shown) {
      metric.reset()
      const readings = figure.read(seen)
      // A reset gives a gauge without labels the value 0, and an alert would take that for a reading.
      if (figure.type === 'gauge' && readings.length === 0) metric.remove({})
      for (const [value, labels = {}] of readings) metric.inc(labels, value)
    }
    const responses = AggregatorRegistry.aggregate(servers.map((each) => [...each.responses]))
    const texts = [await this.#registry.metrics(), text, await responses.metrics()]
    return texts.join('\n') + appendText(seen.metrics.log?.appends)
  }

  async #gatherHere(): Promise<ProcessMetrics> {
    if (this.#process === undefined) {
      // Only from the first scrape on: they wake the process a hundred times a second, which is a quarter of the work of an idle node.
      this.#process = new Registry()
      collectDefaultMetrics({ register: this.#process })
    }
    return { servers: [await this.counted()], text: await this.#process.metrics() }
  }

  /** What this server has counted. */
  async counted(): Promise<ServerCounters> {
    const responses = [this.#durations.json, this.redis.json, ...(await this.#responses.getMetricsAsJSON())]
    return { responses, connections: this.#server().connections }
  }

  /** Counts a complete response that took this many milliseconds. */
  took(
    labels: { readonly method: string; readonly route: string; readonly status: number },
    milliseconds: number,
  ): void {
    this.#durations.add(labels, milliseconds / 1000)
  }

  backupSent(): void {
    this.#lastBackup.setToCurrentTime()
  }

  failed(code: ErrorCode): void {
    this.#errors.inc({ code })
  }
}

/**
 * The node's histogram in the text format of Prometheus. Written by hand, because prom-client's histograms cannot take
 * finished buckets.
 */
function appendText(appends: NonNullable<NodeMetrics['log']>['appends'] | undefined): string {
  if (appends === undefined) return ''
  const name = 'trivet_wal_append_duration_seconds'
  const { bounds, counts, count, sum } = appends
  const lines = [
    `# HELP ${name} Appends to the log, written and synced`,
    `# TYPE ${name} histogram`,
    ...bounds.map((bound, at) => `${name}_bucket{le="${bound / 1000}"} ${counts[at] ?? 0}`),
    `${name}_bucket{le="+Inf"} ${count}`,
    `${name}_sum ${sum / 1000}`,
    `${name}_count ${count}`,
  ]
  return `\n${lines.join('\n')}\n`
}
