// One member of a busy cluster applies a wrong value, as after a memory error (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { assert } from '../../../src/raft/assert.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

function machineOf(cluster: SimulatedCluster, id: string) {
  const machine = cluster.node(id).internals?.machine
  assert(machine !== undefined, `${id} has a state`)
  return machine
}

function applyWrongly(cluster: SimulatedCluster, id: string): void {
  const machine = machineOf(cluster, id)
  const apply = machine.apply.bind(machine)
  const altered = (data: Uint8Array) =>
    Buffer.from(Buffer.from(data).toString('latin1').replace('right', 'wrong'), 'latin1')
  machine.apply = (entries, isAwaited) =>
    apply(
      entries.map((one) => (one.type === 'commands' ? { ...one, data: altered(one.data) } : one)),
      isAwaited,
    )
}

/** Starts the members at different times, so that their timers are out of step. */
async function startCluster(nodes: number) {
  const cluster = await SimulatedCluster.start({ seed: 47, nodes })
  const leader = await cluster.leader()
  const followers = cluster.ids.filter((id) => id !== leader)
  for (const id of followers) {
    await cluster.stop(id)
    await delay(130)
    await cluster.start(id)
    await cluster.ready()
  }
  cluster.network.change({ delay: { min: 15, max: 25 } })
  const [follower = '', other = ''] = followers
  return Object.assign(cluster, { roles: { leader, follower, other } })
}

async function writeSteadily(
  cluster: SimulatedCluster,
  id: string,
  { perSecond = 12, seconds = 4, isInDispute = false } = {},
) {
  const writes: Promise<unknown>[] = []
  while (writes.length < perSecond * seconds) {
    writes.push(cluster[isInDispute ? 'appendToLog' : 'set'](id, 'busy', `${writes.length}`))
    await delay(1000 / perSecond)
  }
  await Promise.all(writes)
}

const repairedIn = (cluster: SimulatedCluster) =>
  cluster.ids.filter((id) => cluster.node(id).metrics().repairs.state > 0)

it.each([
  { role: 'follower', nodes: 3, perSecond: 2 },
  { role: 'follower', nodes: 3, perSecond: 12 },
  { role: 'follower', nodes: 3, perSecond: 100 },
  { role: 'follower', nodes: 5, perSecond: 30 },
  { role: 'leader', nodes: 3, perSecond: 30 },
] as const)(
  'a wrong $role of $nodes voters repairs itself within four seconds at $perSecond writes a second (rule 9)',
  ({ role, nodes, perSecond }) =>
    inVirtualTime(async () => {
      await using cluster = await startCluster(nodes)
      const { other, [role]: wrong } = cluster.roles
      applyWrongly(cluster, wrong)
      await cluster.set(other, 'key', 'right')
      await writeSteadily(cluster, other, { perSecond })
      expect(repairedIn(cluster)).toEqual([wrong])
      await cluster.ready()
      expect(await cluster.get(wrong, 'key')).toBe('right')
    })(),
)

it(
  'two busy voters that differ raise an alarm, and repair nothing until the third returns (rule 9)',
  inVirtualTime(async () => {
    await using cluster = await startCluster(3)
    const { leader, follower, other } = cluster.roles
    const problems = () =>
      cluster
        .node(leader)
        .diagnosis()
        .map(({ problem }) => problem)
    await cluster.stop(other)
    applyWrongly(cluster, follower)
    await cluster.set(leader, 'key', 'right')
    await writeSteadily(cluster, leader, { isInDispute: true })
    expect(problems()).toContain('states-differ')
    expect(await cluster.get(follower, 'key')).toBe('wrong')
    await cluster.start(other)
    await writeSteadily(cluster, leader, { isInDispute: true })
    expect(repairedIn(cluster)).toEqual([follower])
    await eventually(() => expect(problems()).toEqual([]))
  }),
)

it(
  'a copy of a wrong state does not outvote the right member by a digest from before the error (rule 9)',
  inVirtualTime(async () => {
    const sizes = { limits: { ...formatLimits, digestInterval: 32 }, thresholds: defaultThresholds }
    await using cluster = await SimulatedCluster.start({
      seed: 1,
      bootstrapRecord: { valueBytes: 2 ** 20 },
      parts: { segmentBytes: 4096, keptLogBytes: 0, maxLogBytes: 700_000, sizes },
    })
    const wrong = await cluster.leader()
    const [copy = '', right = ''] = cluster.ids.filter((id) => id !== wrong)
    // All members report a periodic digest, which the snapshot will contain.
    await writeSteadily(cluster, wrong, { perSecond: 32, seconds: 1 })
    await delay(1000)
    cluster.partition([copy], [wrong, right])
    for (let n = 0; n < 5; n++)
      await Promise.all([cluster.set(wrong, 'filler', 'x'.repeat(500_000)), delay(700)])
    applyWrongly(cluster, wrong)
    await cluster.set(wrong, 'key', 'right')
    await cluster.crash(right)
    cluster.network.heal()
    await eventually('a snapshot', () => cluster.node(copy).metrics().snapshots.installed > 0)
    await delay(2000)
    await writeSteadily(cluster, wrong, { perSecond: 30, seconds: 4 })
    await cluster.start(right)
    await delay(3000)
    expect([repairedIn(cluster), await cluster.get(right, 'key')]).toEqual([[], 'right'])
  }),
)
