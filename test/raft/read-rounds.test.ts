// Tests that a heartbeat response confirms only the reads that arrived before its round was sent (thesis 6.4,
// rule 19).

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ReadRounds } from '../../src/raft/read-rounds.ts'

describe('the heartbeat rounds that confirm linearizable reads', () => {
  it('confirms each read once, and only by a heartbeat round that began after the read arrived (rule 19)', async () => {
    const step = fc.oneof(
      fc.constant({ type: 'join' as const }),
      fc.constant({ type: 'defer' as const }),
      fc.constant({ type: 'release' as const }),
      fc.constant({ type: 'begin' as const }),
      fc.record({ type: fc.constant('confirm' as const), back: fc.nat(3) }),
    )
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        const rounds = new ReadRounds()
        /**
         * The waiting reads: id → the number of rounds that had been sent when the read joined, and the
         * commit index at that time.
         */
        const joined = new Map<number, { sent: number; index: number }>()
        const deferred = new Set<number>()
        let id = 0
        let commitIndex = 0
        const join = (read: number) => joined.set(read, { sent: rounds.lastSentRound, index: commitIndex })
        for (const taken of steps) {
          id++
          commitIndex++
          if (taken.type === 'join') {
            rounds.addToNextRound({ requester: 'a', id }, commitIndex)
            join(id)
          } else if (taken.type === 'defer') {
            rounds.defer({ requester: 'a', id })
            deferred.add(id)
          } else if (taken.type === 'release') {
            rounds.releaseDeferredReads(commitIndex)
            for (const read of deferred) join(read)
            deferred.clear()
          } else if (taken.type === 'begin') expect(rounds.beginRound()).toBe(rounds.lastSentRound)
          else {
            const round = Math.max(0, rounds.lastSentRound - taken.back)
            const confirmed = rounds.confirm(round)
            for (const read of confirmed) {
              const waiting = joined.get(read.id)
              expect(waiting?.sent).toBeLessThan(round)
              expect(read.index).toBe(waiting?.index)
              joined.delete(read.id)
            }
            for (const waiting of joined.values()) expect(waiting.sent).toBeGreaterThanOrEqual(round)
          }
          expect(rounds.size).toBe(joined.size + deferred.size)
        }
        const left = rounds.drain().map((read) => read.id)
        expect(new Set(left)).toEqual(new Set([...joined.keys(), ...deferred]))
        expect(rounds.size).toBe(0)
      }),
    )
  })

  it('starts a new heartbeat round for a read instead of waiting for a periodic heartbeat that is in flight', () => {
    const rounds = new ReadRounds()
    rounds.beginRound()
    rounds.addToNextRound({ requester: 'a', id: 1 }, 0)
    expect(rounds.isRoundDue).toBe(true)
  })

  it("a read that arrives during another read's heartbeat round gets its own round only after that round ends", () => {
    const rounds = new ReadRounds()
    expect(rounds.isRoundDue).toBe(false)
    rounds.addToNextRound({ requester: 'a', id: 1 }, 0)
    expect(rounds.isRoundDue).toBe(true)
    rounds.beginRound()
    expect(rounds.isRoundDue).toBe(false)
    rounds.addToNextRound({ requester: 'a', id: 2 }, 0)
    expect(rounds.confirm(1).map((read) => read.id)).toEqual([1])
    expect(rounds.isRoundDue).toBe(true)
  })
})
