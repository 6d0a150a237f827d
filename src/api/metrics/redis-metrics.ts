// The latency and the errors of Redis commands on one server.

import { Counter, type Registry } from 'prom-client'
import { DurationHistogram } from '../../runtime/duration-histogram.ts'
import { bounds, histogramValues } from './response-durations.ts'

const name = 'trivet_redis_command_duration_seconds'

export class RedisMetrics {
  readonly #durations = new Map<string, DurationHistogram>()
  readonly #errors: Counter<'code'>

  constructor(registry: Registry) {
    this.#errors = new Counter({
      name: 'trivet_redis_errors_total',
      help: 'Error replies of the Redis protocol by code',
      labelNames: ['code'],
      registers: [registry],
    })
  }

  took(command: string, milliseconds: number): void {
    let durations = this.#durations.get(command)
    if (durations === undefined) {
      durations = new DurationHistogram(bounds)
      this.#durations.set(command, durations)
    }
    durations.add(milliseconds / 1000)
  }

  failed(code: string): void {
    this.#errors.inc({ code })
  }

  /** The histogram, as prom-client's registries exchange it. */
  get json(): object {
    const values = [...this.#durations].flatMap(([command, durations]) =>
      histogramValues(name, { command }, durations),
    )
    const help = 'Time from the start of a Redis command to its reply'
    return { name, help, type: 'histogram', values, aggregator: 'sum' }
  }
}
