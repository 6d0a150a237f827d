// Reads of the history at the present time of a client's clock.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'
import { PastState } from '../../src/service/past-state.ts'
import { asWallTime } from '../../src/store/model/times.ts'
import { setClocks } from '../node/schedules/clock-steps.ts'
import { soon } from '../node/schedules/steps.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { inVirtualTime } from '../support/virtual-time.ts'

it(
  "waits for a clock that is ahead by under a second, although the cluster's time is behind by as much (rule 23)",
  inVirtualTime(async () => {
    const stores = [{ name: 'default', history: 60_000 }]
    await using cluster = await SimulatedCluster.start({ seed: 1, bootstrapRecord: { stores } })
    await cluster.set('n1', 'key', 'v')
    const node = cluster.node('n1')
    const nodeClocksAheadMs = 900
    setClocks(cluster, nodeClocksAheadMs)
    await delay(3000)
    const read = async (clientAheadMs: number) => {
      await node.barrier(soon())
      const time = asWallTime(Date.now() + nodeClocksAheadMs + clientAheadMs)
      const past = new PastState(node.state, { time }, { clock: realClock, signal: undefined })
      return past.get('default', Buffer.from('key'))
    }
    expect(await read(900)).toBeDefined()
    await expect(read(1200)).rejects.toThrow('must be in the past')
  }),
)
