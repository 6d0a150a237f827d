// Tests when a read with `maxStale` can skip the ReadIndex round, and when the next background refresh
// begins.

import { describe, expect, it } from 'vitest'
import { ReadBarrier } from '../../../src/node/reads/read-barrier.ts'
import { realClock } from '../../../src/runtime/clock.ts'

const deadline = Number.POSITIVE_INFINITY

const at = (index: number, term = 1) => ({ index, term })

/** Creates a read barrier whose first ReadIndex request was sent at time 0. */
function setUp() {
  const clock = { now: 0, wallOffset: 0 }
  const barrier = new ReadBarrier({
    nonce: 1,
    maxWaiting: 10,
    retryAfterMs: 100,
    clock: { ...realClock, monotonic: () => clock.now, wall: () => clock.now + clock.wallOffset },
  })
  const isLocal = (lastApplied = 5, lastAppliedTerm = 1) =>
    barrier.tryServeWithinStaleness(
      { deadline, staleness: { maxMs: 100, seenIndex: 0, seenRevision: 0 } },
      { lastApplied, lastAppliedTerm, revision: 1 },
    )
  void barrier.add({ deadline })
  return { clock, barrier, isLocal, id: barrier.startRound() }
}

describe("the staleness of a node's local data", () => {
  it('takes an entry of a later term for a confirmed index that has never committed (rule 40)', () => {
    const { barrier, isLocal, id } = setUp()
    barrier.handleResponse(id, at(9), at(4))
    expect(isLocal(4)).toBe(false)
    barrier.releaseAppliedReads(at(5, 2))
    expect(isLocal(5, 2)).toBe(true)
    expect(isLocal(4)).toBe(false)
  })

  it('measures staleness from the time at which the last completed ReadIndex request was sent (rule 36)', () => {
    const { clock, barrier, isLocal, id } = setUp()
    expect(isLocal()).toBe(false)
    clock.now = 99
    barrier.handleResponse(id, at(5), at(4))
    expect(isLocal(4)).toBe(false)
    barrier.releaseAppliedReads(at(5))
    expect([isLocal(5), isLocal(4)]).toEqual([true, false])
    clock.now = 100
    expect(isLocal()).toBe(false)
  })

  it.each([
    ['the machine was suspended', { now: 1, wallOffset: 500 }],
    ['the wall clock was set back', { now: 500, wallOffset: -500 }],
  ])(
    'a read with maxStale does not use local data that is too old, even if one clock hides the age: %s',
    (_, later) => {
      const { clock, barrier, isLocal, id } = setUp()
      barrier.handleResponse(id, at(5), at(5))
      Object.assign(clock, later)
      expect(isLocal()).toBe(false)
    },
  )

  it.each([
    [1, 21],
    [80, 101],
  ])(
    'serves a steady stream of maxStale reads locally, with few ReadIndex requests: %d ms to the leader, %d requests a second',
    (latency, max) => {
      const { clock, barrier, isLocal, id } = setUp()
      const responses = new Map([[latency, id]])
      for (; clock.now < 2000; clock.now++) {
        const arrived = responses.get(clock.now)
        if (arrived !== undefined) barrier.handleResponse(arrived, at(5), at(5))
        if (!isLocal()) expect(clock.now).toBeLessThan(1000)
        if (barrier.isRequestDue) responses.set(clock.now + latency, barrier.startRound())
      }
      expect(responses.size).toBeLessThanOrEqual(2 * max)
      clock.now += 60
      barrier.tick(true)
      expect(barrier.isRequestDue, 'nothing is sent without a read').toBe(false)
    },
  )
})
