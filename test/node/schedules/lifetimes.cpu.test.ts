// How long a key with a TTL of 20 s lasts under wrong clocks, stops and elections (rule 23). It must never end
// early, and it may end late only by the time that no node has counted.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { asWallTime } from '../../../src/store/model/times.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  cutOff,
  hasKey,
  hour,
  lifetimeOf,
  minute,
  setClocks,
  startAgedCluster,
  writeExpiring,
} from './clock-steps.ts'
import { makeLeader, recoverFrom, startNodes, write } from './steps.ts'

const ttl = 20_000
const all = ['n1', 'n2', 'n3']

type Step = (cluster: SimulatedCluster) => unknown

/** `before` runs before the key is written, and `meanwhile` after that. `lateMs` is how late the key may end. */
type Schedule = {
  readonly before?: Step
  readonly meanwhile?: Step
  readonly nodes?: number
  readonly lateMs?: number
}

async function restart(cluster: SimulatedCluster, ...ids: readonly string[]): Promise<void> {
  await cluster.crash(...ids)
  await startNodes(cluster, ...ids)
}

/** n3 is cut off, and misses a leader that lags by 15 s because it has started under clocks that were behind. */
async function leaveStaleCount(cluster: SimulatedCluster): Promise<void> {
  cutOff(cluster, 'n3')
  await write(cluster, 'n1', 'the last entry')
  await cluster.crash('n1', 'n2')
  setClocks(cluster, -10 * minute, ['n1', 'n2'])
  await delay(15_000)
  await startNodes(cluster, 'n1', 'n2')
  await makeLeader(cluster, 'n2')
  await delay(65_000)
}

/** n1 restarts, campaigns with only n3, and is frozen for 10 s before it has heard that it has won. */
async function freezeInElection(cluster: SimulatedCluster): Promise<void> {
  cutOff(cluster, 'n3')
  await write(cluster, 'n1', 'the last entry')
  await cluster.crash('n1', 'n2')
  cluster.network.heal()
  await cluster.start('n1')
  await eventually('a candidate', () => cluster.node('n1').status?.role === 'candidate', 20, 1)
  await delay(1)
  cluster.machine('n1').process.freeze()
  await delay(300)
  cutOff(cluster, 'n3')
  await delay(10_000)
  cluster.machine('n1').process.thaw()
  await delay(20)
  cluster.network.heal()
}

/** n1 and n2 crash, and n1 comes back to n3, which has been cut off until then. */
async function continueWithCutOffMember(cluster: SimulatedCluster, downMs = 0): Promise<void> {
  await cluster.crash('n1', 'n2')
  await delay(downMs)
  cluster.network.heal()
  await cluster.start('n1')
}

async function freeze(cluster: SimulatedCluster, ids: readonly string[], ms: number): Promise<void> {
  for (const id of ids) cluster.machine(id).process.freeze()
  await delay(ms)
  for (const id of ids) cluster.machine(id).process.thaw()
}

const schedules: Record<string, Schedule> = {
  'the clocks are set forward while the cluster runs': {
    before: (cluster) => setClocks(cluster, 10 * minute),
  },
  'the clocks are set ten years ahead, and back': {
    async meanwhile(cluster) {
      setClocks(cluster, 87_600 * hour)
      await delay(5000)
      setClocks(cluster, 0)
    },
  },
  'the clock of a sole node is set forward, and the node restarts': {
    nodes: 1,
    before: (cluster) => setClocks(cluster, 10 * minute),
    meanwhile: (cluster) => restart(cluster, 'n1'),
  },
  'the clock of a sole node is corrected right after its start': {
    nodes: 1,
    async before(cluster) {
      await cluster.crash('n1')
      await delay(hour)
      setClocks(cluster, -hour)
      await cluster.start('n1')
    },
    meanwhile: (cluster) => setClocks(cluster, 0),
  },
  'the clocks of an idle cluster are set forward, and all nodes restart 3 s later': {
    async meanwhile(cluster) {
      setClocks(cluster, 8 * hour)
      await delay(3000)
      await restart(cluster, ...all)
    },
  },
  'two clocks of four are set forward, and only their nodes restart with a third': {
    nodes: 4,
    async meanwhile(cluster) {
      setClocks(cluster, hour, ['n1', 'n2'])
      await delay(3000)
      await cluster.crash(...cluster.ids)
      await startNodes(cluster, ...all)
    },
  },
  'a member was cut off while the clocks were behind, and the leader restarts': {
    async before(cluster) {
      cutOff(cluster, 'n3')
      setClocks(cluster, -10 * minute)
      await delay(100_000)
      setClocks(cluster, 0)
    },
    meanwhile: continueWithCutOffMember,
  },
  'the clocks are set forward during a restart, while one member keeps counting': {
    before: (cluster) => cutOff(cluster, 'n3'),
    meanwhile(cluster) {
      setClocks(cluster, 10 * minute)
      return continueWithCutOffMember(cluster)
    },
  },
  'one clock is behind after a reboot, while one member keeps counting': {
    before: (cluster) => cutOff(cluster, 'n3'),
    meanwhile(cluster) {
      setClocks(cluster, -10 * minute, ['n1'])
      return continueWithCutOffMember(cluster, 15_000)
    },
  },
  'a new leader hears only a stale count, and its own clock is right again': {
    lateMs: 3000,
    before: leaveStaleCount,
    meanwhile(cluster) {
      setClocks(cluster, 0)
      return continueWithCutOffMember(cluster)
    },
  },
  'a member with a stale count follows a leader whose statuses lack the time, and then leads': {
    before: leaveStaleCount,
    async meanwhile(cluster) {
      cluster.network.change({
        tap(_from, _to, sent) {
          if (sent.type === 'status' && sent.role === 'leader') Reflect.deleteProperty(sent, 'time')
        },
      })
      cluster.network.heal()
      await delay(1000)
      await makeLeader(cluster, 'n3')
    },
  },
  'one clock is behind, a node is frozen in its election, and then all nodes restart': {
    before(cluster) {
      setClocks(cluster, -10 * minute, ['n3'])
      return freezeInElection(cluster)
    },
    async meanwhile(cluster) {
      await delay(1000)
      await cluster.crash('n1', 'n3')
      await startNodes(cluster, 'n1', 'n2')
    },
  },
  'the clock of a leader is behind, it is frozen in its election, and all stop after its first write': {
    before(cluster) {
      setClocks(cluster, -hour, ['n1'])
      return freezeInElection(cluster)
    },
    async meanwhile(cluster) {
      await cluster.crash('n1', 'n3')
      setClocks(cluster, 0)
      await startNodes(cluster, ...all)
    },
  },
  'a leader has continued from a status that had waited, and all nodes restart': {
    async before(cluster) {
      cluster.machine('n1').process.freeze()
      await delay(1100)
      await cluster.crash('n2', 'n3')
      await delay(10_000)
      cluster.machine('n1').process.thaw()
      await delay(100)
      await cluster.start('n2')
    },
    meanwhile: (cluster) => restart(cluster, 'n1', 'n2'),
  },
  'a frozen member wakes with a status that has waited for 10 s, while another member has kept counting': {
    async meanwhile(cluster) {
      cluster.machine('n3').process.freeze()
      await delay(1100)
      await cluster.crash('n2')
      await delay(10_000)
      cluster.machine('n3').process.thaw()
    },
  },
  'there is no quorum for 15 s': { meanwhile: (cluster) => continueWithCutOffMember(cluster, 15_000) },
  'the leader is frozen for 15 s, and leads again': {
    async meanwhile(cluster) {
      await freeze(cluster, ['n2'], 15_000)
      await delay(300)
      await makeLeader(cluster, 'n2')
    },
  },
  'all nodes are frozen for 15 s': { meanwhile: (cluster) => freeze(cluster, all, 15_000) },
  'the leadership changes 30 times': {
    async meanwhile(cluster) {
      for (let n = 0; n < 10; n++) for (const id of all) await makeLeader(cluster, id)
    },
  },
  'a sole survivor is recovered after 10 s': {
    async meanwhile(cluster) {
      await delay(500)
      await cluster.crash(...all)
      await delay(10_000)
      await recoverFrom(cluster, 'n1')
      await cluster.start('n1')
    },
  },
  'only a member that has missed an election counts through an outage of 10 s': {
    lateMs: 13_000,
    before(cluster) {
      cutOff(cluster, 'n3')
      return makeLeader(cluster, 'n1')
    },
    meanwhile: (cluster) => continueWithCutOffMember(cluster, 10_000),
  },
}

it.each(Object.entries(schedules))(
  'a TTL lasts its duration if %s (rule 23)',
  inVirtualTime(async (_, { before, meanwhile, nodes = 3, lateMs = 1000 }) => {
    await using cluster = await startAgedCluster({ nodes })
    await before?.(cluster)
    const lifetime = await lifetimeOf(cluster, ttl, async () => meanwhile?.(cluster))
    expect(lifetime).toBeGreaterThanOrEqual(ttl - 1)
    expect(lifetime).toBeLessThanOrEqual(ttl + lateMs)
  }, 70),
)

it(
  'an absolute expiry is kept after all nodes had started with clocks an hour ahead (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startAgedCluster()
    await cluster.crash(...all)
    setClocks(cluster, hour)
    await startNodes(cluster, ...all)
    await write(cluster, 'n1', 'the first entry')
    setClocks(cluster, 0)
    await delay(5000)
    const lifetime = await lifetimeOf(cluster, { until: asWallTime(Date.now() + ttl) })
    expect(Math.abs(lifetime - ttl)).toBeLessThan(250)
  }),
)

it(
  'an idle cluster loses at most a minute if its next leader has no recent count (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startAgedCluster()
    cutOff(cluster, 'n3')
    await makeLeader(cluster, 'n1')
    const lifetime = await lifetimeOf(cluster, 5 * minute, async () => {
      await delay(4.5 * minute)
      await continueWithCutOffMember(cluster)
    })
    expect(lifetime).toBeGreaterThanOrEqual(5 * minute)
    expect(lifetime).toBeLessThan(6 * minute)
  }),
)

describe('after a night in which all nodes were stopped', () => {
  const nights: Record<string, { readonly evening?: Step; readonly morning?: Step }> = {
    'all clocks are right': {},
    'one clock is a day ahead in the morning': {
      morning: (cluster) => setClocks(cluster, 24 * hour, ['n1']),
    },
    "the leader's clock was a day ahead": { evening: (cluster) => setClocks(cluster, 24 * hour, ['n2']) },
    "the leader's clock was a day behind": { evening: (cluster) => setClocks(cluster, -24 * hour, ['n2']) },
  }

  it.each(Object.entries(nights))(
    'the first read at each node misses a short TTL, and a longer one ends on time, if %s (rule 23)',
    inVirtualTime(async (_, { evening, morning }) => {
      await using cluster = await startAgedCluster()
      evening?.(cluster)
      await delay(3000)
      await writeExpiring(cluster, 'session', hour)
      const lifetime = await lifetimeOf(cluster, 8 * hour + ttl, async () => {
        await cluster.crash(...all)
        await delay(8 * hour)
        morning?.(cluster)
        await startNodes(cluster, ...all)
        expect(await Promise.all(all.map((id) => hasKey(cluster, id, 'session')))).toEqual([
          false,
          false,
          false,
        ])
      })
      expect(lifetime - 8 * hour).toBeGreaterThanOrEqual(ttl - 10)
      expect(lifetime - 8 * hour).toBeLessThan(ttl + 1000)
    }, 500),
  )
})
