// Runs concurrent callers in this process. Each caller waits for its answer before it calls again.

import { percentile } from '../statistics.ts'

export type Callers = { readonly concurrency: number; readonly seconds: number }

/** Latencies in milliseconds; processor time is that of this process. */
export type ClientFigures = {
  /** The number of calls that succeeded during the measured time. */
  readonly operations: number
  readonly seconds: number
  readonly p50: number
  readonly p99: number
  readonly p999: number
  readonly failed: number
  readonly cpuSeconds: number
}

/** A call that rejects or finds nothing counts as failed. */
export async function measure(call: () => Promise<unknown>, phase: Callers): Promise<ClientFigures> {
  const latencies: number[] = []
  let failed = 0
  const begun = performance.now()
  const until = begun + phase.seconds * 1000
  const cpu = process.cpuUsage()
  const calls = async () => {
    for (let now = performance.now(); now < until;) {
      const answer = await call().then(
        (found) => found !== null && found !== undefined,
        () => false,
      )
      const then = performance.now()
      if (answer) latencies.push(then - now)
      else failed++
      now = then
    }
  }
  await Promise.all(Array.from({ length: phase.concurrency }, calls))
  const { user, system } = process.cpuUsage(cpu)
  const seconds = (performance.now() - begun) / 1000
  const sorted = Float64Array.from(latencies).sort()
  return {
    operations: latencies.length,
    seconds,
    p50: percentile(sorted, 0.5),
    p99: percentile(sorted, 0.99),
    p999: percentile(sorted, 0.999),
    failed,
    cpuSeconds: (user + system) / 1e6,
  }
}
