// Tests when a leader announces what it has saved, and when a follower then commits by itself (rule 40).

import { describe, expect, it } from 'vitest'
import { assert } from '../../src/raft/assert.ts'
import type { MemberId, Message } from '../../src/raft/types.ts'
import { bytes, clusterWithLeader } from './cluster-with-leader.ts'
import { register } from './corrections.ts'
import type { RaftCluster, RaftClusterOptions } from './raft-cluster.ts'

/** `a` leads term 2. Entry 2 has registered every start, and all members have committed it. */
function setUp(members = 'abc', options: Partial<RaftClusterOptions> = {}) {
  const announced: string[] = []
  const reads: (number | undefined)[] = []
  const cluster = clusterWithLeader(
    {
      ...options,
      tuning: { mayAnnounceSaves: () => true, appendBytes: 1e6, windowBytes: 1e6, ...options.tuning },
      watch: (event) => {
        if (event.type === 'read') reads.push(event.index)
        if (event.type === 'sent' && event.message.type === 'saved')
          announced.push(`${event.message.index} to ${event.message.to}`)
      },
    },
    [...members],
  )
  register(cluster, 'a')
  cluster.settle()
  const commitIndexOf = (id: MemberId) => cluster.raft(id).log.commitIndex
  /** A client of `id` writes, and the leader saves the entry. */
  const writeAt = (id: MemberId, data = bytes('one')) => {
    cluster.propose('a', data, [id])
    cluster.finishSave('a')
  }
  return { cluster, announced, reads, commitIndexOf, writeAt }
}

function deliverAll(cluster: RaftCluster, from: MemberId, to: MemberId): void {
  while (cluster.network.inFlight(from, to).length > 0) cluster.deliver(from, to)
}

/** The announcement that `a` would send to `b` now. */
function announcementOf(cluster: RaftCluster, index: number): Extract<Message, { type: 'saved' }> {
  const log = cluster.raft('a').log.member('b')?.log
  assert(log !== undefined, 'the log of b is named')
  return { type: 'saved', from: 'a', to: 'b', term: 2, index, log }
}

describe('a leader announces its saves (rule 40)', () => {
  it('after its own sync, to the follower whose client waits, instead of a commit message', () => {
    const { cluster, announced } = setUp()
    cluster.propose('a', bytes('one'), ['b'])
    expect(announced).toEqual([])
    cluster.finishSave('a')
    expect(announced).toEqual(['3 to b'])
    deliverAll(cluster, 'a', 'b')
    cluster.finishSave('b')
    deliverAll(cluster, 'b', 'a')
    expect(cluster.raft('a').log.commitIndex).toBe(3)
    expect(cluster.network.inFlight('a', 'b')).toEqual([])
  })

  it('also with two voters', () => {
    const { announced, writeAt } = setUp('ab')
    writeAt('b')
    expect(announced).toEqual(['3 to b'])
  })

  it.for([
    ['with four voters', 'abcd', {}],
    ['to a learner', 'abcd', { learners: ['b'] }],
    ['while a member may not understand it', 'abc', { tuning: { mayAnnounceSaves: () => false } }],
  ] as const)('not %s, where the follower gets a commit message', ([, members, options]) => {
    const { cluster, announced, commitIndexOf, writeAt } = setUp(members, options)
    writeAt('b')
    cluster.settle()
    expect(announced).toEqual([])
    expect(commitIndexOf('b')).toBe(3)
  })

  it('not while the configuration that makes the two a majority is uncommitted', () => {
    const { cluster, announced, writeAt } = setUp('abcd')
    cluster.change('a', { members: cluster.configurationOf('a').members.slice(0, 3) })
    cluster.finishSave('a')
    writeAt('b')
    expect(announced).toEqual([])
  })

  it('not before an entry of its term is committed, because deferred reads wait only for the commit index', () => {
    const { cluster, announced } = setUp()
    cluster.transfer('a', 'b')
    deliverAll(cluster, 'a', 'b')
    cluster.finishSave('b')
    deliverAll(cluster, 'b', 'c')
    cluster.finishSave('c')
    deliverAll(cluster, 'c', 'b')
    // c acknowledges only the entries of the last term.
    cluster.inject({ type: 'appended', from: 'c', to: 'b', term: 3, matchIndex: 2 })
    cluster.propose('b', bytes('one'), ['c'])
    cluster.finishSave('b')
    cluster.finishSave('b')
    expect([cluster.raft('b').progress?.get('c')?.state, announced]).toEqual(['replicate', []])
  })

  it('not after it has removed itself', () => {
    const { cluster, announced, writeAt } = setUp('abcd')
    cluster.change('a', { members: cluster.configurationOf('a').members.slice(1) })
    cluster.settle()
    writeAt('b')
    expect(announced).toEqual([])
  })

  it('not behind a large write, for which reads would have to wait', () => {
    const { cluster, announced, writeAt } = setUp()
    writeAt('b', new Uint8Array(16 * 1024 - 32))
    writeAt('b')
    expect(announced).toEqual(['3 to b'])
    cluster.settle()
    writeAt('b')
    expect(announced.at(-1)).toBe('5 to b')
  })

  it('not to a follower that has disconnected', () => {
    const { cluster, announced } = setUp()
    cluster.propose('a', bytes('one'), ['b'])
    cluster.finishSave('a')
    cluster.disconnect('a', 'b')
    cluster.propose('a', bytes('two'), ['b'])
    cluster.finishSave('a')
    expect(announced).toEqual(['3 to b'])
  })
})

describe('a follower commits announced entries (rule 40)', () => {
  it('after its own sync, before the leader knows', () => {
    const { cluster, commitIndexOf, writeAt } = setUp()
    writeAt('b')
    deliverAll(cluster, 'a', 'b')
    expect(commitIndexOf('b')).toBe(2)
    cluster.finishSave('b')
    expect([commitIndexOf('a'), commitIndexOf('b')]).toEqual([2, 3])
  })

  it('also if the announcement overtakes the entry, and no further than the announcement', () => {
    const { cluster, commitIndexOf, writeAt } = setUp()
    writeAt('b')
    cluster.deliver('a', 'b', 1)
    cluster.propose('a', bytes('not saved by the leader'), ['b'])
    deliverAll(cluster, 'a', 'b')
    cluster.finishSave('b')
    cluster.finishSave('b')
    expect([cluster.raft('b').log.savedIndex, commitIndexOf('b')]).toEqual([4, 3])
  })

  it('not in a later term, in which it may have voted without them', () => {
    const { cluster, commitIndexOf, writeAt } = setUp()
    writeAt('b')
    deliverAll(cluster, 'a', 'b')
    cluster.inject({ type: 'heartbeatAnswer', from: 'c', to: 'b', term: 3, round: 0 })
    cluster.finishSave('b')
    expect(commitIndexOf('b')).toBe(2)
  })

  it.for([{ id: 'another log' }, { start: 0, nonce: 0 }, { nonce: 99 }])(
    'not if the announcement names another log or start: %j',
    (other) => {
      const { cluster, commitIndexOf, writeAt } = setUp()
      writeAt('c')
      deliverAll(cluster, 'a', 'b')
      cluster.finishSave('b')
      const announcement = announcementOf(cluster, 3)
      cluster.inject({ ...announcement, log: { ...announcement.log, ...other } })
      expect(commitIndexOf('b')).toBe(2)
    },
  )

  it('not those that an earlier process on its log has saved, and this one has not compared', () => {
    const { cluster, commitIndexOf, writeAt } = setUp()
    writeAt('c')
    deliverAll(cluster, 'a', 'b')
    cluster.finishSave('b')
    cluster.crash('b')
    cluster.restart('b')
    const { id, starts, nonces } = cluster.node('b').disk.identity
    const log = { id, start: starts, nonce: nonces[0] ?? 0, boot: 0 }
    cluster.inject({
      type: 'heartbeat',
      from: 'a',
      to: 'b',
      term: 2,
      isLogNamed: true,
      round: 1,
      commitIndex: 2,
    })
    cluster.inject({ ...announcementOf(cluster, 3), log })
    expect(commitIndexOf('b')).toBe(2)
  })

  it('and they survive a leader that then loses its log', () => {
    const { cluster, commitIndexOf, writeAt } = setUp()
    writeAt('b')
    cluster.lose('a', 'c')
    deliverAll(cluster, 'a', 'b')
    cluster.crash('a')
    cluster.loseLog('a', { keepsState: false })
    cluster.restart('a')
    cluster.finishSave('b')
    expect(commitIndexOf('b')).toBe(3)
    cluster.run(40)
    expect(cluster.leader()).toBe('b')
    expect(cluster.raft('c').log.term(3)).toBe(2)
  })
})

describe('a read (rule 40)', () => {
  it('waits for the announced index at every member, and the leader lets that member commit it too', () => {
    const { cluster, announced, reads, writeAt } = setUp()
    writeAt('b')
    cluster.read('c')
    cluster.deliver('c', 'a')
    deliverAll(cluster, 'a', 'c')
    expect(reads).toEqual([3])
    expect(announced).toEqual(['3 to b', '3 to c'])
  })

  it('waits for the highest announced index, also at the leader and after a lower announcement', () => {
    const { cluster, announced, reads, writeAt } = setUp('abc', { tuning: { windowBytes: 1 } })
    writeAt('b')
    deliverAll(cluster, 'a', 'b')
    cluster.finishSave('b')
    deliverAll(cluster, 'b', 'a')
    writeAt('b')
    // The window of c is full, so the leader has sent it only entry 3.
    for (const id of ['c', 'c', 'a']) {
      cluster.read(id)
      deliverAll(cluster, 'c', 'a')
    }
    deliverAll(cluster, 'a', 'c')
    deliverAll(cluster, 'c', 'a')
    expect(announced).toEqual(['3 to b', '4 to b', '3 to c'])
    expect(reads).toEqual([4, 4, 4])
  })

  it('keeps the term of its confirmation when the response arrives in a later term', () => {
    const { cluster, reads, writeAt } = setUp()
    writeAt('b')
    cluster.read('c')
    cluster.deliver('c', 'a')
    cluster.inject({ type: 'heartbeatAnswer', from: 'b', to: 'c', term: 3, round: 0 })
    // The observer checks that the leader of the read's term has announced its index.
    deliverAll(cluster, 'a', 'c')
    expect(reads).toEqual([3])
  })

  it('at a learner gets the commit of the announced index without waiting for a tick', () => {
    const { cluster, commitIndexOf, writeAt } = setUp('abcd', { learners: ['d'] })
    writeAt('b')
    cluster.read('d')
    cluster.deliver('d', 'a')
    cluster.settle()
    expect(commitIndexOf('d')).toBe(3)
  })

  it('does not wait for a write that was not announced', () => {
    const { cluster, reads } = setUp()
    cluster.propose('a', bytes('one'), [])
    cluster.finishSave('a')
    cluster.read('c')
    cluster.deliver('c', 'a')
    deliverAll(cluster, 'a', 'c')
    expect(reads).toEqual([2])
  })
})
