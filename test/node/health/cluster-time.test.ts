// The cluster time must advance steadily whatever happens to the clocks, so that keys expire on time
// (`safety.md`, rule 23).

import { describe, expect, it } from 'vitest'
import { ClusterTime, medianOf } from '../../../src/node/health/cluster-time.ts'
import { realClock } from '../../../src/runtime/clock.ts'

const second = 1_000
const hour = 3_600 * second
const week = 168 * hour

function setUp() {
  const clock = { elapsed: 0, median: (10 * week) as number | undefined }
  const time = new ClusterTime({ clock: { ...realClock, sinceBoot: () => clock.elapsed } })
  const pass = (ms: number) => {
    clock.elapsed += ms
    if (clock.median !== undefined) clock.median += ms
  }
  /**
   * Advances the time ten times a second for `ms` milliseconds, as a leader does. Returns the last log time.
   */
  const run = (ms: number, min = 0) => {
    let logTime = time.advance(clock.median, min)
    for (let passed = 0; passed < ms; passed += 100) {
      pass(100)
      logTime = time.advance(clock.median, min)
    }
    return logTime ?? Number.NaN
  }
  return { clock, time, pass, run }
}

describe('cluster time', () => {
  it('keeps the cluster time at the median of the clocks', () => {
    const { clock, run } = setUp()
    expect(run(60 * second)).toBe(clock.median)
  })

  it.each([hour, -hour, 520 * week])(
    "speeds up or slows down the cluster time by at most 10 percent when the voters' clocks jump (rule 23): %i ms",
    (jump) => {
      const { clock, run } = setUp()
      const before = run(61 * second)
      clock.median = (clock.median ?? 0) + jump
      const passed = run(60 * second) - before
      expect(passed).toBeGreaterThanOrEqual(54 * second - 1)
      expect(passed).toBeLessThanOrEqual(66 * second + 1)
    },
  )

  it('moves the cluster time gradually to a median that is ahead or behind', () => {
    for (const off of [20 * second, -20 * second]) {
      const { clock, run } = setUp()
      run(61 * second)
      clock.median = (clock.median ?? 0) + off
      expect(Math.abs(run(250 * second) - (clock.median ?? 0))).toBeLessThanOrEqual(1)
    }
  })

  it('sets the cluster time to the median at once after all nodes were down for a week (rule 23)', () => {
    const { clock, time } = setUp()
    expect(time.advance(clock.median, 9 * week)).toBe(10 * week)
  })

  it("jumps forward with the voters' clocks during the first minute, when they may still be synchronizing", () => {
    const { clock, time, pass } = setUp()
    expect(time.advance(0, 9 * week)).toBe(9 * week)
    pass(50 * second)
    // Other nodes must not rely on this time yet.
    expect(time.now).toBeUndefined()
    expect(time.advance(clock.median, 9 * week)).toBe(clock.median)
    pass(10 * second)
    expect(time.now).toBe(clock.median)
  })

  it('takes the cluster time from a node that kept running, instead of from the median of the clocks (rule 23)', () => {
    const { clock, time, pass } = setUp()
    time.advance(clock.median, 0)
    time.adoptPeerTime(9 * week, false)
    pass(second)
    expect(time.advance(clock.median, 0)).toBe(9 * week + 1.1 * second)
  })

  it("keeps the cluster time advancing when the last entry's timestamp is ahead of all clocks", () => {
    const { run } = setUp()
    const state = 10 * week + hour
    expect(run(0, state)).toBe(state)
    expect(run(100 * second, state) - state).toBeGreaterThanOrEqual(89 * second)
  })

  it("needs the voters' clocks to start the cluster time, but not to keep it running", () => {
    const { clock, time, pass } = setUp()
    expect(time.advance(undefined, 5)).toBeUndefined()
    expect(time.now).toBeUndefined()
    const begun = time.advance(clock.median, 5) ?? 0
    pass(hour)
    expect(time.advance(undefined, 5)).toBe(begun + hour)
  })

  it("always adopts the leader's time, and adopts a follower's time only if it has no time yet", () => {
    const { time, pass } = setUp()
    time.adoptPeerTime(100, false)
    time.adoptPeerTime(900, false)
    expect(time.now).toBe(100)
    time.adoptPeerTime(500, true)
    pass(7)
    expect(time.now).toBe(507)
  })
})

it('takes the earlier of the two middle clocks as the median of an even number', () => {
  expect(medianOf([9, 1, 4, 5])).toBe(4)
  expect(medianOf([])).toBeUndefined()
})
