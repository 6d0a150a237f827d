// Tests membership changes in a cluster of complete nodes. New members must catch up and vote, removed
// members must not disturb the cluster, and no data may be lost.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import type { MemberStatus } from '../../../src/node/status-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

function soon(ms = 5000) {
  return { deadline: performance.now() + ms }
}

function membersSeenBy(cluster: SimulatedCluster, through: string): readonly MemberStatus[] {
  return cluster.node(through).cluster().members
}

function voters(cluster: SimulatedCluster, through: string): readonly string[] {
  return membersSeenBy(cluster, through)
    .filter(({ voter }) => voter)
    .map(({ id }) => id)
}

/**
 * Starts writers that write through the nodes of `through()` until `stop` is called. `stop` resolves with the
 * last acknowledged round of each key.
 */
function startWriters(cluster: SimulatedCluster, writers: number, through: () => readonly string[]) {
  const acknowledged = new Map<string, number>()
  const failures: string[] = []
  const stopped = { now: false }
  const running = Array.from({ length: writers }, async (_, writer) => {
    const key = `key-${writer}`
    for (let round = 1; !stopped.now; round++) {
      const ids = through()
      try {
        await cluster.set(ids[(writer + round) % ids.length] ?? '', key, String(round), 1000)
        acknowledged.set(key, round)
      } catch (error) {
        if (error instanceof TrivetError) failures.push(error.code)
        else if (!(error instanceof Error && /does not run|has ended|no machine/.test(error.message)))
          throw error
        await delay(1)
      }
    }
  })
  const stop = async () => {
    stopped.now = true
    await Promise.all(running)
    return acknowledged
  }
  return { acknowledged, failures, stop }
}

async function findLostWrites(
  cluster: SimulatedCluster,
  through: string,
  acknowledged: ReadonlyMap<string, number>,
) {
  const lost: string[] = []
  for (const [key, round] of acknowledged) {
    const value = await cluster.get(through, key)
    if (value === undefined || Number(value) < round) lost.push(`${key}: ${value} instead of ${round}`)
  }
  return lost
}

describe('a node that is added', () => {
  it(
    'lets a new node join, catch up and vote once it is added through any member',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 1 })
      for (let round = 0; round < 50; round++) await cluster.set('n1', 'k', String(round))
      await cluster.build('n4')
      await cluster.start('n4')
      const waiting = () => cluster.node('n4').notReadyReasons().join()
      await eventually('n4 says what helps', () =>
        waiting().includes('trivet member add n4 --http http://n4'),
      )

      const leader = await cluster.leader()
      const follower = cluster.ids.find((id) => id !== leader && id !== 'n4') ?? ''
      await cluster.node(follower).addMember(cluster.address('n4'), soon())
      expect(membersSeenBy(cluster, follower).find(({ id }) => id === 'n4')).toMatchObject({ voter: false })
      await eventually('n4 votes', () => voters(cluster, follower).length === 4)
      await cluster.ready(['n4'])
      expect(await cluster.get('n4', 'k')).toBe('49')
      // A majority of four needs three votes, so n4 must vote now.
      await cluster.crash(...cluster.ids.filter((id) => id !== leader && id !== 'n4').slice(0, 1))
      await cluster.set('n4', 'k', 'last')
      expect(await cluster.get(leader, 'k')).toBe('last')
    }),
  )

  it(
    'keeps an added node a learner while it is unreachable',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 2 })
      await cluster.build('n4')
      await cluster.node('n1').addMember(cluster.address('n4'), soon())
      await delay(500)
      expect(voters(cluster, 'n1')).toEqual(['n1', 'n2', 'n3'])
      // Two of the three voters still form a quorum.
      const [gone = ''] = cluster.ids.filter((id) => id !== 'n1' && id !== 'n4')
      await cluster.crash(gone)
      await cluster.set('n1', 'k', 'v')
    }),
  )

  it(
    'promotes a learner that has restarted at a new address, and records that address',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 3 })
      await cluster.build('n4')
      await cluster.start('n4')
      const leader = await cluster.leader()
      // n4 gets all entries, but its responses do not reach the others, so it is not promoted.
      for (const id of ['n1', 'n2', 'n3']) cluster.cutOneWay('n4', id)
      await cluster.node('n1').addMember(cluster.address('n4'), soon())
      cluster.network.heal()
      await cluster.crash('n4')
      cluster.move('n4', 'elsewhere')
      expect(membersSeenBy(cluster, leader).find(({ id }) => id === 'n4')?.peer).toBe('peer-n4')
      await cluster.start('n4')
      await eventually('n4 votes', () => voters(cluster, 'n1').includes('n4'))
      await eventually(
        'its new address is known',
        () => membersSeenBy(cluster, 'n1').find(({ id }) => id === 'n4')?.http === 'http://elsewhere',
      )
    }),
  )
})

describe('a node that restarts at a new address', () => {
  it(
    'records the new address of a restarted member on all other members',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 4 })
      await cluster.crash('n2')
      cluster.move('n2', 'moved')
      await cluster.start('n2')
      await eventually('everybody knows where n2 is', () =>
        ['n1', 'n3'].every((through) =>
          membersSeenBy(cluster, through).some(({ id, p2p }) => id === 'n2' && p2p === '/dns4/moved/tcp/1'),
        ),
      )
      expect(voters(cluster, 'n1')).toEqual(['n1', 'n2', 'n3'])
    }),
  )
})

describe('a node that is removed', () => {
  it(
    'makes a removed node report its removal and refuse requests, without disrupting the cluster',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 5 })
      const leader = await cluster.leader()
      const gone = cluster.ids.find((id) => id !== leader) ?? ''
      const stay = cluster.ids.filter((id) => id !== gone)
      await cluster.node(leader).removeMember(gone, soon())
      expect(voters(cluster, leader)).toEqual(stay)
      await eventually(
        'it knows',
        () => cluster.node(gone).notReadyReport()?.finding.steps[0]?.action === 'stop',
      )
      await expect(cluster.set(gone, 'k', 'v')).rejects.toMatchObject({ code: 'not-ready' })
      expect(membersSeenBy(cluster, gone).some(({ self }) => self)).toBe(false)
      const term = cluster.node(leader).status?.term
      await delay(600)
      expect(cluster.node(leader).status).toMatchObject({ term, role: 'leader' })
    }),
  )

  it(
    'ends the watches of a removed node and refuses its stale reads, because it gets no more changes',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 5 })
      const leader = await cluster.leader()
      const gone = cluster.node(cluster.ids.find((id) => id !== leader) ?? '')
      await gone.barrier(soon())
      const events: string[] = []
      const stream = gone.watch({
        token,
        store: 'default',
        prefixes: [],
        keys: [],
        start: { type: 'now' },
        values: false,
      })
      const read = async () => {
        for await (const group of stream) events.push(...group.map(({ type }) => type))
      }
      const reading = read()
      await delay(1500)
      expect({ hasCaughtUp: gone.condition.hasCaughtUp, hasEnded: events.includes('closing') }).toEqual({
        hasCaughtUp: true,
        hasEnded: false,
      })
      await cluster.node(leader).removeMember(gone.id, soon())
      await delay(1500)
      expect({ hasCaughtUp: gone.condition.hasCaughtUp, last: events.at(-1) }).toEqual({
        hasCaughtUp: false,
        last: 'closing',
      })
      await reading
    }),
  )

  it(
    'tells a node that was removed while offline of its removal',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 6 })
      const leader = await cluster.leader()
      const gone = cluster.ids.find((id) => id !== leader) ?? ''
      await cluster.crash(gone)
      await cluster.node(leader).removeMember(gone, soon())
      await cluster.start(gone)
      await eventually(
        'it knows',
        () => cluster.node(gone).notReadyReport()?.finding.steps[0]?.action === 'stop',
      )
      const term = cluster.node(leader).status?.term
      await delay(600)
      expect(cluster.node(leader).status).toMatchObject({ term, role: 'leader' })
    }),
  )

  it(
    'removes the leader without failing a write, because a successor takes over at once',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 7, nodes: 4 })
      const leader = await cluster.leader()
      const stay = cluster.ids.filter((id) => id !== leader)
      const load = startWriters(cluster, 4, () => stay)
      await eventually('there is load', () => load.acknowledged.size === 4)
      await cluster.node(stay[0] ?? '').removeMember(leader, soon())
      await eventually('another leads', () => cluster.node(stay[0] ?? '').cluster().leader !== leader)
      await eventually(
        'it knows',
        () => cluster.node(leader).notReadyReport()?.finding.steps[0]?.action === 'stop',
      )
      const acknowledged = await load.stop()
      expect(load.failures).toEqual([])
      expect(await findLostWrites(cluster, stay[1] ?? '', acknowledged)).toEqual([])
      expect(await cluster.leader()).not.toBe(leader)
    }),
  )

  it(
    'removes a leader that is not in the configuration files of the other members',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 1 })
      // Like a real peer id, this id is not a valid node name.
      await cluster.build('n4', '12D3KooW')
      await cluster.start('n4')
      await cluster.node('n1').addMember(cluster.address('n4'), soon())
      await eventually('n4 votes', () => voters(cluster, 'n1').length === 4)
      await cluster.node('n1').transferLeadership('n4', soon())
      await cluster.set('n1', 'k', 'before')
      // The followers send their statuses while the removal is in their logs and n4 is still the leader.
      const others = ['n1', 'n2', 'n3']
      for (const id of others) cluster.cutOneWay(id, 'n4')
      await expect(cluster.node('n4').removeMember('n4', soon(800))).rejects.toThrow('unknown')
      cluster.network.heal()
      for (const id of others) await cluster.set(id, 'k', id, 10_000)
      expect(voters(cluster, 'n1')).toEqual(others)
    }),
  )
})

describe('a membership change', () => {
  it(
    'refuses to remove a healthy voter if the remaining voters could not commit, but removes a dead voter',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 8 })
      const leader = await cluster.leader()
      const [dead = '', other = ''] = cluster.ids.filter((id) => id !== leader)
      await cluster.crash(dead)
      await eventually('it is missed', () =>
        membersSeenBy(cluster, leader).some(({ id, healthy }) => id === dead && !healthy),
      )
      await expect(cluster.node(leader).removeMember(other, soon())).rejects.toMatchObject({
        code: 'quorum-at-risk',
      })
      await cluster.node(other).removeMember(dead, soon())
      expect(voters(cluster, leader)).toHaveLength(2)
      await cluster.set(other, 'k', 'v')
    }),
  )

  it(
    'refuses a membership change while another change is in progress',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 9, nodes: 5 })
      const leader = await cluster.leader()
      const others = cluster.ids.filter((id) => id !== leader)
      // Nothing more can be committed, though the leader does not know that yet.
      cluster.partition([leader], others)
      const node = cluster.node(leader)
      const one = node.addMember(
        { ...cluster.address(others[0] ?? ''), id: 'n8', peer: 'p8', ...addressesOf(8) },
        soon(400),
      )
      const two = node.addMember(
        { ...cluster.address(others[0] ?? ''), id: 'n9', peer: 'p9', ...addressesOf(9) },
        soon(400),
      )
      await expect(two).rejects.toMatchObject({ code: 'change-in-progress' })
      await expect(one).rejects.toMatchObject({ code: 'outcome-unknown' })
    }),
  )

  it(
    'rolls back a membership change whose entry was never committed',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 10, nodes: 5 })
      const isShown = (through: string) => membersSeenBy(cluster, through).some(({ id }) => id === 'n9')
      const leader = await cluster.leader()
      const others = cluster.ids.filter((id) => id !== leader)
      cluster.partition([leader], others)
      const lost = cluster.node(leader).addMember({ id: 'n9', peer: 'p9', ...addressesOf(9) }, soon(300))
      await expect(lost).rejects.toMatchObject({ code: 'outcome-unknown' })
      expect(isShown(leader)).toBe(true)
      await eventually('another leads', () => cluster.node(others[0] ?? '').cluster().leader !== leader)
      await cluster.set(others[0] ?? '', 'k', 'v')
      cluster.network.heal()
      await eventually('it is taken back', () => !isShown(leader))
      expect(voters(cluster, leader)).toHaveLength(5)
    }),
  )

  it(
    'replaces a dead node with a new node of the same name',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 11 })
      await cluster.set('n1', 'k', 'v')
      const leader = await cluster.leader()
      const dead = cluster.ids.find((id) => id !== leader) ?? ''
      await cluster.crash(dead)
      await cluster.build(dead, `peer-${dead}-again`)
      await eventually('it is missed', () =>
        membersSeenBy(cluster, leader).some(({ id, healthy }) => id === dead && !healthy),
      )
      await cluster.start(dead)
      await eventually('it says what helps', () =>
        cluster.node(dead).notReadyReasons().join().includes(`trivet member replace ${dead}`),
      )
      await cluster.node(leader).addMember(cluster.address(dead), { ...soon(), replaces: dead })
      await eventually('it votes', () => voters(cluster, leader).length === 3)
      await cluster.ready([dead])
      expect(await cluster.get(dead, 'k')).toBe('v')
    }),
  )
})

describe('a cluster of three', () => {
  it.each([21, 22])(
    'replaces all three members by new nodes under load and crashes, without losing a write (seed %i)',
    inVirtualTime(async (seed) => {
      await using cluster = await SimulatedCluster.start({ seed })
      let ids: readonly string[] = ['n1', 'n2', 'n3']
      const load = startWriters(cluster, 6, () => ids)
      await eventually('there is load', () => load.acknowledged.size === 6)
      for (const id of ['n4', 'n5', 'n6']) {
        const through = ids[0] ?? ''
        if (id === 'n6') {
          // One member is down during this change and the next one.
          await cluster.crash('n2')
        }
        await cluster.build(id)
        await cluster.start(id)
        await cluster.node(through).addMember(cluster.address(id), soon())
        await eventually(`${id} votes`, () => voters(cluster, through).includes(id))
        await cluster.ready([id])
        ids = [...ids, id].filter((each) => each !== 'n2' || id !== 'n6')
        if (id === 'n5') {
          await cluster.crash('n4')
          await cluster.start('n4')
        }
      }
      for (const id of ['n3', 'n2', 'n1']) {
        ids = ids.filter((each) => each !== id)
        await cluster.node('n6').removeMember(id, soon())
        if (id === 'n3') await cluster.start('n2')
        await eventually(`${id} does not vote`, () => !voters(cluster, 'n6').includes(id))
        if (id === 'n2') {
          const leader = await cluster.leader()
          await cluster.crash(leader)
          await cluster.start(leader)
          await cluster.ready(ids)
        }
      }
      await cluster.crash('n1', 'n2', 'n3')
      const acknowledged = await load.stop()
      expect(voters(cluster, 'n6')).toEqual(['n4', 'n5', 'n6'])
      expect(await findLostWrites(cluster, 'n4', acknowledged)).toEqual([])
      const rounds = [...acknowledged.values()].reduce((sum, round) => sum + round, 0)
      expect(rounds).toBeGreaterThan(100)
    }),
  )
})

function addressesOf(number: number) {
  return { http: `http://10.0.0.${number}:1`, p2p: `/ip4/10.0.0.${number}/tcp/1` }
}
