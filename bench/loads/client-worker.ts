// The load through a packaged client, a process of its own: one job from its argument, one line of JSON for each phase.
//
// So many callers, each of which waits for its answer before it asks again, and one client with what it does by default.

import { randomBytes } from 'node:crypto'
import { Etcd3 } from 'etcd3'
import { percentile } from '../statistics.ts'
import type { ClientTarget } from '../systems/engine.ts'
import { keyName } from './keys.ts'

export type Phase = {
  readonly operation: 'set' | 'get' | 'stale get'
  readonly concurrency: number
  readonly seconds: number
}

export type ClientJob = {
  readonly target: ClientTarget
  readonly phases: readonly Phase[]
  readonly keys: number
  readonly valueBytes: number
}

/** Latencies in milliseconds; processor time is that of this process. */
export type ClientFigures = {
  /** What succeeded while it counted. */
  readonly operations: number
  readonly seconds: number
  readonly p50: number
  readonly p99: number
  readonly p999: number
  readonly failed: number
  readonly cpuSeconds: number
}

type Caller = {
  set(key: string, value: Buffer): Promise<unknown>
  get(key: string): Promise<unknown>
  staleGet(key: string): Promise<unknown>
  close(): Promise<unknown>
}

async function callerOf(target: ClientTarget): Promise<Caller> {
  if (target.type !== 'trivet') {
    const etcd = new Etcd3({ hosts: [...target.endpoints] })
    return {
      set: (key, value) => etcd.put(key).value(value).exec(),
      get: (key) => etcd.get(key).buffer(),
      staleGet: (key) => etcd.get(key).serializable(true).buffer(),
      close: async () => etcd.close(),
    }
  }
  const { connect }: typeof import('../../src/sdk/index.ts') = await import(target.sdk)
  const client = connect({ endpoints: target.endpoints, token: target.token })
  const store = await client.open('default')
  return {
    set: (key, value) => store.set(key, value),
    get: (key) => store.get(key),
    staleGet: (key) => store.get(key, { maxStale: '100ms' }),
    close: () => client.close(),
  }
}

async function measure(call: () => Promise<unknown>, phase: Phase): Promise<ClientFigures> {
  const latencies: number[] = []
  let failed = 0
  const begun = performance.now()
  const until = begun + phase.seconds * 1000
  const cpu = process.cpuUsage()
  const calls = async () => {
    for (let now = performance.now(); now < until; ) {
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

const { target, phases, keys, valueBytes }: ClientJob = JSON.parse(process.argv[2] ?? '')
const caller = await callerOf(target)
const noise = randomBytes(1 << 20)
const value = () => {
  const at = Math.floor(Math.random() * (noise.length - valueBytes))
  return noise.subarray(at, at + valueBytes)
}
const key = () => keyName(Math.floor(Math.random() * keys))
const operations = {
  set: () => caller.set(key(), value()),
  get: () => caller.get(key()),
  'stale get': () => caller.staleGet(key()),
}
for (const phase of phases) console.log(JSON.stringify(await measure(operations[phase.operation], phase)))
await caller.close()
