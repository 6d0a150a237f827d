// Tests the bulk windows of three nodes together, on seeded schedules in virtual time (rule 22).

import { describe, expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { Cluster, type Schedule } from './bulk-schedule.ts'

const seconds = 20

function flood(schedule: Omit<Schedule, 'seed'>): Promise<Cluster> {
  return new Cluster({ seed: 1, ...schedule }).flood(1000 * seconds)
}

describe('bulk writes at all nodes', () => {
  it.each([
    { leader: 3000, followers: 10_000 },
    { leader: 10_000, followers: 20_000 },
    { leader: 5000, followers: 10_000, roundTripMs: 400 },
    { leader: 5000, followers: 10_000, teams: 3, statusLossChance: 0.2 },
  ])('share the rate of a slow leader, and end in time: %j', async ({ leader, followers, ...rest }) => {
    const schedule = { keysPerSecond: [leader, followers, followers], ...rest }
    const unaware = await flood({ ...schedule, ignoresLag: true })
    expect(unaware.count('outcome-unknown')[0]).toBeGreaterThan(0)

    const cluster = await flood(schedule)
    const possibleCalls = (seconds * leader) / 1000
    expect(cluster.count('outcome-unknown')).toEqual([0, 0, 0])
    expect(cluster.commitIndex).toBeGreaterThan(0.9 * possibleCalls)
    expect(Math.min(...cluster.count('ok'))).toBeGreaterThan(possibleCalls / 6)
  })

  it.each([0, 100, 400])(
    'lose nothing while the leader keeps up, at a round trip of %i ms',
    async (roundTripMs) => {
      const schedule = { keysPerSecond: [50_000, 50_000, 50_000], roundTripMs }
      const unaware = await flood({ ...schedule, ignoresLag: true })
      expect((await flood(schedule)).count('ok')).toEqual(unaware.count('ok'))
    },
  )

  it.each([1, 2, 3, 4, 5, 6])(
    'all end, and give their room back, with the faults of seed %i',
    async (seed) => {
      const random = seeded(seed)
      const cluster = await new Cluster({
        seed,
        keysPerSecond: [0, 1, 2].map(() => 1500 * 33 ** random()),
        roundTripMs: 400 * random(),
        callersPerNode: 6,
        teams: 1 + (seed % 4),
        statusLossChance: 0.5 * random(),
        hangUpChance: 0.3 * random(),
        leaderChangeEveryMs: 2000 + 8000 * random(),
      }).flood(10_000)
      expect(cluster.nodes.map((node) => node.openCalls)).toEqual([0, 0, 0])

      while (cluster.nodes.some((node) => node.lastApplied < cluster.commitIndex)) await cluster.run(1000)
      await cluster.run(5000)
      for (const node of cluster.nodes) {
        for (let n = 0; n < 5; n++) void node.call('team-0')
        expect(node.control.waitingCount).toBe(0)
      }
    },
  )

  it('are not proposed after a close, when the leader catches up', async () => {
    const cluster = new Cluster({ seed: 1, keysPerSecond: [3000, 10_000, 10_000] })
    for (const node of cluster.nodes) for (let n = 0; n < 30; n++) void node.call('team-0')
    await cluster.run(2500)
    for (const node of cluster.nodes) node.control.close(new TrivetError('internal', 'The node stops'))
    await cluster.run(100)
    const { commitIndex } = cluster
    await cluster.run(20_000)
    expect(cluster.count('internal')[1]).toBeGreaterThan(0)
    expect(cluster.commitIndex).toBe(commitIndex)
    expect(cluster.nodes.map((node) => node.openCalls)).toEqual([0, 0, 0])
  })
})
