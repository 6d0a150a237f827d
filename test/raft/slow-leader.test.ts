// Tests how the core replaces a leader whose entries do not get through.

import { describe, expect, it } from 'vitest'
import { bytes, clusterWithLeader } from './cluster-with-leader.ts'

/** Returns a cluster in which `a` has just begun a transfer to `b`, with an entry that reaches nobody. */
function stuckTransfer({ ledTicks = 40, isThirdDown = false } = {}) {
  const cluster = clusterWithLeader()
  if (isThirdDown) cluster.network.isolate('c')
  cluster.run(ledTicks)
  for (const to of isThirdDown ? ['b'] : ['b', 'c']) cluster.network.thin('a', to)
  cluster.propose('a', bytes('one'))
  cluster.transfer('a', 'b')
  return cluster
}

describe('a transfer that times out with uncommitted entries (rule 14)', () => {
  it.each([
    [{}, 'b'],
    [{ isThirdDown: true }, 'a'],
    [{ ledTicks: 0 }, 'a'],
  ])('goes ahead, unless the leader is needed or new: %j', (options, leader) => {
    const cluster = stuckTransfer(options)
    cluster.run(12)
    expect(cluster.leader()).toBe(leader)
  })

  it('keeps the former leader from campaigning for three election timeouts', () => {
    const cluster = stuckTransfer()
    cluster.run(9)
    cluster.network.isolate('a')
    cluster.run(25, ['a'])
    expect(cluster.raft('a').role).toBe('follower')
    cluster.run(20, ['a'])
    expect(cluster.raft('a').role).toBe('preCandidate')
  })
})

it('a follower takes over from a live leader, but only if it may campaign (rule 14)', () => {
  const cluster = clusterWithLeader()
  cluster.loseState('b')
  expect(['a', 'b', 'c'].map((id) => cluster.raft(id).takeOver())).toEqual([false, false, true])
  // Any input makes the cluster carry out the actions of the campaign.
  cluster.heard('c', 'b')
  cluster.settle()
  expect(cluster.leader()).toBe('c')
})

it.each([
  { isReceiving: false, ticks: 30 },
  { isReceiving: true, ticks: 300 },
])('a leader waits a bounded time for a log to grow (rule 14): %j', ({ isReceiving, ticks }) => {
  const speeds = { isSlow: () => false, isFaster: () => true, isReceiving: () => isReceiving }
  const cluster = clusterWithLeader({ tuning: { speeds } })
  for (const to of ['b', 'c']) cluster.network.thin('a', to)
  cluster.propose('a', bytes('one'))
  cluster.run(ticks - 2)
  expect(cluster.leader()).toBe('a')
  cluster.run(4)
  expect(cluster.leader()).toBe('b')
})
