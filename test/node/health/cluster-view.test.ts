// Tests what a node reports about the other members.

import { describe, expect, it } from 'vitest'
import { ClusterView } from '../../../src/node/health/cluster-view.ts'
import type { PeerMessage } from '../../../src/node/transport.ts'
import type { Member } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'

type Status = Extract<PeerMessage, { type: 'status' }>

const members: Member[] = ['a', 'b', 'c'].map((peer) => ({
  peer,
  id: `n-${peer}`,
  http: '',
  p2p: '',
  voter: true,
  since: 0,
  commandVersion: 1,
}))

function status(changes: Partial<Status> = {}): Status {
  return {
    type: 'status',
    version: '1.0.0',
    role: 'follower',
    term: 3,
    commitIndex: 10,
    lastApplied: 10,
    clock: 1_000_000,
    freeBytes: 1,
    alarms: [],
    http: '',
    p2p: '',
    commandVersion: 1,
    configurationIndex: 0,
    repairing: false,
    ...changes,
  }
}

function setUp() {
  const clock = { now: 0 }
  const view = new ClusterView({
    self: 'a',
    clock: { ...realClock, monotonic: () => clock.now },
  })
  const shown = () => view.memberStatuses({ members, own: status({ role: 'leader' }), connected: () => true })
  return { clock, view, shown }
}

/** Returns the commit index of the observing node. */
const own = (commitIndex: number) => ({ commitIndex })

describe("a node's view of the other members", () => {
  it("shows this node's own status, and members that have sent no status as unknown", () => {
    const { shown } = setUp()
    expect(shown()).toMatchObject([
      { id: 'n-a', role: 'leader', self: true, healthy: true, lag: 0 },
      { id: 'n-b', role: 'unknown', self: false, healthy: false, lag: undefined },
      { id: 'n-c', role: 'unknown', healthy: false },
    ])
  })

  it('shows the role of a member as unknown if it claims to be the leader of an earlier term', () => {
    const { view, shown } = setUp()
    view.onStatus('b', status({ role: 'leader', term: 2 }), own(10))
    expect(shown()[1]).toMatchObject({ role: 'unknown', term: 2, lastApplied: 10 })
    view.onStatus('b', status({ role: 'follower', term: 2 }), own(10))
    expect(shown()[1]).toMatchObject({ role: 'follower' })
  })

  it('remembers the applied index of a silent member for a minute', () => {
    const { clock, view, shown } = setUp()
    view.onStatus('b', status({ lastApplied: 7 }), own(10))
    clock.now += 59_999
    view.onStatus('c', status({ lastApplied: 9 }), own(10))
    expect(shown()[1]).toMatchObject({ role: 'unknown' })
    expect(view.recentAppliedIndexes()).toEqual([7, 9])
    expect(view.recentAppliedIndexes(members.filter(({ peer }) => peer === 'b'))).toEqual([9])
    clock.now += 2
    expect(view.recentAppliedIndexes()).toEqual([9])
  })

  it("reports a member's lag as this node's commit index minus the member's applied index", () => {
    const { view, shown } = setUp()
    view.onStatus('b', status({ commitIndex: 8, lastApplied: 7 }), own(9))
    expect(shown()[1]).toMatchObject({ lag: 2, lastApplied: 7 })
  })

  it('shows a member as unknown once its status is older than three seconds', () => {
    const { clock, view, shown } = setUp()
    view.onStatus('b', status(), own(10))
    clock.now = 3001
    expect(shown()[1]).toMatchObject({ role: 'unknown', healthy: false })
  })

  it('shows a member with alarms as unhealthy', () => {
    const { view, shown } = setUp()
    view.onStatus('c', status({ alarms: ['disk'] }), own(10))
    expect(shown()[2]).toMatchObject({ healthy: false, alarms: ['disk'] })
  })
})

it("reports the lag of the slowest member until that member's status is outdated", () => {
  const { clock, view } = setUp()
  view.onStatus('b', status({ lastApplied: 4 }), own(12))
  clock.now = 1000
  view.onStatus('c', status({ lastApplied: 9 }), own(10))
  expect(view.maxLag).toBe(8)
  clock.now = 3001
  expect(view.maxLag).toBe(1)
  clock.now = 4001
  expect(view.maxLag).toBe(0)
})
