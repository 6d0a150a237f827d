// Tests what a node reports about the other members, and about the cluster time.

import { describe, expect, it } from 'vitest'
import { ClusterView } from '../../../src/node/health/cluster-view.ts'
import type { PeerMessage } from '../../../src/node/transport.ts'
import { timeAgo } from '../../../src/protocol/time-ago.ts'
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
  const clock = { now: 0, suspendedMs: 0, wall: 1_000_000 }
  const view = new ClusterView({
    self: 'a',
    clock: {
      ...realClock,
      monotonic: () => clock.now,
      sinceBoot: () => clock.now + clock.suspendedMs,
      wall: () => clock.wall,
    },
  })
  const shown = () => view.memberStatuses({ members, own: status({ role: 'leader' }), connected: () => true })
  return { clock, view, shown }
}

/** Returns the commit index and the term of the observing node. */
const own = (commitIndex: number) => ({ commitIndex, term: 3, role: 'follower' }) as const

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

  it.each([5_000_000, -5_000_000])(
    "takes the median of the members' clocks, so that one wrong clock barely moves the cluster time (rule 23): off by %i ms",
    (off) => {
      const { clock, view } = setUp()
      view.onStatus('b', status({ clock: 1_000_000 + off }), own(10))
      view.onStatus('c', status({ clock: 1_000_010 }), own(10))
      clock.now = 500
      clock.wall += 500
      expect(Math.abs((view.nextEntryTime(members, 0) ?? 0) - 1_000_505)).toBeLessThanOrEqual(5)
    },
  )

  it('derives no cluster time from its own clock alone, or from outdated statuses', () => {
    const { clock, view } = setUp()
    expect(view.nextEntryTime(members, 0)).toBeUndefined()
    view.onStatus('b', status({ clock: 1_000_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(1_000_000)
    // From then on the node counts the time by itself.
    clock.now = 3001
    expect(view.clockOffsets(members)).toEqual({ clock: undefined, time: undefined })
    expect(view.nextEntryTime(members, 0)).toBe(1_003_001)
  })

  it('reports the clock skew as unknown while no members are known', () => {
    const { view } = setUp()
    expect(view.clockOffsets([])).toEqual({ clock: undefined, time: undefined })
  })

  it.each([
    ['no other count', undefined, 995_100],
    ['a higher count', 998_000, 998_100],
    ['a count between the clocks', 990_000, 990_100],
    ['a count just over a second above its clock', 401_001, 401_101],
    ['a count that agrees with its clock', 401_000, 995_100],
  ])(
    "a new leader follows one clock that is behind only as far as a member's count does (rule 23): %s",
    (_, time, expected) => {
      const { clock, view } = setUp()
      view.onStatus('c', status({ time: 995_000 }), own(10))
      view.forgetNonMembers(members.slice(0, 2))
      view.onStatus('b', status({ clock: 400_000, ...(time && { time }) }), own(10))
      clock.now += 100
      clock.wall += 100
      expect(view.nextEntryTime(members, 0)).toBe(expected)
    },
  )

  it('a new leader does not continue from counts that are above all clocks (rule 23)', () => {
    const { view } = setUp()
    view.onStatus('b', status({ time: 1_010_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(1_000_000)
  })

  it('the lowest count backs the lower of two middle clocks (rule 23)', () => {
    const { view } = setUp()
    const four = [...members, ...members.slice(0, 1).map((member) => ({ ...member, peer: 'd' }))]
    view.onStatus('b', status({ time: 995_000 }), own(10))
    view.onStatus('c', status({ clock: 400_000, time: 990_000 }), own(10))
    view.onStatus('d', status({ clock: 400_000, time: 995_000 }), own(10))
    expect(view.nextEntryTime(four, 0)).toBe(990_000)
  })

  it('a count does not lower the start of a new leader below the median (rule 23)', () => {
    const { view } = setUp()
    view.onStatus('b', status({ time: 1_000_000 }), own(10))
    view.onStatus('c', status({ clock: 400_000, time: 990_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(1_000_000)
  })

  it('the count of a member that has gone silent does not back a clock that is behind (rule 23)', () => {
    const { clock, view } = setUp()
    view.onStatus('c', status({ clock: 400_000, time: 990_000 }), own(10))
    clock.now += 4000
    clock.wall += 4000
    view.onStatus('b', status({ clock: 400_000, time: 1_004_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(1_004_000)
  })

  it.each([
    ['a learner', { voter: false }, { clock: 400_000 }, 990_000],
    ['a member whose clock is ahead of it', { voter: false }, { clock: 9_000_000 }, 995_000],
    ['a node that is not a member', { peer: 'd' }, { clock: 400_000 }, 995_000],
  ] as const)(
    'whether a count backs a clock that is behind depends on its sender (rule 23): %s',
    (_, member, sent, expected) => {
      const { view } = setUp()
      const third = members.slice(2).map((one) => ({ ...one, ...member }))
      view.onStatus('b', status({ clock: 400_000, time: 995_000 }), own(10))
      view.onStatus('c', status({ ...sent, time: 990_000 }), own(10))
      expect(view.nextEntryTime([...members.slice(0, 2), ...third], 0)).toBe(expected)
    },
  )

  it('the count of a member that campaigns backs its clock too (rule 23)', () => {
    const { view } = setUp()
    view.onStatus('c', status({ time: 995_000 }), own(10))
    view.forgetNonMembers(members.slice(0, 2))
    view.onStatus('b', status({ role: 'candidate', clock: 400_000, time: 990_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(990_000)
  })

  it('a new leader takes the lower of two middle clocks if no node has counted (rule 23)', () => {
    const { view } = setUp()
    view.onStatus('b', status({ clock: 9_000_000 }), own(10))
    expect(view.nextEntryTime(members, 0)).toBe(1_000_000)
  })

  it('adopts the cluster time that the leader reports, so that the next leader continues from it (rule 23)', () => {
    const { clock, view } = setUp()
    view.onStatus('b', status({ role: 'leader', clock: 9_000_000, time: 1_000_000 }), own(10))
    view.onStatus('c', status({ clock: 9_000_000, time: 9_000_000 }), own(10))
    clock.now = 1000
    expect(view.timeForPeers('leader')).toBe(1_001_000)
    expect(view.clockOffsets(members).time).toBe(1_001_000 - 9_001_000)
  })

  it.each([
    ['ahead', 1_005_000],
    ['behind', 995_000],
  ])(
    "a deposed leader adopts its successor's cluster time only after it has stepped down: the successor is %s (rule 23)",
    (_, time) => {
      const { clock, view } = setUp()
      view.onStatus('b', status({ role: 'leader', time: 1_000_000 }), own(10))
      view.onStatus('c', status({ role: 'leader', term: 5, time }), {
        commitIndex: 10,
        term: 4,
        role: 'leader',
      })
      expect(view.nextEntryTime(members, 1_000_000)).toBe(1_000_000)
      clock.now = 20
      view.onRoleChange({ role: 'follower', term: 5, leader: undefined })
      expect(view.timeForPeers('leader')).toBe(time + 20)
    },
  )

  it('adds the time that this machine was suspended to the cluster time that a new leader reported before (rule 23)', () => {
    const { clock, view } = setUp()
    view.onStatus('b', status({ role: 'leader', time: 1_000_000 }), own(10))
    const leading = { commitIndex: 10, term: 4, role: 'leader' } as const
    view.onStatus('c', status({ role: 'leader', term: 5, time: 1_005_000 }), leading)
    clock.suspendedMs = 3_600_000
    view.onRoleChange({ role: 'follower', term: 5, leader: undefined })
    expect(view.timeForPeers('leader')).toBe(4_605_000)
  })

  it('a deposed leader discards the cluster time that its successor reported if a still later term has begun (rule 23)', () => {
    const { view } = setUp()
    view.onStatus('b', status({ role: 'leader', time: 1_000_000 }), own(10))
    view.onStatus('c', status({ role: 'leader', term: 5, time: 1_005_000 }), {
      ...own(10),
      term: 4,
      role: 'leader',
    })
    view.onRoleChange({ role: 'follower', term: 6, leader: undefined })
    expect(view.timeForPeers('leader')).toBe(1_000_000)
  })
})

describe('a relative time such as "10 minutes ago"', () => {
  const minute = 60_000

  /**
   * Returns a function that lets `minutes` pass, and sets the clocks of the other two members `ahead` by some
   * minutes. The function returns the cluster times that the durations in `ago` refer to then.
   */
  function setUpJump() {
    const { clock, view } = setUp()
    const start = 1000 * minute
    return (minutes: number, ahead: readonly [number, number], ago: readonly number[] = []) => {
      clock.now += minutes * minute
      const time = start + clock.now
      clock.wall = time
      view.onStatus('b', status({ role: 'leader', clock: time + ahead[0] * minute, time }), own(10))
      view.onStatus('c', status({ clock: time + ahead[1] * minute }), own(10))
      view.compareClocks(members)
      return ago.map((one) => (timeAgo({ time, clockJump: view.clockJump }, one * minute) - start) / minute)
    }
  }

  it("counts a forward jump of most members' clocks as time that has passed", () => {
    const step = setUpJump()
    step(0, [0, 0])
    expect(step(5, [20, 20], [2, 10, 25, 30])).toEqual([3, 0, 0, -5])
    // The cluster time has caught up with half of the jump.
    expect(step(105, [10, 10], [115, 130])).toEqual([0, -10])
  })

  it('is not shifted by a single wrong clock, or by wrong clocks that were corrected', () => {
    const step = setUpJump()
    step(0, [0, 0])
    expect(step(1, [20, 0], [10])).toEqual([-9])
    step(0, [20, 20])
    expect(step(0, [0, 0], [10])).toEqual([-9])
    step(0, [-20, -20])
    expect(step(0, [0, 0], [10])).toEqual([-9])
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

describe('the estimate of the wall-clock time', () => {
  const right = 10_000_000
  const behind = 6_400_000
  const ahead = 13_600_000

  it.each<[string, string, Record<string, number>, (readonly number[])?]>([
    ['ignores the wrong clock of this node', 'abc', { a: behind, b: right, c: right }, [right, right]],
    ['ignores the wrong clock of a peer', 'abc', { a: right, b: ahead, c: right }, [right, right]],
    ['lies between the clocks of two voters', 'ab', { a: ahead, b: right }, [right, ahead]],
    ['lies between the two known clocks of three voters', 'abc', { a: right, c: behind }, [behind, right]],
    ["ignores a read replica's own clock", 'bc', { a: ahead, b: right, c: right }, [right, right]],
    ['follows the clock of the only voter', 'b', { a: ahead, b: right }, [right, right]],
    ['is unknown if only one of several voters has reported', 'abc', { a: right }],
    ['is unknown without voters', '', { a: right }],
  ])("is computed from the voters' clocks: the estimate %s", (_, voters, { a = 0, ...others }, range) => {
    const { clock, view } = setUp()
    clock.wall = a
    for (const [peer, time] of Object.entries(others)) view.onStatus(peer, status({ clock: time }), own(10))
    const present = members.map((member) => ({ ...member, voter: voters.includes(member.peer) }))
    expect(view.realTime(present)).toEqual(range && { earliest: range[0], latest: range[1] })
  })
})

it('ignores the cluster time that a leader of an earlier term reports (rule 23)', () => {
  const { view } = setUp()
  view.onStatus('b', status({ role: 'leader', time: 1_000_000 }), own(10))
  view.onStatus('c', status({ role: 'leader', term: 2, time: 1_005_000 }), own(10))
  expect(view.timeForPeers('leader')).toBe(1_000_000)
})
