// Read-modify-write of one key with the SDK's `update`: alone, and with 50 callers that share a client or
// each have their own.

import { adminTokenVariable } from '../../src/cli/dev/plan.ts'
import { connect, type Store, TrivetError } from '../../src/sdk/index.ts'
import type { Bench, Group } from '../bench.ts'
import { percentile } from '../statistics.ts'
import { Cluster } from '../systems/cluster.ts'

const group = 'update'
const key = 'counter'
const callers = 50

/** Each caller updates the key until the deadline. Throws if the key has not counted every update. */
async function measure(stores: readonly Store[], judge: Store, seconds: number) {
  await judge.set(key, '0')
  const latencies: number[] = []
  let attempts = 0
  let failed = 0
  const start = performance.now()
  const call = async (store: Store) => {
    for (let at = start; at < start + seconds * 1000; at = performance.now()) {
      try {
        await store.update(key, (entry) => {
          attempts += 1
          return String(Number(entry?.text()) + 1)
        })
        latencies.push(performance.now() - at)
      } catch (error) {
        if (!(error instanceof TrivetError) || error.code !== 'deadline-exceeded') throw error
        failed += 1
      }
    }
  }
  await Promise.all(stores.map(call))
  const perSecond = (latencies.length * 1000) / (performance.now() - start)
  const counted = Number(await judge.getText(key))
  if (counted !== latencies.length)
    throw new Error(`The key counts ${counted} of ${latencies.length} updates.`)
  latencies.sort((a, b) => a - b)
  const p50 = percentile(latencies, 0.5)
  const p99 = percentile(latencies, 0.99)
  return { perSecond, p50, p99, attempts: attempts / latencies.length, failed }
}

async function run({ systems: [trivet], rounds, seconds, record }: Bench): Promise<void> {
  if (trivet === undefined) return
  await using cluster = await Cluster.start(trivet)
  await using stack = new AsyncDisposableStack()
  const token = cluster.layout.nodes[0]?.start.environment?.[adminTokenVariable]
  const open = () => stack.use(connect({ endpoints: cluster.urls, token, timeout: '30s' })).store('default')
  const shared = open()
  const scenarios = Object.entries({
    '1 caller': [shared],
    [`${callers} callers, one client`]: Array.from({ length: callers }, () => shared),
    [`${callers} callers, a client each`]: Array.from({ length: callers }, open),
  })
  for (const [, stores] of scenarios) await measure(stores, shared, 1)
  for (let round = 0; round < rounds; round++) {
    // Half the usual time, because the callers that wait at the end finish too.
    for (const [scenario, stores] of scenarios)
      record({ group, scenario, system: trivet.name, figures: await measure(stores, shared, seconds / 2) })
  }
}

export const update: Group = {
  name: group,
  title: "The SDK's update of one key. All callers share one process",
  run,
}
