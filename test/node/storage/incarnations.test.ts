// Before command version 9, a leader uses incarnation numbers to ignore late messages that a node sent before
// its last start (`raft/legacy/incarnations.ts`).

import { setTimeout as delay } from 'node:timers/promises'
import { assert, describe, expect, it } from 'vitest'
import type { Replica } from '../../../src/node/replica/replica.ts'
import { identifiedByLogId } from '../../../src/raft/log-identity.ts'
import type { Message } from '../../../src/raft/types.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

type Fixture = {
  readonly cluster: SimulatedCluster
  readonly replica: Replica
  readonly peer: string
  readonly incarnation: number
}

/**
 * Sets up a leader and a follower that has caught up, and returns the follower's first incarnation. With
 * `restarts`, the follower has restarted since.
 */
async function setUp(seed: number, restarts: boolean): Promise<Fixture> {
  const cluster = await SimulatedCluster.start({ seed, commandVersion: 8 })
  const leader = await cluster.leader()
  const [follower = ''] = cluster.ids.filter((id) => id !== leader)
  const { peer } = cluster.address(follower)
  const incarnation = cluster.node(follower).internals?.wal.recovered.incarnation ?? 0
  if (restarts) {
    await cluster.crash(follower)
    await cluster.start(follower)
    await cluster.ready()
  }
  const replica = cluster.node(await cluster.leader()).internals?.replica
  if (replica === undefined) throw new Error('the leader takes part')
  const heard = () => (replica.raft.progress?.get(peer)?.matchIndex ?? 0) >= replica.raft.log.commitIndex
  await eventually('the follower has caught up', heard)
  return { cluster, replica, peer, incarnation }
}

const appended = (replica: Replica, from: string, to: string): Message => ({
  type: 'appended',
  from,
  to,
  term: replica.raft.term,
  matchIndex: replica.raft.log.lastIndex,
})

describe('a leader that still uses an older command version', () => {
  it(
    "ignores acknowledgements from a member's previous process once its restarted process has sent a message (rule 7)",
    inVirtualTime(async () => {
      const { cluster, replica, peer, incarnation } = await setUp(31, true)
      await using _ = cluster
      const leader = await cluster.leader()
      cluster.partition(
        [leader],
        cluster.ids.filter((id) => id !== leader),
      )
      const before = replica.raft.log.commitIndex
      const write = cluster.set(leader, 'key', 'value', 1000)
      await eventually('the leader has the entry', () => replica.raft.log.savedIndex > before)
      const message = appended(replica, peer, cluster.address(leader).peer)
      replica.step(message, { incarnation })
      expect(replica.raft.log.commitIndex).toBe(before)
      await expect(write).rejects.toMatchObject({ code: 'outcome-unknown' })
    }),
  )

  it(
    'ignores acknowledgements that a member sent before the restart that the configuration records for it (rule 7)',
    inVirtualTime(async () => {
      const { cluster, replica, peer, incarnation } = await setUp(32, false)
      await using _ = cluster
      const leader = await cluster.leader()
      cluster.partition(
        [leader],
        cluster.ids.filter((id) => id !== leader),
      )
      const { members } = replica.raft.log.configuration.configuration
      const demoted = members.map((member) =>
        member.peer === peer ? { ...member, voter: false, since: incarnation + 1 } : member,
      )
      expect(replica.changeConfiguration({ members: demoted })).toMatchObject({ type: 'appended' })
      const message = appended(replica, peer, cluster.address(leader).peer)
      replica.step(message, { incarnation })
      expect(replica.raft.progress?.get(peer)?.matchIndex).toBe(0)
      replica.step(message, { incarnation: incarnation + 1 })
      expect(replica.raft.progress?.get(peer)?.matchIndex).toBe(
        message.type === 'appended' ? message.matchIndex : 0,
      )
    }),
  )
})

it.each([
  { leader: 'names its log', since: identifiedByLogId, usesClock: false },
  { leader: 'does not name its log', since: 0, usesClock: true },
])(
  "a restarted follower bases its command ids on its clock only under an older release's leader: $usesClock if it $leader (rule 16)",
  inVirtualTime(async ({ since, usesClock }: { since: number; usesClock: boolean }) => {
    await using cluster = await SimulatedCluster.start({ seed: 1, commandVersion: 8 })
    const leader = await cluster.leader()
    const [follower = ''] = cluster.ids.filter((id) => id !== leader)
    await cluster.crash(follower)
    cluster.partition(
      [follower],
      cluster.ids.filter((id) => id !== follower),
    )
    await cluster.start(follower)
    await eventually('the follower to open its log', () => cluster.node(follower).internals !== undefined)
    const replica = cluster.node(follower).internals?.replica
    assert(replica !== undefined)
    const peers = { from: cluster.address(leader).peer, to: cluster.address(follower).peer }
    const heartbeat = { type: 'heartbeat', term: replica.raft.term, round: 1, commitIndex: 0 } as const
    replica.step({ ...heartbeat, ...peers, since }, { incarnation: 1 })
    await delay(10)
    expect(replica.raft.leader).toBe(peers.from)
    expect(replica.hasIncarnation).toBe(usesClock)
  }),
)
