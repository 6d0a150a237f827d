// Gathers the metrics of the whole process on the node's thread, so that a scrape shows the same metrics
// whichever client thread serves it.

import { AggregatorRegistry, Counter, collectDefaultMetrics, Registry } from 'prom-client'
import { AccessSeries } from '../api/metrics/access-series.ts'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import { Mutex } from '../runtime/mutex.ts'

export type ThreadWithCounters = {
  /** Returns the thread's counters, or undefined if the thread has ended. */
  fetchCounters(): Promise<ServerCounters | undefined>
  /** How long the thread's event loop has been busy, in milliseconds. */
  readonly busyMs: number
}

export class ThreadMetrics {
  readonly #registry = new Registry()
  readonly #busyTimeCounter = new Counter({
    name: 'trivet_client_thread_busy_seconds_total',
    help: 'Time in which the event loop of a client thread was working',
    labelNames: ['thread'],
    registers: [this.#registry],
  })
  readonly #restartCounter = new Counter({
    name: 'trivet_client_thread_restarts_total',
    help: 'Client threads that ended and were replaced',
    registers: [this.#registry],
  })
  /** The counters of each thread at the last scrape. */
  readonly #lastCounters = new Map<ThreadWithCounters, ServerCounters>()
  /**
   * The sum of the last known counters of all threads that have died. It is added to every scrape, because
   * the totals would otherwise drop when a thread is replaced, and a Prometheus counter must never decrease.
   */
  #registryOfReplacedThreads = new Registry()
  readonly #accessSeries = new AccessSeries()
  readonly #mutex = new Mutex()

  constructor() {
    collectDefaultMetrics({ register: this.#registry })
  }

  /**
   * Collects the metrics of all threads. Scrapes run one at a time, because two concurrent scrapes could both
   * add the counters of a dead thread to the saved sum.
   */
  gather(threads: readonly ThreadWithCounters[], restarts: number): Promise<ProcessMetrics> {
    return this.#mutex.run(() => this.#gather(threads, restarts))
  }

  async #gather(threads: readonly ThreadWithCounters[], restarts: number): Promise<ProcessMetrics> {
    const newAccesses = await Promise.all(
      threads.map(async (thread) => {
        const threadCounters = await thread.fetchCounters()
        if (threadCounters !== undefined) this.#lastCounters.set(thread, threadCounters)
        return threadCounters?.newAccesses ?? []
      }),
    )
    for (const [thread, { metricList: responses }] of this.#lastCounters) {
      if (threads.includes(thread)) continue
      this.#registryOfReplacedThreads = AggregatorRegistry.aggregate([
        await this.#registryOfReplacedThreads.getMetricsAsJSON(),
        responses,
      ])
      this.#lastCounters.delete(thread)
    }
    this.#restartCounter.reset()
    this.#restartCounter.inc(restarts)
    this.#busyTimeCounter.reset()
    for (const [at, { busyMs }] of threads.entries())
      this.#busyTimeCounter.inc({ thread: at + 1 }, busyMs / 1000)
    const countersOfReplacedThreads = {
      metricList: await this.#registryOfReplacedThreads.getMetricsAsJSON(),
      connectionCount: 0,
    }
    return {
      countersOfServers: [...this.#lastCounters.values(), countersOfReplacedThreads],
      accessTotals: this.#accessSeries.add(newAccesses.flat()),
      processMetricsText: await this.#registry.metrics(),
    }
  }
}
