// Tests the leader's record of a follower's progress. The match index must never decrease, even if messages
// are late, lost or duplicated.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { entryBytes } from '../../src/raft/log.ts'
import { Progress } from '../../src/raft/progress.ts'
import type { Entry } from '../../src/raft/types.ts'

const entry = (index: number): Entry => ({
  type: 'commands',
  index,
  term: 1,
  data: new Uint8Array(index % 5),
})

const entriesFrom = (from: number, count: number): Entry[] =>
  Array.from({ length: count }, (_, at) => entry(from + at))

function replicating(matchIndex: number): Progress {
  const progress = new Progress({ nextIndex: matchIndex + 1, now: 0 })
  progress.recordAcknowledgement(matchIndex)
  return progress
}

describe("the leader's record of a follower's replication progress", () => {
  it("a follower's matchIndex never decreases, and stays below its nextIndex", async () => {
    const index = fc.integer({ min: 0, max: 30 })
    const step = fc.oneof(
      fc.record({ type: fc.constant('send' as const), count: fc.integer({ min: 0, max: 4 }) }),
      fc.record({ type: fc.constant('acknowledge' as const), index }),
      fc.record({ type: fc.constant('reject' as const), index, shared: index }),
      fc.constant({ type: 'lose' as const }),
      fc.constant({ type: 'beat' as const }),
    )
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
        const progress = new Progress({ nextIndex: 31, now: 0 })
        let unacknowledged: Entry[] = []
        for (const taken of steps) {
          const before = progress.matchIndex
          const replicated = progress.state === 'replicate'
          if (taken.type === 'send') {
            const entries = entriesFrom(progress.nextIndex, taken.count)
            progress.recordSent(entries)
            if (replicated) unacknowledged.push(...entries)
          } else if (taken.type === 'acknowledge') progress.recordAcknowledgement(taken.index)
          else if (taken.type === 'reject')
            progress.recordRejection(taken.index, Math.min(taken.index, taken.shared))
          else if (taken.type === 'lose') progress.startProbing()
          else progress.checkStalledSinceLastHeartbeat()
          expect(progress.matchIndex).toBeGreaterThanOrEqual(before)
          expect(progress.nextIndex).toBeGreaterThan(progress.matchIndex)
          if (progress.state === 'probe') unacknowledged = []
          // A message counts as in flight until all its entries are acknowledged.
          unacknowledged = unacknowledged.filter(({ index: at }) => at > progress.matchIndex)
          const min = unacknowledged.reduce((sum, one) => sum + entryBytes(one), 0)
          expect(progress.inFlightBytes).toBeGreaterThanOrEqual(min)
          if (unacknowledged.length === 0) expect(progress.inFlightBytes).toBe(0)
        }
      }),
    )
  })

  it('the leader sends one append at a time while it probes for the last entry that a follower shares with it', () => {
    const progress = new Progress({ nextIndex: 5, now: 0 })
    expect(progress.maySend(100)).toBe(true)
    progress.recordSent([])
    expect(progress.maySend(100)).toBe(false)
    progress.recordRejection(4, 2)
    expect(progress.nextIndex).toBe(3)
    expect(progress.maySend(100)).toBe(true)
  })

  it('ignores a rejection that a later response has superseded', () => {
    const progress = new Progress({ nextIndex: 5, now: 0 })
    progress.recordRejection(4, 2)
    progress.recordRejection(4, 0)
    expect(progress.nextIndex).toBe(3)
    progress.recordAcknowledgement(2)
    progress.recordRejection(2, 0)
    expect([progress.state, progress.nextIndex]).toEqual(['replicate', 3])
  })

  it('pipelines entries until the send window is full (10.2.1)', () => {
    const progress = replicating(0)
    const window = entryBytes(entry(1)) + entryBytes(entry(2))
    progress.recordSent([entry(1)])
    expect(progress.maySend(window)).toBe(true)
    progress.recordSent([entry(2)])
    expect(progress.maySend(window)).toBe(false)
    progress.recordAcknowledgement(1)
    expect(progress.maySend(window)).toBe(true)
  })

  it('reports a follower as stalled if it acknowledges no outstanding entry between two heartbeats', () => {
    const progress = replicating(0)
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(false)
    progress.recordSent(entriesFrom(1, 2))
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(true)
    progress.recordAcknowledgement(1)
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(false)
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(true)
    progress.recordAcknowledgement(2)
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(false)
    progress.recordSent([entry(3)])
    expect(progress.checkStalledSinceLastHeartbeat()).toBe(true)
  })

  it('the leader stops waiting for its disk read of old entries once the follower acknowledges those entries', () => {
    const progress = replicating(3)
    progress.fetchingFromIndex = 4
    expect(progress.maySend(100)).toBe(false)
    progress.recordAcknowledgement(5)
    expect(progress.maySend(100)).toBe(true)
  })
})
