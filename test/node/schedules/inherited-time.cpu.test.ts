// A new leader continues the time of the leader before it, although its own count may be from a late message,
// or from a member that has missed the last leader (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, readWithRetries, soon, startNodes, startScheduleCluster } from './steps.ts'

const ttl = 20_000

/** Starts a cluster that n2 leads, and whose time no longer jumps with the clocks. */
async function startSettledCluster(): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster()
  await delay(65_000)
  await makeLeader(cluster, 'n2')
  await delay(2000)
  return cluster
}

function setClocks(cluster: SimulatedCluster, offsetMs: number): void {
  for (const id of cluster.ids) cluster.machine(id).clockOffsetMs = offsetMs
}

/** Writes a key with a TTL, runs `meanwhile`, and returns for how many milliseconds n1 has the key. */
async function lifetimeOf(cluster: SimulatedCluster, meanwhile: () => Promise<void>): Promise<number> {
  const sentAt = performance.now()
  await cluster.change('n1', { type: 'set', key: 'lock', value: 'held', ttl })
  await meanwhile()
  while ((await readWithRetries(cluster, 'n1', 'lock'))?.value !== undefined) await delay(100)
  return performance.now() - sentAt
}

it.each(['n1', 'n2'])(
  'a status that has waited for a frozen node does not cut a TTL short at the next restart: %s leads (rule 23)',
  (leader) =>
    inVirtualTime(async () => {
      await using cluster = await startSettledCluster()
      cluster.machine('n1').process.freeze()
      await delay(1100)
      await cluster.crash('n2', 'n3')
      await delay(10_000)
      cluster.machine('n1').process.thaw()
      await delay(100)
      await cluster.start('n2')
      await makeLeader(cluster, leader)
      const lifetime = await lifetimeOf(cluster, async () => {
        await cluster.crash('n1', 'n2')
        await startNodes(cluster, 'n1', 'n2')
      })
      expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
      expect(lifetime).toBeLessThanOrEqual(1.1 * ttl)
    })(),
)

it(
  "a restarted leader does not jump to the count of a member that has missed the last leader's corrections (rule 23)",
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.partition(['n3'], ['n1', 'n2'])
    setClocks(cluster, -600_000)
    await delay(100_000)
    const lifetime = await lifetimeOf(cluster, async () => {
      await cluster.crash('n1', 'n2')
      cluster.network.heal()
      await cluster.start('n1')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  }),
)

it(
  'a restarted leader does not jump to clocks that are set ahead, if another member has kept counting (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    const lifetime = await lifetimeOf(cluster, async () => {
      cluster.partition(['n3'], ['n1', 'n2'])
      await cluster.set('n1', 'only at n1 and n2', 'v')
      setClocks(cluster, 600_000)
      await cluster.crash('n1', 'n2')
      cluster.network.heal()
      await cluster.start('n1')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
    expect(lifetime).toBeLessThanOrEqual(1.1 * ttl)
  }),
)

it(
  'one clock that is behind after a reboot does not set the time back, if another member has kept counting (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    const lifetime = await lifetimeOf(cluster, async () => {
      cluster.partition(['n3'], ['n1', 'n2'])
      await cluster.set('n1', 'only at n1 and n2', 'v')
      await cluster.crash('n1', 'n2')
      await delay(15_000)
      cluster.network.heal()
      cluster.machine('n1').clockOffsetMs = -600_000
      await cluster.start('n1')
    })
    expect(lifetime).toBeLessThanOrEqual(1.1 * ttl)
  }),
)

it(
  'a node that is frozen right after its start does not lead with the time of a status that has waited (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.partition(['n3'], ['n1', 'n2'])
    await cluster.set('n1', 'only at n1 and n2', 'v')
    await cluster.crash('n1', 'n2')
    await cluster.start('n1')
    await delay(300)
    cluster.network.heal()
    cluster.machine('n1').process.freeze()
    await delay(10_000)
    cluster.machine('n1').process.thaw()
    await cluster.ready(['n1'])
    const lifetime = await lifetimeOf(cluster, async () => {
      await cluster.crash('n1', 'n3')
      await startNodes(cluster, 'n1', 'n3')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  }),
)

it(
  "a member that has missed corrections follows a leader's fresh status, also if it leads at once (rule 23)",
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.partition(['n3'], ['n1', 'n2'])
    setClocks(cluster, -600_000)
    await delay(100_000)
    setClocks(cluster, 0)
    const lifetime = await lifetimeOf(cluster, async () => {
      cluster.network.heal()
      await delay(300)
      await makeLeader(cluster, 'n3')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  }),
)

it(
  'a member that has followed a leader without getting its status does not lead with its own older count (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.partition(['n3'], ['n1', 'n2'])
    await cluster.set('n1', 'the last log time', 'v')
    await cluster.crash('n1', 'n2')
    setClocks(cluster, -600_000)
    await delay(15_000)
    await startNodes(cluster, 'n1', 'n2')
    await makeLeader(cluster, 'n1')
    const lifetime = await lifetimeOf(cluster, async () => {
      cluster.network.change({
        tap(from, _, sent) {
          if (from === 'peer-n1' && sent.type === 'status') Reflect.deleteProperty(sent, 'time')
        },
      })
      cluster.network.heal()
      await delay(1000)
      await makeLeader(cluster, 'n3')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  }),
)

it(
  "one right clock does not make a leader jump to its own older count, if a member has the last leader's time (rule 23)",
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.partition(['n3'], ['n1', 'n2'])
    await cluster.set('n1', 'the last log time', 'v')
    await cluster.crash('n1', 'n2')
    for (const id of ['n1', 'n2']) cluster.machine(id).clockOffsetMs = -600_000
    await delay(15_000)
    await startNodes(cluster, 'n1', 'n2')
    await makeLeader(cluster, 'n2')
    await delay(65_000)
    const lifetime = await lifetimeOf(cluster, async () => {
      cluster.network.change({
        tap(_from, _to, sent) {
          if (sent.type === 'status' && sent.role === 'leader') Reflect.deleteProperty(sent, 'time')
        },
      })
      cluster.network.heal()
      await delay(1000)
      await cluster.crash('n2')
      // By then the clock of n2 no longer counts.
      await delay(4000)
      await makeLeader(cluster, 'n3')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  }),
)

it(
  "a dead member's status that has waited does not back one clock that is behind (rule 23)",
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    await cluster.build('n4')
    await cluster.node('n1').addMember({ ...cluster.address('n4'), readOnly: true }, soon())
    await cluster.start('n4')
    cluster.machine('n3').clockOffsetMs = -600_000
    await delay(5000)
    const lifetime = await lifetimeOf(cluster, async () => {
      await delay(500)
      await cluster.crash('n1', 'n2')
      await cluster.start('n1')
      await delay(550)
      cluster.machine('n1').process.freeze()
      await delay(1100)
      await cluster.crash('n4')
      await delay(10_000)
      cluster.machine('n1').process.thaw()
    })
    expect(lifetime).toBeLessThanOrEqual(1.1 * ttl)
  }),
)

it.each([
  ["the frozen node's clock", 'n1', -600_000],
  ["the leader's clock", 'n2', 600_000],
])('a status that has waited cuts no TTL short, if %s is wrong (rule 23)', (_, id, offsetMs) =>
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    cluster.machine(id).clockOffsetMs = offsetMs
    await delay(2000)
    cluster.machine('n1').process.freeze()
    await delay(1100)
    await cluster.crash('n2', 'n3')
    await delay(10_000)
    cluster.machine('n1').process.thaw()
    await delay(100)
    cluster.machine('n1').clockOffsetMs = 0
    await cluster.start('n3')
    await makeLeader(cluster, 'n1')
    const lifetime = await lifetimeOf(cluster, async () => {
      await cluster.crash('n1', 'n3')
      await startNodes(cluster, 'n1', 'n3')
    })
    expect(lifetime).toBeGreaterThanOrEqual(0.9 * ttl)
  })(),
)

it(
  'a transfer of leadership does not set the time back to the last entry while the clocks are behind (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startSettledCluster()
    setClocks(cluster, -600_000)
    const lifetime = await lifetimeOf(cluster, async () => {
      await delay(15_000)
      await makeLeader(cluster, 'n3')
    })
    expect(lifetime).toBeLessThanOrEqual(1.2 * ttl)
  }),
)
