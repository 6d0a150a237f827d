// Tests how long a run of reads may block the event loop.

import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { SlowReadDetector } from '../../../src/store/engine/slow-read-detector.ts'

function setUp() {
  const time = { ms: 0 }
  const detector = new SlowReadDetector({ ...realClock, monotonic: () => time.ms })
  const countReads = (count: number, msPerRead: number, lastWanted = count): number => {
    let reads = 0
    detector.readWhileFast(count, (at) => {
      time.ms += msPerRead
      reads += 1
      return at < lastWanted
    })
    return reads
  }
  return { time, detector, countReads }
}

describe('a run of reads on the event loop (rule 22)', () => {
  it('reads all rows while that is fast, or until the caller has enough', () => {
    const { countReads } = setUp()
    expect([countReads(1000, 0.002), countReads(1000, 0.002, 4), countReads(0, 0)]).toEqual([1000, 5, 0])
  })

  it('ends after 3 ms, although no single read is slow', () => {
    const { detector, countReads } = setUp()
    expect(countReads(1000, 0.25)).toBe(13)
    expect(detector.prefersThreadPool).toBe(false)
  })

  it('leaves all reads to the thread pool for 200 ms once they are slow', () => {
    const { time, countReads } = setUp()
    expect([countReads(1000, 0.3125), countReads(1000, 0)]).toEqual([9, 0])
    time.ms += 200
    expect(countReads(1000, 0)).toBe(1000)
  })
})
