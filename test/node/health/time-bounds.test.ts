// A process that does not lead knows the cluster time only within bounds (`safety.md`, rule 23).

import { expect, it } from 'vitest'
import { ClusterTime } from '../../../src/node/health/cluster-time.ts'
import { realClock } from '../../../src/runtime/clock.ts'

const start = 1_800_000_000_000
const hour = 3_600_000

function setUp() {
  const clock = { elapsed: 0 }
  return { clock, time: new ClusterTime({ clock: { ...realClock, sinceBoot: () => clock.elapsed } }) }
}

it('keeps its own count through a burst of statuses that have waited', () => {
  const { clock, time } = setUp()
  time.adoptPeerTime(start, true)
  clock.elapsed = 10_000
  for (const sentAt of [500, 1000, 1500]) time.adoptPeerTime(start + sentAt, true)
  expect(time.advance(start + 10_000, 0)).toBe(start + 10_000)
})

it("forgets a count that has missed corrections, once the leader's statuses arrive again", () => {
  const { clock, time } = setUp()
  time.adoptPeerTime(start, true)
  for (clock.elapsed = 100_000; clock.elapsed < 103_000; clock.elapsed += 500)
    time.adoptPeerTime(start + clock.elapsed - 10_000, true)
  expect(time.advance(start + hour, 0)).toBeLessThan(start + 94_000)
})

it('uses its upper bound only for its first entry as the leader', () => {
  const { clock, time } = setUp()
  time.adoptPeerTime(start + 10_000, false)
  expect(time.advance(start, 0)).toBe(start)
  clock.elapsed = 1000
  expect(time.advance(start + hour, 0)).toBe(start + 1100)
})

it('does not send an upper bound as the time of a leader', () => {
  const { time } = setUp()
  time.adoptPeerTime(start, false)
  expect([time.timeForPeers(false), time.timeForPeers(true)]).toEqual([start, undefined])
})

it("does not jump past the median to a member's count that arrives after its first entry", () => {
  const { time } = setUp()
  time.advance(start, 0)
  time.adoptPeerTime(start + 10_000, false)
  expect(time.advance(start, 0)).toBe(start)
})

it("does not follow a step of the clocks after it has continued from a member's count", () => {
  const { clock, time } = setUp()
  time.adoptPeerTime(start, false)
  time.advance(start, 0)
  clock.elapsed = 1000
  expect(time.advance(start + hour, 0)).toBe(start + 1100)
})
