// One member of a busy cluster applies a wrong value, as after a memory error (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { assert } from '../../../src/raft/assert.ts'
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

async function writeSteadily(cluster: SimulatedCluster, id: string, { perSecond = 12, seconds = 4 } = {}) {
  const writes: Promise<unknown>[] = []
  while (writes.length < perSecond * seconds) {
    writes.push(cluster.set(id, 'busy', `${writes.length}`))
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
    await writeSteadily(cluster, leader)
    expect(problems()).toContain('states-differ')
    expect(await cluster.get(follower, 'key')).toBe('wrong')
    await cluster.start(other)
    await writeSteadily(cluster, leader)
    expect(repairedIn(cluster)).toEqual([follower])
    await eventually(() => expect(problems()).toEqual([]))
  }),
)
