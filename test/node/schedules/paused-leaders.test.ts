// A leader whose machine was paused wakes with an old term, and with its own idea of the cluster's time (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { startCluster } from './steps.ts'

it(
  'lets a TTL last when a deposed leader wakes whose time has run ahead',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await delay(65_000)
    // From now on the cluster's time runs a tenth slower than that of a paused machine.
    for (const id of cluster.ids) cluster.machine(id).clockOffset = -600_000
    await delay(5000)
    const deposed = await cluster.leader()
    cluster.machine(deposed).process.freeze()
    cluster.partition(
      [deposed],
      cluster.ids.filter((id) => id !== deposed),
    )
    await delay(120_000)
    const leader = await cluster.leader()
    const sentAt = performance.now()
    await cluster.change(leader, { type: 'set', key: 'lock', value: 'held', ttl: 10_000 })
    cluster.network.heal()
    cluster.machine(deposed).process.thaw()
    await eventually(
      'the key to expire',
      async () => (await cluster.get(leader, 'lock')) === undefined,
      20,
      100,
    )
    expect(performance.now() - sentAt).toBeGreaterThanOrEqual(9000)
  }),
)
