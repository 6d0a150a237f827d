// Tests how much of the Raft log is kept for lagging followers and running snapshots, up to a limit (rule
// 26).

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  type CompactionLimits,
  compactionBytes,
  lastCompactableIndex,
} from '../../../src/node/repair/compaction.ts'

/**
 * A log of 120 entries of 10 bytes each, of which 100 are durable in the state. 20 entries are kept before
 * the slowest member's position.
 */
const limits = (more: Partial<CompactionLimits> = {}): CompactionLimits => ({
  baseIndex: 0,
  durableIndex: 100,
  indexesNeededByMembers: [],
  bytesAfter: (index) => (120 - index) * 10,
  keptLogBytes: 200,
  maxLogBytes: 100_000,
  ...more,
})

describe('compaction', () => {
  it('keeps 64 MiB of the log by default, and 1 GiB at most (rule 26)', () => {
    expect(compactionBytes).toEqual({ keep: 64 * 2 ** 20, max: 2 ** 30 })
    const MiB = 2 ** 20
    const entries = { bytesAfter: (index: number) => (3000 - index) * MiB, keptLogBytes: undefined }
    const wide = limits({ ...entries, durableIndex: 3000, maxLogBytes: undefined })
    expect(lastCompactableIndex({ ...wide, indexesNeededByMembers: [] })).toBe(3000 - 64)
    expect(lastCompactableIndex({ ...wide, indexesNeededByMembers: [2900] })).toBe(2900 - 64)
    expect(lastCompactableIndex({ ...wide, indexesNeededByMembers: [10] })).toBe(3000 - 1025)
  })

  it('keeps more than the limit only for a member that catches up from a snapshot (rule 26)', () => {
    const lagging = limits({ indexesNeededByMembers: [10], maxLogBytes: 500 })
    expect(lastCompactableIndex(lagging)).toBe(69)
    expect(lastCompactableIndex({ ...lagging, catchUpIndexes: [40, 10] })).toBe(10)
  })

  it('keeps some extra log entries before the oldest entry that a follower or a snapshot still needs (rule 26)', () => {
    expect(lastCompactableIndex(limits())).toBe(80)
    expect(lastCompactableIndex(limits({ indexesNeededByMembers: [100, 120] }))).toBe(80)
    expect(lastCompactableIndex(limits({ indexesNeededByMembers: [90, 50] }))).toBe(30)
    expect(lastCompactableIndex(limits({ indexesNeededByMembers: [10] }))).toBe(0)
  })

  it('compacts the log past a follower that lags by more than the limit', () => {
    expect(lastCompactableIndex(limits({ indexesNeededByMembers: [10], maxLogBytes: 500 }))).toBe(69)
  })

  it('never removes log entries that LevelDB has not made durable, even if the log is too large (rule 26)', () => {
    expect(lastCompactableIndex(limits({ durableIndex: 5, maxLogBytes: 500 }))).toBe(5)
    expect(lastCompactableIndex(limits({ durableIndex: 5, indexesNeededByMembers: [100] }))).toBe(0)
  })

  it('never moves the start of the log back, and never compacts entries that a follower still needs', async () => {
    const index = fc.integer({ min: 0, max: 120 })
    await fc.assert(
      fc.property(index, index, fc.array(index), index, (base, durable, needed, keep) => {
        fc.pre(base <= durable)
        const upTo = lastCompactableIndex(
          limits({
            baseIndex: base,
            durableIndex: durable,
            indexesNeededByMembers: needed,
            keptLogBytes: keep * 10,
          }),
        )
        expect(upTo).toBeGreaterThanOrEqual(base)
        expect(upTo).toBeLessThanOrEqual(Math.max(base, Math.min(durable, ...needed)))
      }),
    )
  })
})
