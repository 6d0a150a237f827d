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

describe('the cluster time (the shared clock that the leader keeps)', () => {
  it("stays at the median of the members' clocks", () => {
    const { clock, run } = setUp()
    expect(run(60 * second)).toBe(clock.median)
  })

  it.each([hour, -hour, 520 * week])(
    "runs at most 10 percent faster or slower after the voters' clocks jump: by %i ms (rule 23)",
    (jump) => {
      const { clock, run } = setUp()
      const before = run(61 * second)
      clock.median = (clock.median ?? 0) + jump
      const passed = run(60 * second) - before
      expect(passed).toBeGreaterThanOrEqual(54 * second - 1)
      expect(passed).toBeLessThanOrEqual(66 * second + 1)
    },
  )

  it("moves gradually to the median of the members' clocks if that median is ahead or behind", () => {
    for (const off of [20 * second, -20 * second]) {
      const { clock, run } = setUp()
      run(61 * second)
      clock.median = (clock.median ?? 0) + off
      expect(Math.abs(run(250 * second) - (clock.median ?? 0))).toBeLessThanOrEqual(1)
    }
  })

  it("jumps to the median of the members' clocks after all nodes were down for a week (rule 23)", () => {
    const { clock, time } = setUp()
    expect(time.advance(clock.median, 9 * week)).toBe(10 * week)
  })

  it("follows a forward jump of the voters' clocks at once during the first minute, when they may still be synchronizing", () => {
    const { clock, time, pass } = setUp()
    expect(time.advance(0, 9 * week)).toBe(9 * week)
    pass(50 * second)
    // Other nodes must not rely on this time yet.
    expect(time.now).toBeUndefined()
    expect(time.advance(clock.median, 9 * week)).toBe(clock.median)
    pass(10 * second)
    expect(time.now).toBe(clock.median)
  })

  it('continues from the time of a peer that kept running, instead of restarting from the median of the clocks (rule 23)', () => {
    const { clock, time, pass } = setUp()
    time.advance(clock.median, 0)
    time.adoptPeerTime(9 * week, false)
    pass(second)
    expect(time.advance(clock.median, 0)).toBe(9 * week + 1.1 * second)
  })

  it("keeps advancing when the last log entry's timestamp is ahead of all clocks", () => {
    const { run } = setUp()
    const state = 10 * week + hour
    expect(run(0, state)).toBe(state)
    expect(run(100 * second, state) - state).toBeGreaterThanOrEqual(89 * second)
  })

  it("cannot start without the voters' clock readings, but keeps running without them once it has started", () => {
    const { clock, time, pass } = setUp()
    expect(time.advance(undefined, 5)).toBeUndefined()
    expect(time.now).toBeUndefined()
    const begun = time.advance(clock.median, 5) ?? 0
    pass(hour)
    expect(time.advance(undefined, 5)).toBe(begun + hour)
  })

  it('always adopts the time that the leader reports, and until then the latest time of a follower', () => {
    const { time, pass } = setUp()
    time.adoptPeerTime(100, false)
    time.adoptPeerTime(900, false)
    time.adoptPeerTime(300, false)
    expect(time.now).toBe(900)
    time.adoptPeerTime(500, true)
    time.adoptPeerTime(900, false)
    pass(7)
    expect(time.now).toBe(507)
  })
})

it('takes the earlier of the two middle readings as the median of an even number of clocks', () => {
  expect(medianOf([9, 1, 4, 5])).toBe(4)
  expect(medianOf([])).toBeUndefined()
})

it('keeps the count from before a late status when it forgets the lower bound (rule 23)', () => {
  const { time, pass } = setUp()
  time.adoptPeerTime(week, true)
  pass(10 * second)
  time.adoptPeerTime(week + second, true)
  time.forgetLowerBound()
  expect(time.advance(week + 10 * second, 0)).toBe(week + 10 * second)
})
