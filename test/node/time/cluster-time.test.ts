// How a node counts the log time, where a new leader continues, and when the offset moves (rule 23).

import { describe, expect, it } from 'vitest'
import { ClusterTime } from '../../../src/node/time/cluster-time.ts'
import type { StatusMessage } from '../../../src/node/transport.ts'
import type { Member } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { type LoggedClocks, noClocks } from '../../../src/store/model/times.ts'

const hour = 3_600_000
/** The right time when a test begins. */
const start = 1_000 * hour

/** The node under test is `a`. Each peer's clock is right, unless its status says otherwise. */
function setUp(voters = 'abc') {
  const machine = { elapsedMs: 0, clockAheadMs: 0 }
  const lines: string[] = []
  const members = [...'abcd'].map(
    (peer): Member => ({
      peer,
      id: peer,
      http: '',
      p2p: '',
      voter: voters.includes(peer),
      since: 0,
      commandVersion: 1,
    }),
  )
  const time = new ClusterTime({
    self: 'a',
    clock: {
      ...realClock,
      sinceBoot: () => machine.elapsedMs,
      wall: () => start + machine.elapsedMs + machine.clockAheadMs,
    },
    logger: { info: (line: unknown) => void lines.push(String(line)) },
    members: () => members,
  })
  const hear = (peer: string, fields: Partial<StatusMessage> = {}) =>
    time.onStatus(peer, {
      role: 'follower',
      term: 5,
      clock: start + machine.elapsedMs,
      ...fields,
    } as StatusMessage)
  /** Leads term 6, after commands of term 4 that are an hour old. Returns the first time, less `start`. */
  const lead = (clocks: Partial<LoggedClocks> = {}) => {
    time.startCounting(6, { time: start - hour, clocks: { ...noClocks, term: 4, ...clocks } })
    const first = time.leaderTime(6)
    return first && first - start
  }
  return { machine, lines, time, hear, lead }
}

describe('the count of a follower (rule 23)', () => {
  it("continues from the leader's last status, whatever the clocks do", () => {
    const { machine, time, hear } = setUp()
    expect(time.count).toBeUndefined()
    hear('b', { role: 'leader', time: 5000, timeTerm: 5 })
    machine.elapsedMs += 700
    machine.clockAheadMs = hour
    expect(time.count).toEqual({ term: 5, time: 5700 })
    hear('b', { role: 'leader', time: 5600, timeTerm: 5 })
    expect(time.count).toEqual({ term: 5, time: 5600 })
  })

  it.each<[string, Partial<StatusMessage>]>([
    ['a follower', { timeTerm: 5 }],
    ['a deposed leader', { role: 'leader', term: 4, timeTerm: 4 }],
    ['a leader that has not begun to count', { role: 'leader', term: 6, timeTerm: 5 }],
  ])('ignores the count of %s', (_, fields) => {
    const { time, hear } = setUp()
    hear('b', { role: 'leader', time: 5000, timeTerm: 5 })
    hear('c', { time: 9000, ...fields })
    expect(time.count).toEqual({ term: 5, time: 5000 })
  })

  it('follows a leader of 0.8.0, which names no term for its time', () => {
    const { time, hear } = setUp()
    hear('b', { role: 'leader', time: 5000 })
    expect(time.count).toEqual({ term: 5, time: 5000 })
  })

  it('is not the estimate if it is from before the last commands', () => {
    const { time, hear } = setUp()
    hear('b', { role: 'leader', time: 5000, timeTerm: 5 })
    const offsets = { offset: hour, earlier: [] }
    expect(time.estimate({ term: 5, maxOffset: 0, offsets })).toBe(5000)
    expect(time.estimate({ term: 6, maxOffset: 0, offsets })).toBe(start - hour)
  })
})

describe('a new leader (rule 23)', () => {
  it('waits for the recent statuses of a majority of the voters', () => {
    const { machine, hear, lead } = setUp()
    hear('b')
    machine.elapsedMs += 3001
    hear('d')
    expect(lead()).toBeUndefined()
    hear('c')
    expect(lead()).toBe(3001)
  })

  it.each([
    ['the lowest count if the clocks are below it', 0, 150],
    ['the clocks less `maxOffset` if they lie between the counts', -450, 500],
    ['the highest count if the clocks are above it', -hour, 950],
  ])('continues from %s, by recent counts and the age of their statuses', (_, maxOffset, first) => {
    const { machine, hear, lead } = setUp()
    hear('b', { role: 'leader', time: start + 900, timeTerm: 5 })
    hear('c', { time: start + 100, timeTerm: 4 })
    hear('d', { time: start + (maxOffset === 0 ? -5000 : 5000), timeTerm: 3 })
    machine.elapsedMs += 50
    expect(lead({ maxOffset })).toBe(first)
  })

  it('continues from the lowest count while its entries have no offsets, because a stale count qualifies then', () => {
    const { hear, lead } = setUp()
    hear('b', { time: start - 15_000, timeTerm: 5 })
    hear('c', { time: start, timeTerm: 3 })
    expect(lead(noClocks)).toBe(-15_000)
  })

  it('continues from the count of a read replica, which has run while all voters were stopped', () => {
    const { hear, lead } = setUp()
    hear('b')
    hear('d', { time: start - 900, timeTerm: 5 })
    expect(lead()).toBe(-900)
  })

  it('takes no count of a follower of 0.8.0 for a recent one', () => {
    const { hear, lead } = setUp()
    hear('b', { time: start })
    expect(lead()).toBe(-hour)
  })

  it('reports its own count, and keeps the offset of its state while that lies within a second', () => {
    const { time, hear, lead } = setUp()
    hear('b')
    lead({ maxOffset: 60_500, offsets: { offset: 60_000, earlier: [] } })
    expect(time.count).toEqual({ term: 6, time: start - 60_500 })
    expect(time.nextOffsets()).toEqual({ offset: 60_000, maxOffset: 60_500 })
    expect(time.wallTimeAheadMs({ offset: 60_000, earlier: [] })).toBe(-500)
  })

  it('uses its own count if it hears no other', () => {
    const { hear, lead } = setUp()
    hear('b', { role: 'leader', time: start - 900, timeTerm: 5 })
    hear('b')
    expect(lead()).toBe(-900)
  })

  it.each([
    ['every count is from before the last commands', { time: start, timeTerm: 3 }],
    ['a count lies below the last log time', { time: start - 2 * hour, timeTerm: 4 }],
    ['the clocks lie below the last log time', { clock: start - 2 * hour }],
  ])('continues from the last log time if %s', (_, fields) => {
    const { hear, lead } = setUp()
    hear('b', fields)
    expect(lead()).toBe(-hour)
  })

  it('takes the lower middle clock less `maxOffset` if nobody has counted, and logs that', () => {
    const { lines, hear, lead } = setUp()
    hear('b', { clock: start + hour })
    expect(lead({ maxOffset: 60_000 })).toBe(-60_000)
    expect(lines).toEqual(['all nodes were stopped: by the clocks, 59m have passed since the last entry'])
  })

  it("keeps its own time when it hears its successor's, but reports that one", () => {
    const { time, hear, lead } = setUp()
    hear('b')
    lead()
    hear('b', { role: 'leader', term: 7, time: 5000, timeTerm: 7 })
    expect([time.leaderTime(6), time.leaderTime(7), time.count]).toEqual([
      start,
      undefined,
      { term: 7, time: 5000 },
    ])
  })
})

describe('the offsets of an entry (rule 23)', () => {
  /** Returns the offsets once the clocks of a, b and c are this far ahead. An undefined clock is silent. */
  function offsetsWith(...[a = 0, ...peers]: readonly (number | undefined)[]) {
    const { machine, time, hear, lead } = setUp()
    hear('b')
    lead()
    machine.elapsedMs += 4000
    machine.clockAheadMs = a
    for (const [n, aheadMs] of peers.entries())
      if (aheadMs !== undefined)
        hear('bc'.charAt(n), { clock: start + 4000 + aheadMs, time: start + 4000, timeTerm: 6 })
    const { offset, maxOffset } = time.nextOffsets()
    return [offset, maxOffset]
  }

  it.each<[string, (number | undefined)[], number[]]>([
    ["ignore the leader's clock if it alone is wrong", [hour, 0, 0], [0, 0]],
    ["ignore a peer's clock if it alone is wrong", [0, -hour, 0], [0, 0]],
    ['follow most clocks forward', [0, hour, hour], [hour, hour]],
    ['follow most clocks back', [-hour, -hour, 0], [-hour, -hour]],
    ['keep the offset within a second of the clocks', [1000, 1000, 1000], [0, 1000]],
    ['move the offset beyond that second', [1001, 1001, 1001], [1001, 1001]],
    ['keep the offset between two clocks, and record the later one', [0, hour], [0, hour]],
    ['move the offset to the nearer of two clocks', [-hour, -2 * hour], [-hour, -hour]],
    ['stay as they are without a majority of clocks', [hour], [0, 0]],
  ])('%s', (_, clocks, offsets) => {
    expect(offsetsWith(...clocks)).toEqual(offsets)
  })

  it.each([6, 5])(
    'do not take statuses that have waited for clocks that are behind: counts of term %i',
    (timeTerm) => {
      const { machine, time, hear, lead } = setUp()
      hear('b')
      lead()
      machine.elapsedMs += 10_000
      for (const peer of 'bc') hear(peer, { clock: start, time: start, timeTerm })
      expect(time.nextOffsets()).toEqual({ offset: 0, maxOffset: 0 })
    },
  )

  it('follow the clocks as they are now, and not as their statuses found them', () => {
    const { machine, time, hear, lead } = setUp()
    hear('b')
    lead()
    for (const peer of 'bc') hear(peer, { clock: start + hour, time: start, timeTerm: 6 })
    machine.elapsedMs += 2000
    expect(time.nextOffsets()).toEqual({ offset: hour, maxOffset: hour })
  })

  it("do not take the count of an earlier term, which may be ahead, for this leader's", () => {
    const { time, hear, lead } = setUp()
    hear('b')
    lead()
    for (const peer of 'bc') hear(peer, { time: start + hour, timeTerm: 3 })
    expect(time.nextOffsets()).toEqual({ offset: 0, maxOffset: 0 })
  })

  it('follow a small difference after the first minute of a term, and then once an hour', () => {
    const { machine, lines, time, lead } = setUp('a')
    lead()
    const offsetAt = (elapsedMs: number, clockAheadMs: number) => {
      Object.assign(machine, { elapsedMs, clockAheadMs })
      return time.nextOffsets().offset
    }
    expect([offsetAt(59_999, 11), offsetAt(60_000, 11)]).toEqual([0, 11])
    expect([offsetAt(hour + 59_999, -500), offsetAt(hour + 60_000, -500)]).toEqual([11, -500])
    expect(offsetAt(3 * hour, -490)).toBe(-500)
    expect(lines.filter((line) => line.includes('follows'))).toEqual([])
  })

  it('are due for an entry of their own when either moves, and after an idle minute', () => {
    const { machine, lines, time, lead } = setUp('a')
    lead()
    const isDue = (idleMs: number, maxOffset = 0) =>
      time.isEntryDue({ time: start - idleMs, clocks: { ...noClocks, maxOffset } })
    expect([isDue(60_000), isDue(60_001), isDue(0, 1000), isDue(0, 1001)]).toEqual([false, true, false, true])
    machine.clockAheadMs = -hour
    expect(isDue(0, -hour)).toBe(true)
    expect(lines.at(-1)).toBe(
      "the cluster's time follows its clocks back by 1h: running TTLs keep their durations",
    )
  })
})

it.each<[string, string, Record<string, number>, (readonly number[])?]>([
  ['ignores the wrong clock of this node', 'abc', { a: -hour, b: 0, c: 0 }, [0, 0]],
  ['ignores the wrong clock of a peer', 'abc', { b: hour, c: 0 }, [0, 0]],
  ['lies between the clocks of two voters', 'ab', { a: hour, b: 0 }, [0, hour]],
  ['lies between the two known clocks of three voters', 'abc', { c: -hour }, [-hour, 0]],
  ["ignores a read replica's own clock", 'bc', { a: hour, b: 0, c: 0 }, [0, 0]],
  ['follows the clock of the only voter', 'b', { a: hour, b: 0 }, [0, 0]],
  ['is unknown if only one of several voters has reported', 'abc', {}],
  ['is unknown without voters', '', {}],
])('the real time %s', (_, voters, { a = 0, ...peers }, range) => {
  const { machine, time, hear } = setUp(voters)
  machine.clockAheadMs = a
  for (const [peer, aheadMs] of Object.entries(peers)) hear(peer, { clock: start + aheadMs })
  expect(time.realTime && [time.realTime.earliest - start, time.realTime.latest - start]).toEqual(range)
  expect(time.clockAheadMs).toBe(range && a - (range[0] ?? 0))
})
