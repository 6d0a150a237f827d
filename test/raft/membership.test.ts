// Tests membership changes as in chapter 4 of the thesis: when a change may begin, when it takes effect,
// whose votes count, and how a member leaves.

import { describe, expect, it } from 'vitest'
import type { Configuration, MemberId } from '../../src/raft/types.ts'
import { clusterWithLeader, proposeSome } from './cluster-with-leader.ts'
import { type ClusterEvent, RaftCluster } from './raft-cluster.ts'
import { configurationOf } from './raft-node.ts'

const inProgress = { type: 'refused', reason: 'change-in-progress' }

const peers = (cluster: RaftCluster, id: MemberId): string =>
  cluster
    .configurationOf(id)
    .members.map(({ peer, voter }) => (voter ? peer : `(${peer})`))
    .join('')

const withLearners = (voters: string, learners: string): Configuration =>
  configurationOf([...voters, ...learners], [...learners])

describe('a membership change (thesis 4.1)', () => {
  it('a membership change is refused at a follower, and during a leadership transfer', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    const wanted = withLearners('abc', 'd')
    expect(cluster.change('b', wanted)).toEqual({ type: 'refused', reason: 'not-leader' })
    cluster.network.isolate('b')
    cluster.transfer('a', 'b')
    expect(cluster.change('a', wanted)).toEqual({ type: 'refused', reason: 'transferring' })
  })

  it('a membership change is refused until the leader has committed an entry of its own term', () => {
    const cluster = new RaftCluster({ members: ['a', 'b', 'c'], spares: ['d'], random: () => 0 })
    while (cluster.raft('a').role === 'follower') cluster.tick('a')
    for (let tick = 0; tick < cluster.tuning.electionTicks; tick++) cluster.tick('b')
    cluster.deliver('a', 'b')
    cluster.deliver('b', 'a', cluster.network.inFlight('b', 'a').length - 1)
    cluster.finishSave('a')
    cluster.deliver('a', 'b')
    cluster.finishSave('b')
    cluster.deliver('b', 'a', cluster.network.inFlight('b', 'a').length - 1)
    expect(cluster.raft('a').status).toMatchObject({ role: 'leader', lastIndex: 1, commitIndex: 0 })
    expect(cluster.change('a', withLearners('abc', 'd'))).toEqual(inProgress)
    cluster.settle()
    expect(cluster.change('a', withLearners('abc', 'd'))).toMatchObject({ type: 'appended', index: 2 })
  })

  it('a membership change is refused until the previous change is committed', () => {
    const cluster = clusterWithLeader({ spares: ['d', 'e'] })
    cluster.network.isolate('a')
    expect(cluster.change('a', withLearners('abc', 'd'))).toMatchObject({ type: 'appended', index: 2 })
    expect(cluster.change('a', withLearners('abc', 'de'))).toEqual(inProgress)
    cluster.network.healAll()
    cluster.run(4)
    expect(cluster.change('a', withLearners('abc', 'de'))).toMatchObject({ type: 'appended', index: 3 })
  })

  it('a membership change adds or removes at most one voter', () => {
    const cluster = clusterWithLeader({ spares: ['d', 'e'] })
    expect(() => cluster.change('a', configurationOf(['a', 'b', 'c', 'd', 'e']))).toThrow(/majorities/)
    expect(() => clusterWithLeader().change('a', withLearners('a', 'bc'))).toThrow(/majorities/)
  })

  it('the leader counts a new voter as soon as the configuration is appended', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    cluster.network.isolate('c')
    cluster.network.isolate('d')
    cluster.change('a', configurationOf(['a', 'b', 'c', 'd']))
    cluster.settle()
    // Two members have the entry. That was a majority of three voters, but is none of four.
    expect(cluster.raft('b').log.savedIndex).toBe(2)
    expect(cluster.raft('a').log.commitIndex).toBe(1)
    cluster.network.healAll()
    cluster.run(4)
    expect(cluster.raft('a').log.commitIndex).toBe(2)
  })

  it('the leader stops counting a removed voter, even if that member still responds', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('b')
    cluster.change('a', configurationOf(['a', 'b']))
    cluster.settle()
    expect(cluster.raft('c').log.savedIndex).toBe(2)
    expect(cluster.raft('a').log.commitIndex).toBe(1)
  })

  it('a membership change is rolled back when another leader overwrites its entry', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    cluster.network.isolate('a')
    cluster.change('a', withLearners('abc', 'd'))
    cluster.settle()
    expect(peers(cluster, 'a')).toBe('abc(d)')
    cluster.run(30, ['b', 'c'])
    cluster.network.healAll()
    cluster.run(4)
    expect(cluster.leader()).not.toBe('a')
    expect(peers(cluster, 'a')).toBe('abc')
    expect(cluster.raft('a').log.configurations).toHaveLength(1)
  })

  it('an uncommitted membership change is still in force after a restart', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    cluster.network.isolate('a')
    cluster.change('a', withLearners('abc', 'd'))
    cluster.finishSave('a')
    cluster.crash('a')
    cluster.restart('a')
    expect(peers(cluster, 'a')).toBe('abc(d)')
    expect(cluster.raft('a').log.commitIndex).toBeLessThan(2)
  })
})

describe('a learner', () => {
  it('a learner counts neither for check-quorum nor for the quorum of a read', () => {
    const answers: (number | undefined)[] = []
    const watch = (event: ClusterEvent): void => {
      if (event.type === 'read') answers.push(event.index)
    }
    const cluster = clusterWithLeader({ learners: ['d', 'e'], watch }, ['a', 'b', 'c', 'd', 'e'])
    cluster.crash('b')
    cluster.crash('c')
    const raft = cluster.raft('a')
    cluster.read('a')
    cluster.run(8)
    expect(raft.progress?.get('d')?.answeredRound).toBeGreaterThan(0)
    expect(answers).toEqual([])
    cluster.run(4)
    expect(raft.role).toBe('follower')
    expect(answers).toEqual([undefined])
  })

  it('a promoted learner counts in the quorum from its promotion on', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    cluster.change('a', withLearners('abc', 'd'))
    cluster.run(4)
    cluster.change('a', configurationOf(['a', 'b', 'c', 'd']))
    cluster.run(4)
    expect(peers(cluster, 'd')).toBe('abcd')
    cluster.crash('b')
    proposeSome(cluster, 1)
    cluster.settle()
    expect(cluster.raft('a').log.commitIndex).toBe(4)
    cluster.crash('c')
    proposeSome(cluster, 1)
    cluster.settle()
    // Two of four members are not a majority.
    expect(cluster.raft('a').log.commitIndex).toBe(4)
  })
})

describe('a removed member', () => {
  it('a removed member learns that its removal is committed, and then gets no more entries', () => {
    const cluster = clusterWithLeader()
    cluster.change('a', configurationOf(['a', 'b']))
    cluster.run(4)
    expect(cluster.raft('c').log.commitIndex).toBe(2)
    expect(cluster.raft('a').progress?.has('c')).toBe(false)
    proposeSome(cluster, 1)
    cluster.run(4)
    expect(cluster.raft('c').log.lastIndex).toBe(2)
  })

  it('a member that missed its removal does not disrupt the cluster (thesis 4.2.3) (rule 11)', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('c')
    cluster.change('a', configurationOf(['a', 'b']))
    cluster.run(30)
    expect(cluster.raft('a').progress?.has('c')).toBe(false)
    cluster.network.healAll()
    cluster.run(60)
    for (const id of ['a', 'b']) {
      expect(cluster.raft(id).status).toMatchObject({ term: 2, leader: 'a' })
    }
  })

  it('a leader that removes itself keeps leading until the change is committed, and then transfers leadership (thesis 4.2.2)', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('c')
    cluster.change('a', configurationOf(['b', 'c']))
    cluster.run(2)
    expect(cluster.raft('b').log.savedIndex).toBe(2)
    expect(cluster.raft('a').status).toMatchObject({ role: 'leader', savedIndex: 2, commitIndex: 1 })
    cluster.network.healAll()
    cluster.run(30)
    expect(['b', 'c']).toContain(cluster.leader())
    expect(cluster.raft('a').status).toMatchObject({ role: 'follower', commitIndex: 2 })
    proposeSome(cluster, 1, cluster.leader())
    cluster.run(60)
    expect(cluster.raft('a').role).toBe('follower')
    expect(['b', 'c']).toContain(cluster.leader())
  })

  it("a two-voter cluster regains a leader even if the old leader's self-removal never reached the other voter (thesis 4.2.2)", () => {
    const cluster = clusterWithLeader({}, ['a', 'b'])
    cluster.network.isolate('a')
    cluster.change('a', configurationOf(['b']))
    cluster.run(12)
    // b still has the configuration with two voters, and lacks an entry. So there can be no leader without a,
    // although a has no vote any more.
    expect(cluster.leader()).toBeUndefined()
    cluster.network.healAll()
    cluster.run(60)
    expect(cluster.leader()).toBe('b')
    expect(peers(cluster, 'b')).toBe('b')
    expect(cluster.raft('a').role).toBe('follower')
  })
})
