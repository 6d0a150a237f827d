import { describe, expect, it } from 'vitest'
import { Ticker } from '../../../src/node/replica/ticker.ts'
import { realClock } from '../../../src/runtime/clock.ts'

const tickMs = 5

/** Creates a manual clock, and a ticker on it that sleeps for `sleepTicks` ticks. */
function clock(sleepTicks: number) {
  const timers = new Set<{ readonly ms: number; due: number; readonly run: () => void }>()
  const seen = { now: 0, sleepTicks, ticks: [] as number[], looks: 0 }
  const ticker = new Ticker({
    tickMs,
    clock: {
      ...realClock,
      monotonic: () => seen.now,
      every: (ms, run) => {
        const timer = { ms, due: seen.now + ms, run }
        timers.add(timer)
        return () => timers.delete(timer)
      },
    },
    onTicks: (count) => seen.ticks.push(count),
    allowedSleepTicks: () => seen.sleepTicks,
  })
  /** Advances time. The process is paused for the last `stalled` milliseconds. */
  const advance = (ms: number, { stalled = 0 } = {}) => {
    const end = seen.now + ms
    for (;;) {
      const next = [...timers].sort((one, other) => one.due - other.due)[0]
      if (next === undefined || next.due > end) break
      seen.now = next.due > end - stalled ? end : Math.max(seen.now, next.due)
      next.due = seen.now + next.ms
      next.run()
    }
    seen.now = end
  }
  ticker.start()
  return { ticker, seen, advance, total: () => seen.ticks.reduce((sum, count) => sum + count, 0) }
}

describe("the timer that drives Raft's ticks", () => {
  it('fires at every tick while the node is busy', () => {
    const { seen, advance } = clock(1)
    advance(100)
    expect(seen.ticks).toEqual(new Array(20).fill(1))
  })

  it('fires rarely while the node is idle, but still counts every tick that has passed', () => {
    const { seen, advance, total } = clock(20)
    advance(1005)
    expect(total()).toBe(201)
    expect(seen.ticks.length).toBeLessThan(12)
  })

  it('counts each tick of an idle period exactly once, even if the count is read in the middle of that period', () => {
    const { ticker, advance, total } = clock(20)
    advance(5)
    advance(52)
    expect(ticker.takeElapsedTicks()).toBe(10)
    expect(ticker.takeElapsedTicks()).toBe(0)
    advance(47)
    expect(ticker.takeElapsedTicks()).toBe(9)
    advance(1)
    expect(total()).toBe(2)
  })

  it('ends its idle sleep when work arrives', () => {
    const { ticker, seen, advance } = clock(20)
    advance(5)
    seen.ticks = []
    advance(10)
    seen.sleepTicks = 1
    ticker.shortenSleep()
    advance(10)
    expect(seen.ticks).toEqual([1, 1])
  })

  it('counts a pause of the process as one tick', () => {
    const { ticker, seen, advance } = clock(20)
    advance(5)
    seen.ticks = []
    // The timer was due after 100 ms, but the ticker cannot know when the pause began.
    advance(5000, { stalled: 4990 })
    expect(seen.ticks).toEqual([1])
    advance(50)
    expect(ticker.takeElapsedTicks()).toBe(10)
  })

  it('fires no more after it is stopped', () => {
    const { ticker, seen, advance } = clock(20)
    advance(5)
    ticker.stop()
    advance(1000)
    expect(seen.ticks).toEqual([1])
  })
})
