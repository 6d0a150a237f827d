// A client with a right clock names a past time. Elections must not move the cluster's time away from that clock
// (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { minute } from './clock-steps.ts'
import { makeLeader, soon, startScheduleCluster, write } from './steps.ts'

async function valueAtTime(cluster: SimulatedCluster, epochMs: number): Promise<string | undefined> {
  const node = cluster.node('n1')
  await node.barrier(soon())
  const at = { time: asWallTime(epochMs) }
  const keys = [Buffer.from('key')]
  const { items } = await node.state.readHistory({ type: 'get', store: 'default', at, keys, maxBytes: 1024 })
  const value = items[0]?.value
  return value && Buffer.from(value).toString()
}

it(
  'a read at a time has no later write, however much time the elections have lost (rule 23)',
  inVirtualTime(async () => {
    const stores = [{ name: 'default', history: 10 * minute }]
    await using cluster = await startScheduleCluster({
      bootstrapRecord: { heartbeatMs: 200, electionMs: 1000, stores },
    })
    cluster.network.change({ delay: { min: 9, max: 11 } })
    for (let round = 0; round < 5; round++)
      for (const id of ['n1', 'n3', 'n2']) {
        await makeLeader(cluster, id)
        await write(cluster, 'n1', 'key', 'earlier')
      }
    await delay(minute + 2000)
    const before = Date.now()
    await delay(5)
    await write(cluster, 'n1', 'key', 'later')
    await delay(1000)
    expect(await valueAtTime(cluster, before)).toBe('earlier')
    expect(await valueAtTime(cluster, Date.now())).toBe('later')
  }),
)
