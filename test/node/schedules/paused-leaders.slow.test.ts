// A leader whose machine was paused resumes with an old term, and with a cluster time that may have run ahead
// (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, startScheduleCluster, unlessRefused } from './steps.ts'

/**
 * Pauses the leader until its count of the time is about twelve seconds ahead of the cluster time. Returns
 * the leader's id.
 */
async function pauseLeader(cluster: SimulatedCluster): Promise<string> {
  await delay(65_000)
  // Set all clocks back, so that the cluster time runs a tenth slower than the count of a paused machine.
  for (const id of cluster.ids) cluster.machine(id).clockOffsetMs = -600_000
  await delay(5000)
  const deposed = await cluster.leader()
  cluster.machine(deposed).process.freeze()
  cluster.partition(
    [deposed],
    cluster.ids.filter((id) => id !== deposed),
  )
  await delay(120_000)
  return deposed
}

/**
 * Returns for how many milliseconds a key with a TTL of ten seconds exists, if `meanwhile` runs right after
 * its write.
 */
async function observedTtlOf(cluster: SimulatedCluster, meanwhile: () => unknown): Promise<number> {
  const leader = await cluster.leader()
  const sentAt = performance.now()
  await cluster.change(leader, { type: 'set', key: 'lock', value: 'held', ttl: 10_000 })
  await meanwhile()
  await eventually(
    'the key to expire',
    async () => (await cluster.get(leader, 'lock')) === undefined,
    20,
    100,
  )
  return performance.now() - sentAt
}

it(
  'does not expire a key early when a paused leader resumes with a clock that has run ahead',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const deposed = await pauseLeader(cluster)
    const ttlMs = await observedTtlOf(cluster, () => {
      cluster.network.heal()
      cluster.machine(deposed).process.thaw()
    })
    expect(ttlMs).toBeGreaterThanOrEqual(9000)
  }),
)

it(
  'does not expire a key early when a paused leader writes a wrong timestamp and is then reelected',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const deposed = await pauseLeader(cluster)
    const ttlMs = await observedTtlOf(cluster, async () => {
      cluster.machine(deposed).process.thaw()
      await unlessRefused(cluster.set(deposed, 'orphan', 'v', 200))
      cluster.network.heal()
      await delay(3000)
      await makeLeader(cluster, deposed)
    })
    expect(ttlMs).toBeGreaterThanOrEqual(9000)
  }),
)

it(
  'does not expire a key early when a deposed leader is reelected before it learns the correct time',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const deposed = await pauseLeader(cluster)
    const ttlMs = await observedTtlOf(cluster, async () => {
      cluster.machine(deposed).process.thaw()
      cluster.network.heal()
      await eventually(
        'the old leader to step down',
        () => cluster.node(deposed).status?.role === 'follower',
        5,
        1,
      )
      await makeLeader(cluster, deposed)
    })
    expect(ttlMs).toBeGreaterThanOrEqual(9000)
  }),
)
