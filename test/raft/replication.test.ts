// Tests replication (5.3, 5.4.2, 10.2.1), reads (6.4), leadership transfer (3.10) and hanging disks (rule
// 14). The numbers are sections of the Raft paper and thesis.

import { describe, expect, it } from 'vitest'
import type { Entry, MemberId, Message } from '../../src/raft/types.ts'
import { type ClusterEvent, RaftCluster, type RaftClusterOptions } from './raft-cluster.ts'

const abc = ['a', 'b', 'c'] as const

/** Returns a cluster in which `a` leads term 2, and all members have its no-op entry at index 1. */
function clusterWithLeader(
  options: Partial<RaftClusterOptions> = {},
  members: readonly MemberId[] = abc,
): RaftCluster {
  const random = (member: MemberId) => members.indexOf(member) / members.length
  const cluster = new RaftCluster({ members, random, ...options })
  cluster.run(12)
  expect(cluster.leader()).toBe('a')
  return cluster
}

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)

function types(messages: readonly Message[]): string[] {
  return messages.map(({ type }) => type)
}

describe('replication (5.3)', () => {
  it('all members apply an entry in order once a majority has saved it', () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two', 'three']) cluster.propose('a', bytes(text))
    cluster.settle()
    for (const id of abc) {
      expect(cluster.raft(id).status).toMatchObject({
        lastIndex: 4,
        commitIndex: 4,
        appliedIndex: 4,
      })
    }
  })

  it('the leader sends a new commit index at once to followers whose clients wait, and later to the others', () => {
    const cluster = clusterWithLeader()
    // The leader announces the first commit after a quiet tick to all followers.
    cluster.propose('a', bytes('first'), [])
    cluster.settle()
    const told = () => ['b', 'c'].map((id) => cluster.raft(id).status.commitIndex)
    cluster.propose('a', bytes('one'), ['b'])
    cluster.settle()
    expect(told()).toEqual([3, 2])
    cluster.propose('a', bytes('two'), [])
    cluster.settle()
    expect(told()).toEqual([3, 3])
    cluster.tick('a')
    cluster.settle()
    expect(told()).toEqual([4, 4])
    cluster.propose('a', bytes('three'), [])
    cluster.settle()
    expect(told()).toEqual([4, 4])
    // A read also triggers the announcement, because it waits at its member until all earlier commits are
    // applied there.
    cluster.read('c')
    cluster.settle()
    expect(told()[1]).toBe(5)
  })

  it('the leader sends a new commit index to all followers at once only for the first write after an idle period', () => {
    const cluster = clusterWithLeader({ tuning: { heartbeatTicks: 9 } })
    const write = (meanwhile = () => {}) => {
      cluster.propose('a', bytes('one'), [])
      meanwhile()
      cluster.settle()
      return ['b', 'c'].map((id) => cluster.raft(id).status.commitIndex)
    }
    cluster.run(2)
    expect(write()).toEqual([2, 2])
    expect(write(() => cluster.tick('a'))).toEqual([2, 2])
    expect(write()).toEqual([3, 3])
    cluster.run(2)
    expect(write()).toEqual([5, 5])
  })

  it('refuses proposals at a non-leader', () => {
    expect(clusterWithLeader().propose('b', bytes('one'))).toEqual({ type: 'refused', reason: 'not-leader' })
  })

  it('a follower commits no further than the entries that it has matched with the leader', () => {
    const cluster = clusterWithLeader()
    const entry: Entry = { type: 'noop', index: 2, term: 2 }
    // b has an entry of its own, beyond those that the leader of term 3 knows to match.
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 2,
      prevIndex: 1,
      prevTerm: 2,
      commitIndex: 1,
      entries: [entry],
    })
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'c',
      to: 'b',
      term: 3,
      prevIndex: 1,
      prevTerm: 2,
      commitIndex: 9,
      entries: [],
    })
    expect(cluster.raft('b').log.commitIndex).toBe(1)
    expect(cluster.raft('b').log.lastIndex).toBe(2)
  })

  it('a follower acknowledges only up to the last entry of an append, even if its log is longer', () => {
    const cluster = clusterWithLeader()
    const entry: Entry = { type: 'noop', index: 2, term: 2 }
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 2,
      prevIndex: 1,
      prevTerm: 2,
      commitIndex: 1,
      entries: [entry],
    })
    cluster.finishSave('b')
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 2,
      prevIndex: 1,
      prevTerm: 2,
      commitIndex: 1,
      entries: [],
    })
    expect(
      cluster.network
        .inFlight('b', 'a')
        .map((message) => (message.type === 'appended' ? message.matchIndex : message.type)),
    ).toEqual([2, 1])
  })

  it('accepts a duplicate or late append without losing later entries', () => {
    const cluster = clusterWithLeader()
    cluster.propose('a', bytes('one'))
    cluster.network.duplicate('a', 'b')
    cluster.settle()
    cluster.propose('a', bytes('two'))
    cluster.settle()
    const late: Message = {
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 2,
      prevIndex: 0,
      prevTerm: 0,
      commitIndex: 0,
      entries: [],
    }
    cluster.inject(late)
    expect(cluster.raft('b').log.lastIndex).toBe(3)
  })

  it('ignores late or duplicate acknowledgements and rejections (etcd#20418)', () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two']) cluster.propose('a', bytes(text))
    cluster.settle()
    const progress = cluster.raft('a').progress?.get('b')
    const before = { matchIndex: 3, nextIndex: 4, state: 'replicate' }
    expect(progress).toMatchObject(before)
    for (const matchIndex of [3, 1, 2]) {
      cluster.inject({ type: 'appended', from: 'b', to: 'a', term: 2, matchIndex })
      expect(progress).toMatchObject(before)
    }
    const rejection = { type: 'appendRejected', from: 'b', to: 'a', term: 2 } as const
    cluster.inject({ ...rejection, prevIndex: 2, hintIndex: 0, hintTerm: 0 })
    expect(progress).toMatchObject(before)
    expect(cluster.network.inFlight('a', 'b')).toEqual([])
  })

  it('the leader ignores an acknowledgement beyond the end of its own log', () => {
    const cluster = clusterWithLeader()
    cluster.inject({ type: 'appended', from: 'b', to: 'a', term: 2, matchIndex: 50 })
    expect(cluster.raft('a').progress?.get('b')?.matchIndex).toBe(1)
  })

  it('the leader does not resend its log when a follower rejects a delayed append from an earlier term', () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two', 'three']) cluster.propose('a', bytes(text))
    cluster.settle()
    for (const [from, to] of [
      ['a', 'b'],
      ['b', 'a'],
    ] as const) {
      cluster.transfer(from, to)
      cluster.settle()
    }
    expect(cluster.raft('a').status).toMatchObject({ role: 'leader', term: 4 })
    cluster.propose('a', bytes('four'))
    cluster.lose('a', 'b')
    cluster.inject({
      type: 'append',
      isLogNamed: false,
      from: 'a',
      to: 'b',
      term: 2,
      prevIndex: 7,
      prevTerm: 2,
      commitIndex: 1,
      entries: [],
    })
    const before = cluster.raft('a').progress?.get('b')?.nextIndex
    cluster.settle()
    expect(cluster.raft('a').progress?.get('b')).toMatchObject({ state: 'replicate', nextIndex: before })
  })
})

describe('a re-elected leader', () => {
  it('a re-elected leader ignores acknowledgements, rejections and heartbeat responses of its earlier term', () => {
    const cluster = clusterWithLeader()
    for (const [from, to] of [
      ['a', 'b'],
      ['b', 'a'],
    ] as const) {
      cluster.transfer(from, to)
      cluster.settle()
    }
    cluster.network.cut('a', 'b')
    cluster.propose('a', bytes('one'))
    cluster.settle()
    const before = { ...cluster.raft('a').progress?.get('b') }
    const late = { from: 'b', to: 'a', term: 2 } as const
    cluster.inject({ ...late, type: 'appended', matchIndex: 4 })
    cluster.inject({ ...late, type: 'appendRejected', prevIndex: 4, hintIndex: 0, hintTerm: 0 })
    cluster.inject({ ...late, type: 'heartbeatAnswer', round: 1 })
    expect(cluster.raft('a').status).toMatchObject({ role: 'leader', term: 4, lastIndex: 4 })
    expect({ ...cluster.raft('a').progress?.get('b') }).toEqual(before)
  })
})

describe('the commit rule (5.4.2, rule 5)', () => {
  it('the leader counts itself for a commit only when its own disk has the entry (rule 5)', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').savesPaused = true
    cluster.crash('c')
    cluster.propose('a', bytes('one'))
    cluster.settle()
    expect(cluster.raft('b').log.savedIndex).toBe(2)
    expect(cluster.raft('a').log.commitIndex).toBe(1)
    cluster.finishSave('a')
    expect(cluster.raft('a').log.commitIndex).toBe(2)
  })

  it('commits an entry that a majority of followers has saved, even before the leader has saved it', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').savesPaused = true
    cluster.propose('a', bytes('one'))
    cluster.settle()
    expect(cluster.raft('a').status).toMatchObject({ commitIndex: 2, savedIndex: 1, appliedIndex: 1 })
    expect(cluster.raft('b').status).toMatchObject({ commitIndex: 2, appliedIndex: 2 })
    cluster.node('a').savesPaused = false
    cluster.settle()
    expect(cluster.raft('a').log.appliedIndex).toBe(2)
  })

  it('the leader does not count learners for a commit', () => {
    const cluster = clusterWithLeader({ learners: ['d', 'e'] }, ['a', 'b', 'c', 'd', 'e'])
    cluster.crash('b')
    cluster.crash('c')
    cluster.propose('a', bytes('one'))
    cluster.settle()
    expect(cluster.raft('e').log.savedIndex).toBe(2)
    expect(cluster.raft('a').log.commitIndex).toBe(1)
  })
})

describe('pipelining (10.2.1)', () => {
  it('the leader sends entries before it has saved them, and sends more before any response arrives', () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two', 'three']) cluster.propose('a', bytes(text))
    expect(cluster.raft('a').log.savedIndex).toBe(1)
    expect(types(cluster.network.inFlight('a', 'b'))).toEqual(['append', 'append', 'append'])
  })

  it('batches the entries that arrive during a save into one write', () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two', 'three']) cluster.propose('a', bytes(text))
    expect(cluster.node('a').saving?.entries).toHaveLength(1)
    cluster.finishSave('a')
    expect(cluster.node('a').saving?.entries).toHaveLength(2)
  })

  it('the leader stops sending when the window is full, and resumes on acknowledgements (rule 25)', () => {
    const cluster = clusterWithLeader({ tuning: { windowBytes: 100, appendBytes: 50 } })
    for (let count = 0; count < 10; count++) cluster.propose('a', new Uint8Array(18))
    expect(cluster.network.inFlight('a', 'b')).toHaveLength(2)
    cluster.settle()
    expect(cluster.raft('b').log.commitIndex).toBe(11)
  })

  it("the leader resends from the follower's match index after a disconnect", () => {
    const cluster = clusterWithLeader()
    for (const text of ['one', 'two', 'three']) cluster.propose('a', bytes(text))
    cluster.disconnect('a', 'b')
    expect(cluster.network.inFlight('a', 'b')).toMatchObject([{ type: 'append', prevIndex: 1 }])
    cluster.settle()
    expect(cluster.raft('b').log.commitIndex).toBe(4)
  })
})

describe('reads (6.4, rule 19)', () => {
  function watched(members: readonly MemberId[] = abc, tuning: RaftClusterOptions['tuning'] = {}) {
    const answers = new Map<number, number | undefined>()
    const watch = (event: ClusterEvent) => {
      if (event.type === 'read') answers.set(event.id, event.index)
    }
    return { cluster: clusterWithLeader({ watch, tuning }, members), answers }
  }

  it('all waiting reads share one heartbeat round', () => {
    const { cluster, answers } = watched()
    const rounds = () => cluster.raft('a').progress?.get('b')?.answeredRound ?? 0
    const before = rounds()
    cluster.read('a')
    for (let count = 0; count < 5; count++) cluster.read('a')
    for (let count = 0; count < 3; count++) cluster.read('b')
    cluster.settle()
    expect(answers.size).toBe(9)
    // One round for the first read, one for all reads that came during that, and one for those that arrived
    // from b meanwhile.
    expect(rounds() - before).toBeLessThanOrEqual(4)
  })

  it('a sole voter confirms a read without a round trip', () => {
    const { cluster, answers } = watched(['a'])
    const id = cluster.read('a')
    expect(answers.get(id)).toBe(1)
  })

  it('a response to an earlier heartbeat round, or to a round that was never sent, confirms no read (rule 19)', () => {
    const { cluster, answers } = watched()
    cluster.read('a')
    const second = cluster.read('a')
    for (const round of [0, 1, 2, 50]) {
      cluster.inject({ type: 'heartbeatAnswer', from: 'b', to: 'a', term: 2, round })
    }
    expect(answers.has(second)).toBe(false)
    cluster.settle()
    expect(answers.get(second)).toBe(1)
  })

  it('a leader that was paused while the others elected a new leader confirms no read', () => {
    const answers: (number | undefined)[] = []
    const watch = (event: ClusterEvent): void => {
      if (event.type === 'read' && event.member === 'a') answers.push(event.index)
    }
    const cluster = clusterWithLeader({ watch })
    for (const peer of ['b', 'c']) cluster.network.slow(peer, 'a')
    cluster.run(30, ['b', 'c'])
    const next = cluster.leader() ?? 'nobody'
    expect(['b', 'c']).toContain(next)
    cluster.propose(next, bytes('meanwhile'))
    cluster.run(2, ['b', 'c'])
    // a resumes. It still considers itself leader, and thinks that a majority responded a moment ago.
    expect(cluster.raft('a').role).toBe('leader')
    cluster.read('a')
    expect(answers).toEqual([])
    cluster.network.healAll()
    cluster.run(2)
    expect(answers).toEqual([undefined])
  })

  it('a leader that steps down tells all waiting reads to retry, including those of followers', () => {
    const { cluster, answers } = watched([...abc, 'd', 'e'])
    cluster.network.cut('c', 'a')
    cluster.network.slow('a', 'b')
    const mine = cluster.read('a')
    const theirs = cluster.read('b')
    cluster.deliver('b', 'a')
    cluster.inject({
      type: 'vote',
      from: 'c',
      to: 'a',
      term: 5,
      preVote: true,
      askedTerm: 5,
      granted: false,
    })
    cluster.network.healAll()
    cluster.settle()
    expect([answers.has(mine), answers.get(mine)]).toEqual([true, undefined])
    expect([answers.has(theirs), answers.get(theirs)]).toEqual([true, undefined])
  })

  it.each([1, 3])(
    'the leader sends heartbeats before it answers a ReadIndex request from another term (rule 19): term %d',
    (term) => {
      const cluster = clusterWithLeader()
      cluster.inject({ type: 'readIndex', from: 'b', to: 'a', term, id: 1 })
      expect(types(cluster.network.inFlight('a', 'b'))).toEqual(['heartbeat'])
    },
  )

  it('the leader tells a read to retry at once if too many reads are waiting', () => {
    const { cluster, answers } = watched(abc, { maxReads: 2 })
    const ids = [1, 2, 3].map(() => cluster.read('a'))
    expect(ids.map((id) => answers.has(id))).toEqual([false, false, true])
    expect(answers.get(ids[2] ?? 0)).toBeUndefined()
    cluster.settle()
    expect(answers.get(ids[1] ?? 0)).toBe(1)
  })
})

describe('leadership transfer (3.10)', () => {
  it('tells the target of a transfer to campaign once it has caught up, and refuses proposals meanwhile', () => {
    const cluster = clusterWithLeader()
    cluster.network.slow('a', 'b')
    cluster.propose('a', bytes('one'))
    expect(cluster.transfer('a', 'b')).toBe(true)
    expect(cluster.propose('a', bytes('two'))).toEqual({ type: 'refused', reason: 'transferring' })
    expect(types(cluster.network.inFlight('a', 'b'))).not.toContain('timeoutNow')
    cluster.network.healAll()
    cluster.settle()
    expect(cluster.raft('b').status).toMatchObject({ role: 'leader', commitIndex: 3 })
  })

  it('the leader picks the connected voter with the longest log as the target of a leadership transfer', () => {
    const cluster = clusterWithLeader()
    cluster.network.cut('a', 'b')
    cluster.propose('a', bytes('one'))
    cluster.settle()
    expect(cluster.raft('a').bestSuccessor()).toBe('c')
    cluster.disconnect('a', 'c')
    expect(cluster.raft('a').bestSuccessor()).toBe('b')
  })
})

describe('a disk that hangs (rule 14)', () => {
  it('a leader whose disk hangs keeps sending heartbeats, and transfers leadership without waiting for the disk (rule 14)', () => {
    const cluster = clusterWithLeader()
    cluster.node('a').savesPaused = true
    cluster.propose('a', bytes('one'))
    cluster.run(9)
    expect(cluster.leader()).toBe('a')
    cluster.run(3)
    expect(cluster.leader()).toBe('b')
    expect(cluster.raft('a').leader).toBe('b')
  })

  it('a leader whose disk hangs steps down before check-quorum fails, if no voter can take over (rule 14)', () => {
    // The save stalls after half an election timeout, so check-quorum cannot be the reason for stepping down.
    const saveStallTicks = 5
    const isolatedLeader = ({ savesPaused }: { savesPaused: boolean }): RaftCluster => {
      const isolated = clusterWithLeader({ tuning: { saveStallTicks } })
      isolated.node('a').savesPaused = savesPaused
      isolated.propose('a', bytes('one'))
      isolated.settle()
      isolated.network.isolate('a')
      for (const peer of ['b', 'c']) isolated.disconnect('a', peer)
      isolated.run(saveStallTicks, ['a'])
      return isolated
    }
    expect(isolatedLeader({ savesPaused: false }).raft('a').role).toBe('leader')
    const cluster = isolatedLeader({ savesPaused: true })
    expect(cluster.raft('a').role).toBe('follower')
    cluster.network.healAll()
    for (let tick = 0; tick < 30; tick++) cluster.tick('a')
    expect(cluster.network.inFlight('a', 'b')).toEqual([])
  })

  it('a member whose disk hangs does not campaign, even on request, until a save succeeds (rule 14)', () => {
    const cluster = clusterWithLeader()
    cluster.node('b').savesPaused = true
    cluster.propose('a', bytes('one'))
    cluster.run(11)
    expect(cluster.raft('b').isDiskStalled).toBe(true)
    cluster.inject({ type: 'timeoutNow', from: 'a', to: 'b', term: 2 })
    expect(cluster.raft('b').role).toBe('follower')
    cluster.network.isolate('b')
    for (let tick = 0; tick < 30; tick++) cluster.tick('b')
    expect(cluster.raft('b').role).toBe('follower')
    cluster.finishSave('b')
    for (let tick = 0; tick < 15; tick++) cluster.tick('b')
    expect(cluster.raft('b').role).toBe('preCandidate')
  })
})
