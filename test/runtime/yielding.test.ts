import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'
import {
  forEachYielding,
  hasMoreSteps,
  itemsPerStep,
  SharedTimeSlice,
  TimeSlice,
  visitInSteps,
  YieldQueue,
} from '../../src/runtime/yielding.ts'

/** A clock whose time the test sets. It counts how often a caller yields to the event loop. */
class ManualClock {
  now = 0
  turns = 0
  readonly clock = {
    ...realClock,
    monotonic: (): number => this.now,
    turn: async (): Promise<void> => {
      await realClock.turn()
      this.turns += 1
    },
  }
}

function range(length: number): readonly number[] {
  return Array.from({ length }, (_, n) => n)
}

describe('a time slice', () => {
  it('lets long work yield to the event loop each time it has run for more than 5 ms', async () => {
    const time = new ManualClock()
    const turnOfStep: number[] = []
    const work = visitInSteps(range(7), () => {
      turnOfStep.push(time.turns)
      time.now += 2.5
    })
    await new TimeSlice(time.clock).runSteps(work)
    expect(turnOfStep).toEqual([0, 0, 0, 1, 1, 1, 2])
  })

  it('checks the clock only after every 16 small steps of work, or after one large step', () => {
    const time = new ManualClock()
    const slice = new TimeSlice(time.clock)
    time.now = 6
    expect(range(16).findIndex(() => slice.isOverAfter(0))).toBe(15)
    expect(slice.isOverAfter(0)).toBe(false)
    expect(slice.isOverAfter(16 * 1024)).toBe(true)
  })

  it('rejects with the abort reason if its signal is aborted while the work is yielding to the event loop', async () => {
    const controller = new AbortController()
    const yielded = new TimeSlice(realClock, controller.signal).yield()
    controller.abort(new Error('the client has gone'))
    await expect(yielded).rejects.toThrow('the client has gone')
  })
})

it('reports whether a generator has more than a given number of steps', () => {
  const threeSteps = (): Generator<void, void> => visitInSteps(range(3), () => undefined)
  expect([hasMoreSteps(threeSteps(), 2), hasMoreSteps(threeSteps(), 3)]).toEqual([true, false])
})

describe('forEachYielding', () => {
  /** Whether the event loop had a turn while `forEachYielding` visited a list of this length. */
  async function yields(length: number): Promise<boolean> {
    let hadTurn = false
    setImmediate(() => {
      hadTurn = true
    })
    await forEachYielding(range(length), () => undefined, {})
    return hadTurn
  }

  it('visits each item of a list with its index, in order', async () => {
    const items = range(2 * itemsPerStep + 1)
    const visited: number[][] = []
    await forEachYielding(items, (item, at) => visited.push([item, at]), {})
    expect(visited).toEqual(items.map((item) => [item, item]))
  })

  it('never yields to the event loop for a short list, and always for a long list', async () => {
    expect(await yields(itemsPerStep)).toBe(false)
    expect(await yields(itemsPerStep + 1)).toBe(true)
  })

  it('yields within a long list as soon as a group of items has used up the time slice', async () => {
    let now = 0
    const monotonic = vi.spyOn(performance, 'now').mockImplementation(() => now)
    onTestFinished(() => monotonic.mockRestore())
    let visitedBeforeTurn = 0
    let hadTurn = false
    setImmediate(() => {
      hadTurn = true
    })
    const visit = (): void => {
      now += 3 / itemsPerStep
      if (!hadTurn) visitedBeforeTurn += 1
    }
    await forEachYielding(range(5 * itemsPerStep), visit, {})
    expect(visitedBeforeTurn).toBe(2 * itemsPerStep)
  })

  it('rejects with the abort reason if its signal is aborted and the list is long enough to need a yield', async () => {
    const signal = AbortSignal.abort(new Error('the client has gone'))
    const visit = forEachYielding(range(itemsPerStep + 1), () => undefined, { signal })
    await expect(visit).rejects.toThrow('the client has gone')
  })
})

describe('a yield queue', () => {
  it.each([
    { callersPerTurn: 1, turns: [1, 2, 3, 4, 5, 6] },
    { callersPerTurn: 3, turns: [0, 0, 1, 1, 1, 2] },
  ])(
    'resumes waiting callers in arrival order, and only a limited number per turn of the event loop: $callersPerTurn',
    async ({ callersPerTurn, turns }) => {
      const time = new ManualClock()
      const queue = new YieldQueue(time.clock, { callersPerTurn })
      const resumed: number[][] = []
      await Promise.all(turns.map((_, caller) => queue.wait().then(() => resumed.push([caller, time.turns]))))
      expect(resumed).toEqual(turns.map((turn, caller) => [caller, turn]))
    },
  )
})

describe('a shared time slice', () => {
  it('lasts a quarter of a millisecond, however many others wait', async () => {
    const time = new ManualClock()
    const slice = new SharedTimeSlice(time.clock)
    const waits = range(1000).map(() => new SharedTimeSlice(time.clock).yield())
    time.now = 0.25
    expect(slice.isOver).toBe(false)
    time.now = 0.26
    expect(slice.isOver).toBe(true)
    await Promise.all(waits)
  })

  it('is not shortened by a renewal', () => {
    const time = new ManualClock()
    const slice = new SharedTimeSlice(time.clock)
    expect(slice.tryRenew()).toBe(true)
    time.now = 5
    expect(slice.isOver).toBe(false)
  })

  it('is divided among those who wait, and is whole again once they have resumed or were aborted', async () => {
    const time = new ManualClock()
    const slice = new SharedTimeSlice(time.clock)
    const waits = [undefined, undefined, undefined, AbortSignal.abort()].map((signal) =>
      new SharedTimeSlice(time.clock, signal).yield(),
    )
    time.now = 1
    expect(slice.isOver).toBe(false)
    time.now = 1.1
    expect(slice.isOver).toBe(true)
    expect((await Promise.allSettled(waits)).at(-1)?.status).toBe('rejected')
    time.now = 5
    expect(slice.isOver).toBe(false)
  })
})
