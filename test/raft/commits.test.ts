// Tests in random schedules when followers learn of a commit: by the next tick at the latest, and with at
// most one `commit` message per tick.

import { describe, expect, it } from 'vitest'
import type { MemberId } from '../../src/raft/types.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { bytes, clusterWithLeader } from './cluster-with-leader.ts'
import type { RaftCluster } from './raft-cluster.ts'

const members = ['a', 'b', 'c', 'd', 'e']

/**
 * Delivers one message, or finishes one member's save or apply. The random choice makes followers lag by
 * different amounts.
 */
function move(cluster: RaftCluster, random: Random): void {
  const arriving = [...cluster.network.arriving()]
  const next = arriving[random.below(arriving.length + 2)]
  const { id, saving, applying } = cluster.node(members[random.below(members.length)] ?? 'a')
  if (next !== undefined) cluster.deliver(next.from, next.to)
  else if (saving !== undefined) cluster.finishSave(id)
  else if (applying !== undefined) cluster.finishApply(id)
}

/** The followers that have acknowledged committed entries, but have not been sent that commit index. */
function unnotifiedFollowers(cluster: RaftCluster, leader: MemberId): MemberId[] {
  const { progress = [], log } = cluster.raft(leader)
  return [...progress]
    .filter(([, { sentCommitIndex, matchIndex }]) => sentCommitIndex < Math.min(matchIndex, log.commitIndex))
    .map(([peer]) => peer)
}

describe.each([1, 2, 3, 4])(
  'how followers learn the commit index, under random message timing: seed %i',
  (seed) => {
    const tuning = { heartbeatTicks: 9, saveStallTicks: 1000 }

    it('the leader sends every follower the new commit index by the next tick, despite disconnects and restarts', () => {
      const random = new Random(seed)
      const cluster = clusterWithLeader({ learners: ['e'], tuning }, members)
      for (let step = 0; step < 3000; step++) {
        const leader = cluster.leader()
        const other = members[random.below(members.length)] ?? 'a'
        const draw = random.below(400)
        if (leader === undefined) cluster.run(1)
        else if (draw < 8) cluster.propose(leader, bytes('one'), [])
        else if (draw < 16) {
          if (cluster.raft(leader).skippableTicks > 0)
            expect(unnotifiedFollowers(cluster, leader)).toEqual([])
          cluster.tick(leader, 1 + random.below(3))
          expect(unnotifiedFollowers(cluster, leader)).toEqual([])
        } else if (draw > 18 || other === leader) move(cluster, random)
        else if (draw === 16) cluster.disconnect(leader, other)
        else if (draw === 17) cluster.transfer(leader, other)
        else {
          cluster.crash(other)
          cluster.restart(other)
        }
      }
      expect(Math.max(...members.map((id) => cluster.raft(id).log.commitIndex))).toBeGreaterThan(10)
    })

    it('the leader sends a new commit index at once to a follower whose client waits, and to others once per tick', () => {
      const random = new Random(seed)
      const allowed = new Set<MemberId>()
      const watched = { isOn: false, commits: 0 }
      const cluster = clusterWithLeader(
        {
          learners: ['e'],
          tuning,
          watch: (event) => {
            if (!watched.isOn || event.type !== 'sent') return
            const { type, to } = event.message
            if (type !== 'commit' || to === 'b') return
            expect(allowed.delete(to), to).toBe(true)
            watched.commits++
          },
        },
        members,
      )
      watched.isOn = true
      for (let step = 0; step < 3000; step++) {
        const draw = random.below(100)
        if (step % 150 === 0) {
          for (const id of members) allowed.add(id)
          cluster.tick('a')
        } else if (draw < 3) cluster.propose('a', bytes('one'), ['b'])
        else move(cluster, random)
        expect(unnotifiedFollowers(cluster, 'a')).not.toContain('b')
      }
      expect(cluster.leader()).toBe('a')
      expect(watched.commits).toBeGreaterThan(0)
    })
  },
)
