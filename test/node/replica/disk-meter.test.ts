// How a node measures its own disk latency, and what it reports to others.

import { describe, expect, it } from 'vitest'
import { DiskMeter } from '../../../src/node/replica/disk-meter.ts'
import { realClock } from '../../../src/runtime/clock.ts'

function metered() {
  const clock = { now: 0 }
  const meter = new DiskMeter({
    clock: { ...realClock, monotonic: () => clock.now },
    countedTickTimeMs: () => clock.now,
    standardWriteBytes: 1000,
  })
  const save = ({ times, ms, bytes }: { times: number; ms: number; bytes: number }) => {
    for (let n = 0; n < times; n++) {
      meter.beginSave(bytes)
      clock.now += ms
      meter.endSave()
      meter.sample()
    }
  }
  return { clock, meter, save }
}

describe('the meter that detects a slow disk', () => {
  it("scales a large write's duration by its size to judge the disk's speed, but reports the unscaled duration to peers", () => {
    const { meter, save } = metered()
    save({ times: 8, ms: 320, bytes: 32_000 })
    expect(meter.sustainedWait('log')).toEqual({ ms: 320, unitMs: 10 })
    expect(meter.reportedMs('log')).toBe(320)
  })

  it("stops counting a disk as slow after ten seconds without writes, but still reports the last write's duration", () => {
    const { clock, meter, save } = metered()
    expect(meter.reportedMs('log')).toBeUndefined()
    save({ times: 6, ms: 700, bytes: 10 })
    expect(meter.sustainedWait('log').ms).toBe(700)
    clock.now += 10_001
    expect(meter.sustainedWait('log').ms).toBe(0)
    expect(meter.reportedMs('log')).toBe(700)
  })

  it('counts a long write to LevelDB as hanging only for the time since it last made progress', () => {
    const { clock, meter } = metered()
    const state = { batchProgress: 1, overlay: { bytes: 0, bound: 0 }, observeWrites: () => {} }
    meter.tick(state)
    clock.now += 2000
    state.batchProgress += 1
    meter.tick(state)
    clock.now += 700
    meter.tick(state)
    expect(meter.runningWait('state').ms).toBe(700)
  })

  it('reports the full duration of a write while it hangs, and a capped duration once it has finished', () => {
    const { clock, meter } = metered()
    meter.beginSave(10)
    clock.now += 60_000
    expect(meter.reportedMs('log')).toBe(60_000)
    meter.endSave()
    expect(meter.reportedMs('log')).toBe(2500)
  })
})
