// Tests what a replica may do after its state machine is lost (`safety.md`, rule 8), and how a leader treats
// a restarted member.

import { describe, expect, it } from 'vitest'
import { clusterWithLeader, proposeSome } from './cluster-with-leader.ts'
import type { ClusterEvent, RaftCluster, RaftClusterOptions } from './raft-cluster.ts'

describe('a replica that has lost its state machine but still has its log (rule 8)', () => {
  /** Returns a cluster in which `c` has the complete log but no state machine, and gets no snapshot. */
  function withLostState(options: Partial<RaftClusterOptions> = {}): RaftCluster {
    const cluster = clusterWithLeader(options)
    cluster.node('c').snapshotsPaused = true
    cluster.loseState('c')
    return cluster
  }

  it('a replica without a state machine acknowledges entries for the quorum, and applies none (rule 8)', () => {
    const cluster = withLostState()
    cluster.crash('b')
    proposeSome(cluster, 2)
    cluster.run(4)
    expect(cluster.raft('a').log.commitIndex).toBe(3)
    expect(cluster.raft('c').status).toMatchObject({ commitIndex: 3, appliedIndex: 1, isStateLost: true })
  })

  it('a replica without a state machine still votes (rule 8)', () => {
    const cluster = withLostState()
    cluster.crash('a')
    cluster.run(40)
    expect(cluster.leader()).toBe('b')
  })

  it('a replica abandons the running apply when it loses its state machine', () => {
    const cluster = clusterWithLeader()
    cluster.node('c').snapshotsPaused = true
    cluster.node('c').appliesPaused = true
    proposeSome(cluster, 2)
    cluster.run(4)
    expect(cluster.node('c').applying).toBeDefined()
    cluster.loseState('c')
    cluster.node('c').appliesPaused = false
    cluster.run(4)
    expect(cluster.raft('c').log.appliedIndex).toBe(1)
  })

  it('a leader transfers leadership when it loses its state machine (rule 8)', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').snapshotsPaused = true
    cluster.loseState('a')
    cluster.run(10)
    expect(cluster.raft('a').role).toBe('follower')
    expect(['b', 'c']).toContain(cluster.leader())
  })

  it('a replica without a state machine campaigns only as a last resort, and then transfers leadership (rule 8)', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').snapshotsPaused = true
    cluster.crash('c')
    cluster.network.isolate('b')
    // Only a has this entry on its disk. So b cannot win an election without it.
    proposeSome(cluster, 1)
    cluster.settle()
    cluster.loseState('a')
    cluster.run(12)
    cluster.network.healAll()
    expect(cluster.leader()).toBeUndefined()
    cluster.run(15)
    expect(cluster.raft('a').role).toBe('follower')
    expect(cluster.leader()).toBeUndefined()
    cluster.run(60)
    expect(cluster.leader()).toBe('b')
    expect(cluster.raft('b').log.term(2)).toBe(2)
    expect(cluster.raft('a').status).toMatchObject({ isStateLost: true, role: 'follower' })
  })

  it('a replica applies the entries that it missed when a state machine that was thought lost proves intact (rule 8)', () => {
    const applied: number[] = []
    const watch = (event: ClusterEvent): void => {
      if (event.type !== 'applied' || event.member !== 'c') return
      applied.push(...event.entries.map(({ index }) => index))
    }
    const cluster = withLostState({ watch })
    cluster.node('c').disk.appliedIndex = 1
    applied.length = 0
    proposeSome(cluster, 3)
    cluster.run(4)
    expect(cluster.raft('c').log.appliedIndex).toBe(1)
    cluster.regainState('c')
    cluster.settle()
    expect(cluster.raft('c').status).toMatchObject({ isStateLost: false, appliedIndex: 4 })
    expect(applied).toEqual([2, 3, 4])
  })

  it('a replica without a state machine accepts a snapshot of entries that it had already applied (rule 8)', () => {
    const cluster = withLostState()
    cluster.node('c').snapshotsPaused = false
    cluster.run(2)
    expect(cluster.raft('c').status).toMatchObject({ isStateLost: false, appliedIndex: 1, baseIndex: 1 })
  })

  it('a replica that lost its state machine still has none after a restart', () => {
    const cluster = withLostState()
    cluster.crash('c')
    cluster.restart('c')
    proposeSome(cluster, 1)
    cluster.run(4)
    expect(cluster.raft('c').status).toMatchObject({ isStateLost: true, commitIndex: 2, appliedIndex: 0 })
  })
})

describe('a restarted member', () => {
  it("the leader resets a restarted member's match index, and replicates to the member again once it responds", () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('b')
    cluster.network.slow('c', 'a')
    const raft = cluster.raft('a')
    proposeSome(cluster, 1)
    raft.onPeerRestarted('c')
    expect(raft.progress?.get('c')).toMatchObject({ state: 'probe', matchIndex: 0 })
    cluster.network.heal('c', 'a')
    cluster.run(4)
    expect(raft.progress?.get('c')).toMatchObject({ state: 'replicate', matchIndex: 2 })
    expect(raft.log.commitIndex).toBe(2)
  })

  it('the leader stops replicating to an unreachable removed member, even if that member restarts meanwhile', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('c')
    const { members } = cluster.bootstrapRecord
    cluster.change('a', { members: members.filter(({ peer }) => peer !== 'c') })
    const raft = cluster.raft('a')
    raft.onPeerRestarted('c')
    expect(raft.progress?.get('c')?.removedAtIndex).toBe(2)
    cluster.run(20)
    expect(raft.progress?.has('c')).toBe(false)
  })
})
