// Tests log compaction, and snapshots for followers that need compacted entries (thesis 5; `safety.md`, rules
// 6 and 26).

import { describe, expect, it } from 'vitest'
import type { MemberId } from '../../src/raft/types.ts'
import { bytes, clusterWithLeader, proposeSome } from './cluster-with-leader.ts'
import type { ClusterEvent, RaftCluster } from './raft-cluster.ts'
import { configurationOf } from './raft-node.ts'

/**
 * Returns a cluster in which `a` and `b` reached index 6 while `c` was isolated, and `a` compacted its log up
 * to index 4. `c` is reconnected, but has received nothing yet.
 */
function withLaggingFollower(watch?: (event: ClusterEvent) => void): RaftCluster {
  const cluster = clusterWithLeader(watch === undefined ? {} : { watch })
  cluster.network.isolate('c')
  proposeSome(cluster, 5)
  cluster.run(4)
  cluster.compact('a', 4)
  cluster.network.healAll()
  return cluster
}

const sentTo = (cluster: RaftCluster, from: MemberId, to: MemberId): string[] =>
  cluster.network.inFlight(from, to).map(({ type }) => type)

/**
 * Delivers one heartbeat of `a` to `c`, and the answer back to `a`, but nothing else. Returns what `a` then
 * sends.
 */
function heartbeatOf(cluster: RaftCluster): string[] {
  cluster.network.slow('a', 'c')
  cluster.network.slow('c', 'a')
  for (let tick = 0; tick < cluster.tuning.heartbeatTicks; tick++) cluster.tick('a')
  for (const [from, to] of [
    ['a', 'c'],
    ['c', 'a'],
  ] as const) {
    while (cluster.network.inFlight(from, to).length > 0) cluster.deliver(from, to)
  }
  return sentTo(cluster, 'a', 'c')
}

describe('compaction', () => {
  it('compaction keeps the term and the configuration of the last removed entry', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    cluster.change('a', configurationOf(['a', 'b', 'c', 'd'], ['d']))
    proposeSome(cluster, 4)
    cluster.run(4)
    cluster.compact('a', 5)
    for (let starts = 0; starts < 2; starts++) {
      const { log } = cluster.raft('a')
      expect(log.base).toEqual({ index: 5, term: 2 })
      expect(log.term(5)).toBe(2)
      expect(log.term(4)).toBeUndefined()
      expect(log.configuration.configuration.members).toHaveLength(4)
      expect(log.lastIndex).toBe(6)
      cluster.crash('a')
      cluster.restart('a')
    }
  })

  it('refuses to compact entries that are not applied', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').appliesPaused = true
    proposeSome(cluster, 2)
    cluster.settle()
    expect(cluster.raft('a').status).toMatchObject({ commitIndex: 3, appliedIndex: 1 })
    expect(() => cluster.raft('a').compact(2)).toThrow(/only what is applied/)
  })

  it('accepts an append that starts with entries which were already compacted', () => {
    const cluster = clusterWithLeader()
    proposeSome(cluster, 3)
    cluster.run(4)
    const entries = cluster.raft('a').log.slice(3, 1000) ?? []
    cluster.compact('b', 4)
    cluster.network.slow('b', 'a')
    const append = { type: 'append', from: 'a', to: 'b', term: 2, isLogNamed: false, commitIndex: 4 } as const
    const next = { type: 'noop', index: 5, term: 2 } as const
    cluster.inject({ ...append, prevIndex: 1, prevTerm: 2, entries: [] })
    cluster.inject({ ...append, prevIndex: 2, prevTerm: 2, entries: [...entries, next] })
    cluster.settle()
    expect(cluster.raft('b').log.lastIndex).toBe(5)
    expect(cluster.network.inFlight('b', 'a')).toMatchObject([
      { type: 'appended', matchIndex: 1 },
      { type: 'appended', matchIndex: 5 },
    ])
  })
})

describe('a follower that needs compacted entries', () => {
  it('a follower that needs compacted entries is notified, installs a snapshot, and gets the later entries', () => {
    const wanted: number[] = []
    const cluster = withLaggingFollower((event) => {
      if (event.type === 'snapshot' && event.member === 'c') wanted.push(event.index)
    })
    cluster.run(4)
    expect(wanted).toContain(4)
    const { status } = cluster.raft('c')
    expect(status).toMatchObject({ lastIndex: 6, commitIndex: 6, appliedIndex: 6 })
    expect(status.baseIndex).toBeGreaterThanOrEqual(4)
    proposeSome(cluster, 1)
    cluster.settle()
    expect(cluster.raft('c').log.appliedIndex).toBe(7)
    expect(cluster.raft('a').progress?.get('c')).toMatchObject({ state: 'replicate', matchIndex: 7 })
  })

  it('a follower that waits for a snapshot gets no entries, and is notified again with every heartbeat', () => {
    const cluster = withLaggingFollower()
    cluster.node('c').snapshotsPaused = true
    cluster.run(6)
    expect(cluster.raft('a').progress?.get('c')?.state).toBe('snapshot')
    proposeSome(cluster, 3)
    expect(heartbeatOf(cluster)).toEqual(['snapshotNeeded'])
    expect(heartbeatOf(cluster)).toEqual(['snapshotNeeded'])
    expect(cluster.raft('c').log.lastIndex).toBe(1)
    expect(cluster.raft('a').log.commitIndex).toBeGreaterThan(1)
  })

  it('a follower needs no snapshot if it already has the last entry that the leader has compacted', () => {
    const cluster = clusterWithLeader()
    proposeSome(cluster, 3)
    cluster.run(4)
    cluster.network.slow('c', 'a')
    const question = { type: 'snapshotNeeded', from: 'a', to: 'c', term: 2, isLogNamed: false } as const
    cluster.inject({ ...question, index: 3 })
    expect(cluster.network.inFlight('c', 'a').at(-1)).toMatchObject({ type: 'appended', matchIndex: 3 })
    expect(cluster.node('c').wanted).toBeUndefined()
    cluster.inject({ ...question, index: 9 })
    expect(cluster.node('c').wanted).toBe(9)
  })

  it('a joining member learns the configuration from the snapshot', () => {
    const cluster = clusterWithLeader({ spares: ['d'] })
    proposeSome(cluster, 3)
    cluster.run(4)
    cluster.change('a', configurationOf(['a', 'b', 'c', 'd'], ['d']))
    cluster.network.isolate('d')
    cluster.run(4)
    for (const id of ['a', 'b', 'c']) cluster.compact(id, cluster.raft(id).log.appliedIndex)
    cluster.network.healAll()
    cluster.run(6)
    const { log } = cluster.raft('d')
    expect(log.base.index).toBe(5)
    expect(log.configuration.configuration.members.map(({ peer, voter }) => [peer, voter])).toEqual([
      ['a', true],
      ['b', true],
      ['c', true],
      ['d', false],
    ])
  })
})

describe('a snapshot install', () => {
  it('installing a snapshot keeps the log entries after the snapshot', () => {
    const cluster = clusterWithLeader()
    cluster.node('c').appliesPaused = true
    proposeSome(cluster, 3)
    cluster.run(4)
    proposeSome(cluster, 2)
    cluster.network.slow('b', 'a')
    cluster.network.slow('c', 'a')
    cluster.settle()
    // c has entries 5 and 6, which are not committed. A snapshot at index 4 must not remove them.
    cluster.loseState('c')
    cluster.node('c').savesPaused = true
    expect(cluster.offerSnapshot('c', 'a')).toBe(true)
    expect(cluster.node('c').installing).toMatchObject({ base: { index: 4 }, keepsLaterEntries: true })
    cluster.finishInstall('c')
    expect(cluster.raft('c').status).toMatchObject({ baseIndex: 4, appliedIndex: 4, lastIndex: 6 })
    expect(cluster.node('c').disk.entries.map(({ index }) => index)).toEqual([5, 6])
  })

  it("installing a snapshot clears a log that has a conflicting entry at the snapshot's index", () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('a')
    proposeSome(cluster, 6)
    cluster.settle()
    cluster.run(30, ['b', 'c'])
    const leader = cluster.leader() ?? 'nobody'
    expect(leader).not.toBe('a')
    proposeSome(cluster, 2, leader)
    cluster.run(4, ['b', 'c'])
    cluster.compact(leader, 4)
    cluster.node('a').snapshotsPaused = true
    cluster.network.healAll()
    cluster.run(6)
    cluster.node('a').savesPaused = true
    expect(cluster.raft('a').log.lastIndex).toBe(7)
    expect(cluster.offerSnapshot('a', leader)).toBe(true)
    expect(cluster.node('a').installing).toMatchObject({ base: { index: 4 }, keepsLaterEntries: false })
    cluster.finishInstall('a')
    expect(cluster.raft('a').status).toMatchObject({ baseIndex: 4, lastIndex: 4, commitIndex: 4 })
    expect(cluster.raft('a').log.base.term).toBe(cluster.raft(leader).log.term(4))
    expect(cluster.node('a').disk.entries).toEqual([])
  })

  it('refuses a snapshot if the state machine has already reached its index (rule 6)', () => {
    const cluster = clusterWithLeader()
    proposeSome(cluster, 3)
    cluster.run(4)
    expect(cluster.raft('c').log.appliedIndex).toBe(4)
    expect(cluster.offerSnapshot('c', 'a')).toBe(false)
    expect(cluster.node('c').installing).toBeUndefined()
  })

  it("a follower cancels a snapshot install if the entries that it is applying already reach the snapshot's index (rule 6)", () => {
    const cluster = clusterWithLeader()
    cluster.node('c').appliesPaused = true
    proposeSome(cluster, 1)
    cluster.run(4)
    expect(cluster.node('c').applying?.entries.at(-1)?.index).toBe(2)
    expect(cluster.offerSnapshot('c', 'a')).toBe(true)
    expect(cluster.raft('c').status.isSnapshotPending).toBe(true)
    cluster.finishApply('c')
    expect(cluster.node('c').installing).toBeUndefined()
    expect(cluster.raft('c').status).toMatchObject({
      isSnapshotPending: false,
      appliedIndex: 2,
      baseIndex: 0,
    })
  })

  it('a snapshot install waits for the running save, and blocks appends and saves until it is done', () => {
    const cluster = withLaggingFollower()
    cluster.node('c').snapshotsPaused = true
    cluster.run(4)
    cluster.node('c').savesPaused = true
    // Make c save a higher term at the moment when the snapshot arrives.
    cluster.inject({
      type: 'vote',
      from: 'b',
      to: 'c',
      term: 3,
      preVote: false,
      askedTerm: 2,
      granted: false,
    })
    expect(cluster.node('c').saving).toBeDefined()
    expect(cluster.offerSnapshot('c', 'a')).toBe(true)
    expect(cluster.node('c').installing).toBeUndefined()
    cluster.finishSave('c')
    expect(cluster.node('c').installing).toMatchObject({ base: { index: 6 } })
    const append = { type: 'append', from: 'b', to: 'c', term: 4, isLogNamed: false, commitIndex: 6 } as const
    cluster.inject({ ...append, prevIndex: 1, prevTerm: 2, entries: [{ type: 'noop', index: 2, term: 4 }] })
    expect(cluster.raft('c').status).toMatchObject({ term: 4, lastIndex: 1 })
    expect(cluster.node('c').saving).toBeUndefined()
    cluster.finishInstall('c')
    expect(cluster.raft('c').log.lastIndex).toBe(6)
    expect(cluster.node('c').saving?.hardState).toMatchObject({ term: 4 })
  })

  it('a follower acknowledges a snapshot only after it is installed', () => {
    const cluster = withLaggingFollower()
    cluster.node('c').snapshotsPaused = true
    cluster.run(6)
    cluster.node('c').savesPaused = true
    cluster.network.slow('c', 'a')
    cluster.offerSnapshot('c', 'a')
    const acknowledged = (): boolean => sentTo(cluster, 'c', 'a').includes('appended')
    expect(acknowledged()).toBe(false)
    cluster.finishInstall('c')
    expect(cluster.network.inFlight('c', 'a').at(-1)).toMatchObject({ type: 'appended', matchIndex: 6 })
  })

  it("installing a snapshot raises the replica's term to the snapshot's term", () => {
    const cluster = withLaggingFollower()
    cluster.node('c').snapshotsPaused = true
    cluster.network.isolate('c')
    cluster.transfer('a', 'b')
    cluster.run(4, ['a', 'b'])
    expect(cluster.leader()).toBe('b')
    expect(cluster.propose('b', bytes('of the next term'))).toMatchObject({ type: 'appended' })
    cluster.run(4, ['a', 'b'])
    for (let tick = 0; tick < 20 && cluster.raft('c').role === 'follower'; tick++) cluster.tick('c')
    expect(cluster.raft('c').status).toMatchObject({ role: 'preCandidate', term: 2 })
    expect(cluster.offerSnapshot('c', 'b')).toBe(true)
    expect(cluster.raft('c').status).toMatchObject({ role: 'follower', term: 3 })
    cluster.settle()
    expect(cluster.raft('c').log.base).toEqual({ index: 8, term: 3 })
    expect(cluster.node('c').disk.hardState.term).toBe(3)
  })

  it('a replica in a pre-vote becomes a follower again when it is offered a snapshot, and starts to install it', () => {
    const cluster = withLaggingFollower()
    cluster.network.isolate('c')
    for (let tick = 0; tick < 20 && cluster.raft('c').role === 'follower'; tick++) cluster.tick('c')
    expect(cluster.raft('c').status).toMatchObject({ role: 'preCandidate', term: 2 })
    expect(cluster.offerSnapshot('c', 'a')).toBe(true)
    expect(cluster.raft('c').status).toMatchObject({ role: 'follower', term: 2 })
    expect(cluster.node('c').installing).toMatchObject({ base: { index: 6 } })
  })

  it('a crash during a snapshot install leaves the log and the state unchanged (rule 6)', () => {
    const cluster = withLaggingFollower()
    cluster.node('c').snapshotsPaused = true
    cluster.run(4)
    cluster.node('c').savesPaused = true
    cluster.offerSnapshot('c', 'a')
    expect(cluster.node('c').installing).toBeDefined()
    cluster.crash('c')
    cluster.restart('c')
    expect(cluster.raft('c').status).toMatchObject({ baseIndex: 0, lastIndex: 1, isSnapshotPending: false })
    cluster.node('c').savesPaused = false
    cluster.node('c').snapshotsPaused = false
    cluster.run(12)
    expect(cluster.raft('c').log.appliedIndex).toBe(6)
  })
})
