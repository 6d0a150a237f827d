// Tests elections in a simulated cluster, by section of the paper and thesis: terms and votes (5.1, 5.2,
// 5.4.1), check-quorum and leader stickiness (6.2), and pre-vote (9.6).

import { describe, expect, it } from 'vitest'
import type { Entry, MemberId, Message } from '../../src/raft/types.ts'
import { RaftCluster, type RaftClusterOptions } from './raft-cluster.ts'
import { configurationOf } from './raft-node.ts'

const abc = ['a', 'b', 'c'] as const

/** A member's election timeout depends on its position in the list, so `a` times out first. */
function clusterOf(members: readonly MemberId[], options: Partial<RaftClusterOptions> = {}): RaftCluster {
  return new RaftCluster({
    members,
    random: (member) => members.indexOf(member) / members.length,
    ...options,
  })
}

/** Returns a cluster in which `a` leads term 2, and all members have its no-op entry. */
function clusterWithLeader(options: Partial<RaftClusterOptions> = {}): RaftCluster {
  const cluster = clusterOf(abc, options)
  cluster.run(12)
  expect(cluster.leader()).toBe('a')
  return cluster
}

const requestVote = (
  from: MemberId,
  to: MemberId,
  term: number,
  more: { transfer?: boolean } = {},
): Message => ({
  type: 'requestVote',
  from,
  to,
  term,
  lastIndex: 100,
  lastTerm: 100,
  transfer: false,
  ...more,
})

/**
 * Whether the last message in flight from one member to another grants a vote. Undefined if that message is
 * not a vote.
 */
function answer(cluster: RaftCluster, from: MemberId, to: MemberId): boolean | undefined {
  const last = cluster.network.inFlight(from, to).at(-1)
  return last?.type === 'vote' ? last.granted : undefined
}

/**
 * Ticks one member for an election timeout without delivering messages, so that it no longer considers any
 * leader alive.
 */
function forgetLeader(cluster: RaftCluster, id: MemberId): void {
  for (let tick = 0; tick < cluster.tuning.electionTicks; tick++) cluster.tick(id)
}

describe('terms (5.1)', () => {
  it('a leader steps down when any response carries a later term', () => {
    const cluster = clusterWithLeader()
    cluster.inject({ type: 'appended', from: 'b', to: 'a', term: 7, matchIndex: 1 })
    expect(cluster.raft('a').status).toMatchObject({ role: 'follower', term: 7, leader: undefined })
  })

  it('a follower responds with its own term to the appends and heartbeats of a stale leader', () => {
    const cluster = clusterWithLeader()
    const { length } = cluster.network.inFlight('b', 'a')
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 1,
      prevIndex: 0,
      prevTerm: 0,
      commitIndex: 0,
      entries: [],
    })
    cluster.inject({
      type: 'heartbeat',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 1,
      round: 9,
      commitIndex: 0,
    })
    const answers = cluster.network.inFlight('b', 'a').slice(length)
    expect(answers).toMatchObject([
      { type: 'heartbeatAnswer', term: 2, round: 0 },
      { type: 'heartbeatAnswer', term: 2, round: 0 },
    ])
  })

  it('a follower ignores messages of an earlier term', () => {
    const cluster = clusterWithLeader()
    const late: Entry = { type: 'noop', index: 1, term: 1 }
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'c',
      to: 'b',
      term: 1,
      prevIndex: 0,
      prevTerm: 0,
      commitIndex: 1,
      entries: [late],
    })
    cluster.inject({ type: 'commit', from: 'c', to: 'b', term: 1, commitIndex: 1 })
    cluster.inject({ type: 'timeoutNow', from: 'c', to: 'b', term: 1 })
    expect(cluster.raft('b').status).toMatchObject({ role: 'follower', term: 2, leader: 'a', lastIndex: 1 })
    expect(cluster.raft('b').log.term(1)).toBe(2)
  })
})

describe('votes (5.2)', () => {
  it('a voter grants its vote only to the first candidate of a term, and again if that candidate retries', () => {
    const cluster = clusterOf(abc)
    forgetLeader(cluster, 'c')
    cluster.inject(requestVote('a', 'c', 5))
    cluster.finishSave('c')
    expect(answer(cluster, 'c', 'a')).toBe(true)
    cluster.inject(requestVote('b', 'c', 5))
    expect(answer(cluster, 'c', 'b')).toBe(false)
    cluster.inject(requestVote('a', 'c', 5))
    expect(answer(cluster, 'c', 'a')).toBe(true)
  })

  it('a voter sends its vote only after the vote is durable', () => {
    const cluster = clusterOf(abc)
    forgetLeader(cluster, 'c')
    cluster.inject(requestVote('a', 'c', 5))
    expect(answer(cluster, 'c', 'a')).toBeUndefined()
    cluster.finishSave('c')
    expect(answer(cluster, 'c', 'a')).toBe(true)
  })

  it('a voter remembers its vote after a restart', () => {
    const cluster = clusterOf(abc)
    forgetLeader(cluster, 'c')
    cluster.inject(requestVote('a', 'c', 5))
    cluster.crash('c', { kept: true })
    cluster.restart('c')
    forgetLeader(cluster, 'c')
    cluster.inject(requestVote('b', 'c', 5))
    expect(answer(cluster, 'c', 'b')).toBe(false)
  })

  it('a leader that steps down within its term keeps its vote for itself', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('a')
    for (let tick = 0; tick < 10; tick++) cluster.tick('a')
    expect(cluster.raft('a').role).toBe('follower')
    cluster.network.healAll()
    cluster.inject(requestVote('c', 'a', 2))
    expect(answer(cluster, 'a', 'c')).toBe(false)
  })

  it('a candidate does not count votes that belong to another election', () => {
    const cluster = clusterOf(abc)
    for (const peer of ['b', 'c']) cluster.network.slow(peer, 'a')
    cluster.run(10)
    // First the pre-votes of both for term 2 arrive. Their votes for term 2 arrive later, when a is a
    // candidate in term 3.
    cluster.deliver('b', 'a')
    cluster.settle()
    expect(cluster.raft('a').status).toMatchObject({ role: 'candidate', term: 2 })
    cluster.inject({
      type: 'vote',
      from: 'b',
      to: 'a',
      term: 1,
      preVote: false,
      askedTerm: 1,
      granted: true,
    })
    cluster.inject({ type: 'vote', from: 'c', to: 'a', term: 1, preVote: true, askedTerm: 2, granted: true })
    cluster.inject({ type: 'vote', from: 'c', to: 'a', term: 1, preVote: true, askedTerm: 3, granted: true })
    expect(cluster.raft('a').status).toMatchObject({ role: 'candidate', term: 2 })
    cluster.inject({
      type: 'vote',
      from: 'c',
      to: 'a',
      term: 2,
      preVote: false,
      askedTerm: 2,
      granted: true,
    })
    expect(cluster.raft('a').role).toBe('leader')
  })

  it('a sole voter becomes leader as soon as its own vote is durable, and not before', () => {
    const cluster = clusterOf(['a'])
    cluster.tick('a')
    expect(cluster.raft('a').role).toBe('candidate')
    cluster.finishSave('a')
    expect(cluster.raft('a').role).toBe('leader')
    expect(cluster.raft('a').log.commitIndex).toBe(0)
    cluster.finishSave('a')
    expect(cluster.raft('a').log.commitIndex).toBe(1)
  })

  it('a learner neither counts in an election nor campaigns', () => {
    const cluster = clusterOf(abc, { learners: ['c'] })
    cluster.run(12)
    expect(cluster.leader()).toBe('a')
    cluster.crash('a')
    cluster.run(60)
    expect(cluster.leader()).toBeUndefined()
    expect(cluster.raft('c').role).toBe('follower')
  })

  it('a split vote is resolved at the next election timeout', () => {
    const cluster = clusterOf(['a', 'b'])
    // A former leader asks each of them to campaign at once.
    cluster.inject({ type: 'timeoutNow', from: 'b', to: 'a', term: 1 })
    cluster.inject({ type: 'timeoutNow', from: 'a', to: 'b', term: 1 })
    cluster.settle()
    expect(cluster.leader()).toBeUndefined()
    cluster.run(12)
    expect(cluster.leader()).toBe('a')
  })

  it('a candidate becomes a follower when it hears from the leader of its term', () => {
    const cluster = clusterOf(abc)
    cluster.network.cut('a', 'b')
    cluster.network.slow('a', 'c')
    cluster.tick('a')
    cluster.inject({ type: 'timeoutNow', from: 'b', to: 'a', term: 1 })
    expect(cluster.raft('a').status).toMatchObject({ role: 'candidate', term: 2 })
    cluster.inject({
      type: 'heartbeat',
      isLogNamed: false,
      from: 'c',
      to: 'a',
      term: 2,
      round: 1,
      commitIndex: 0,
    })
    expect(cluster.raft('a').status).toMatchObject({ role: 'follower', term: 2, leader: 'c' })
  })
})

describe('the log of a candidate (5.4.1)', () => {
  const cases = [
    {
      lastTerm: 2,
      lastIndex: 1,
      granted: false,
      why: 'an older last term, even if the log of the voter is shorter',
    },
    { lastTerm: 2, lastIndex: 9, granted: false, why: 'an older last term, however long its log' },
    { lastTerm: 3, lastIndex: 2, granted: false, why: 'the same last term and a shorter log' },
    { lastTerm: 3, lastIndex: 3, granted: true, why: 'the same last position' },
    { lastTerm: 3, lastIndex: 4, granted: true, why: 'the same last term and a longer log' },
    { lastTerm: 4, lastIndex: 1, granted: true, why: 'a later last term, however short its log' },
  ]
  for (const { lastTerm, lastIndex, granted, why } of cases) {
    it(`a candidate ${granted ? 'wins' : 'loses'} a vote and a pre-vote with ${why}`, () => {
      const entries = [1, 2, 3].map((term, at): Entry => ({ type: 'noop', index: at + 1, term }))
      const disks = new Map([['c', { hardState: { term: 4, votedFor: undefined }, entries }]])
      const cluster = clusterOf(abc, { disks })
      forgetLeader(cluster, 'c')
      cluster.inject({ type: 'preVote', from: 'a', to: 'c', term: 5, lastIndex, lastTerm })
      expect(answer(cluster, 'c', 'a')).toBe(granted)
      cluster.inject({ ...requestVote('a', 'c', 5), lastIndex, lastTerm } as Message)
      cluster.finishSave('c')
      expect(answer(cluster, 'c', 'a')).toBe(granted)
      // The voter adopts the candidate's term, whether or not it grants the vote.
      expect(cluster.raft('c').term).toBe(5)
    })
  }
})

describe('check-quorum, and refusing votes while a leader is alive (6.2)', () => {
  it('a leader steps down when it has not heard from a majority for an election timeout', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('a')
    for (let tick = 0; tick < 9; tick++) cluster.tick('a')
    expect(cluster.raft('a').role).toBe('leader')
    cluster.tick('a')
    expect(cluster.raft('a').status).toMatchObject({ role: 'follower', leader: undefined, term: 2 })
  })

  it('a leader does not step down while a large message from a follower is still arriving', () => {
    const cluster = clusterWithLeader()
    cluster.network.isolate('a')
    for (let tick = 0; tick < 40; tick++) {
      cluster.tick('a')
      cluster.heard('a', 'c')
    }
    expect(cluster.raft('a').role).toBe('leader')
  })

  it('a replica with a live leader refuses votes and pre-votes, and keeps its term (rule 11)', () => {
    const cluster = clusterWithLeader()
    for (const to of ['a', 'b']) {
      cluster.inject({ type: 'preVote', from: 'c', to, term: 9, lastIndex: 100, lastTerm: 100 })
      expect(answer(cluster, to, 'c')).toBe(false)
      cluster.inject(requestVote('c', to, 9))
      expect(answer(cluster, to, 'c')).toBe(false)
      expect(cluster.raft(to).term).toBe(2)
    }
  })

  it('a replica grants its vote despite a live leader if the election is part of a leadership transfer (rule 11)', () => {
    const cluster = clusterWithLeader()
    for (const to of ['a', 'b']) {
      cluster.inject(requestVote('c', to, 3, { transfer: true }))
      cluster.finishSave(to)
      expect(answer(cluster, to, 'c')).toBe(true)
    }
  })

  it('a newly started member refuses votes for the minimum election timeout (rule 11)', () => {
    const cluster = clusterOf(abc)
    for (let tick = 0; tick < 9; tick++) cluster.tick('b')
    cluster.inject(requestVote('a', 'b', 5))
    expect(answer(cluster, 'b', 'a')).toBe(false)
    cluster.tick('b')
    cluster.inject(requestVote('a', 'b', 5))
    cluster.finishSave('b')
    expect(answer(cluster, 'b', 'a')).toBe(true)
  })

  it('a new cluster elects its first leader without waiting for an election timeout', () => {
    const cluster = clusterOf(abc, { tuning: { isNewCluster: true } })
    cluster.run(cluster.tuning.failoverTicks)
    expect(cluster.leader()).toBe('a')
  })

  it('a follower grants pre-votes as soon as its leader disconnects, but not if another peer does (rule 12)', () => {
    const cluster = clusterWithLeader()
    cluster.disconnect('b', 'c')
    cluster.inject({ type: 'preVote', from: 'c', to: 'b', term: 3, lastIndex: 100, lastTerm: 100 })
    expect(answer(cluster, 'b', 'c')).toBe(false)
    cluster.disconnect('b', 'a')
    cluster.inject({ type: 'preVote', from: 'c', to: 'b', term: 3, lastIndex: 100, lastTerm: 100 })
    expect(answer(cluster, 'b', 'c')).toBe(true)
  })
})

describe('a follower that postpones its campaign for another candidate (rule 12)', () => {
  it('a follower whose disk write hangs still stops following a leader that has gone silent', () => {
    const cluster = clusterWithLeader({ tuning: { saveStallTicks: 20 } })
    cluster.node('b').savesPaused = true
    cluster.propose('a', new Uint8Array(1))
    cluster.settle()
    cluster.crash('a')
    forgetLeader(cluster, 'b')
    cluster.inject({ type: 'preVote', from: 'c', to: 'b', term: 3, lastIndex: 100, lastTerm: 100 })
    expect(answer(cluster, 'b', 'c')).toBe(true)
    expect(cluster.raft('b').leader).toBe('a')
    // The save stalls after ten more ticks.
    cluster.run(10 + cluster.tuning.deferTicks, ['b'])
    expect(cluster.raft('b').leader).toBeUndefined()
  })
})

describe('the immediate pre-vote after the leader disconnects (rule 12)', () => {
  /** Disconnects all members from `a`, and returns the members that start a pre-vote at once. */
  function asking(cluster: RaftCluster, why = { byUs: false }): MemberId[] {
    const others = cluster.members.filter((id) => id !== 'a')
    for (const id of others) cluster.disconnect(id, 'a', why)
    return others.filter((id) => cluster.raft(id).role !== 'follower')
  }

  it('the follower with the lowest id starts the failover, whatever the order in the configuration', () => {
    expect(asking(clusterWithLeader({ members: ['a', 'c', 'b'] }))).toEqual(['b'])
  })

  it('a learner starts no election when the leader disconnects, and still reports that node as its leader', () => {
    const cluster = clusterOf(['a', 'b', 'c', 'd'], { learners: ['b'] })
    cluster.run(12)
    expect(asking(cluster)).toEqual(['c'])
    expect(cluster.raft('b').leader).toBe('a')
  })

  it('a follower starts no early election if it has closed the connection to the leader itself', () => {
    expect(asking(clusterWithLeader(), { byUs: true })).toEqual([])
  })

  it('a follower that has lost its state machine starts no early election when the leader disconnects (rule 8)', () => {
    const cluster = clusterWithLeader()
    cluster.loseState('b')
    expect(asking(cluster)).toEqual([])
  })

  it('a follower whose disk write hangs starts no early election when the leader disconnects (rule 14)', () => {
    const cluster = clusterWithLeader()
    cluster.node('b').savesPaused = true
    cluster.propose('a', new Uint8Array(1))
    cluster.settle()
    cluster.run(cluster.tuning.saveStallTicks)
    expect(asking(cluster)).toEqual([])
  })

  it('the only remaining voter elects itself after the leader has removed itself and crashed', () => {
    const cluster = clusterWithLeader({ members: ['a', 'b'] })
    cluster.change('a', configurationOf(['b']))
    cluster.deliver('a', 'b')
    cluster.crash('a')
    cluster.disconnect('b', 'a')
    cluster.settle()
    expect(cluster.leader()).toBe('b')
  })
})

describe('pre-votes (9.6)', () => {
  it('a pre-vote changes neither term nor vote, and writes nothing to disk', () => {
    const cluster = clusterOf(abc)
    cluster.network.isolate('a')
    for (let tick = 0; tick < 60; tick++) cluster.tick('a')
    expect(cluster.raft('a').status).toMatchObject({ role: 'preCandidate', term: 1 })
    expect(cluster.node('a').saving).toBeUndefined()
    forgetLeader(cluster, 'b')
    cluster.network.healAll()
    cluster.inject({ type: 'preVote', from: 'c', to: 'b', term: 9, lastIndex: 100, lastTerm: 100 })
    expect(answer(cluster, 'b', 'c')).toBe(true)
    expect(cluster.raft('b').term).toBe(1)
    expect(cluster.node('b').saving).toBeUndefined()
  })

  it('a voter grants pre-votes to any number of candidates, and delays its own campaign after each (rule 12)', () => {
    const cluster = clusterOf(abc)
    forgetLeader(cluster, 'c')
    for (const from of ['a', 'b']) {
      cluster.inject({ type: 'preVote', from, to: 'c', term: 2, lastIndex: 0, lastTerm: 0 })
      expect(answer(cluster, 'c', from)).toBe(true)
    }
    cluster.disconnect('c', 'a')
    // c would start a pre-vote after 13 ticks. But it granted a pre-vote at tick 10, so it waits until tick
    // 15.
    for (let tick = 0; tick < 4; tick++) cluster.tick('c')
    expect(cluster.raft('c').role).toBe('follower')
    cluster.tick('c')
    expect(cluster.raft('c').role).toBe('preCandidate')
  })

  it('of several simultaneous pre-candidates the one with the lowest id wins, without a split vote', () => {
    const cluster = clusterOf(abc, { random: () => 0 })
    cluster.run(10)
    expect(cluster.raft('a').status).toMatchObject({ role: 'leader', term: 2 })
  })

  it('the replica with the lowest id wins the election when several replicas start their pre-votes at the same tick', () => {
    const members = ['a', 'b', 'c', 'd', 'e']
    const cluster = clusterOf(members, { random: (member) => (member === 'a' ? 0 : 0.3) })
    // a starts its pre-vote at tick 10. The others would start at tick 11, but defer until tick 15 and then
    // all start together.
    for (const peer of members.slice(1)) cluster.network.cut(peer, 'a')
    cluster.run(10 + cluster.tuning.deferTicks)
    expect(cluster.raft('b').status).toMatchObject({ role: 'leader', term: 2 })
  })

  it('a voter refuses a pre-vote for a term that is not newer, and responds with its current term', () => {
    const cluster = clusterOf(abc, {
      disks: new Map([['c', { hardState: { term: 5, votedFor: undefined }, entries: [] }]]),
    })
    forgetLeader(cluster, 'c')
    cluster.inject({ type: 'preVote', from: 'a', to: 'c', term: 5, lastIndex: 0, lastTerm: 0 })
    expect(cluster.network.inFlight('c', 'a').at(-1)).toMatchObject({
      type: 'vote',
      granted: false,
      term: 5,
      askedTerm: 5,
    })
  })
})
