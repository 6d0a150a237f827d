import { expect, it } from 'vitest'
import { LoadMeter } from '../../../src/node/monitoring/load-meter.ts'
import { realClock } from '../../../src/runtime/clock.ts'

it('reports the rates and latencies of reads and writes for the last two seconds only', () => {
  let now = 1000
  const meter = new LoadMeter({ ...realClock, monotonic: () => now })
  const pass = (rounds: number): void => {
    for (let round = 0; round < rounds; round += 1) {
      now += 500
      meter.startNextInterval()
    }
  }
  expect(meter.loads).toEqual({ reads: { perSecond: 0 }, writes: { perSecond: 0 } })
  meter.startNextInterval()
  for (let at = 0; at < 98; at += 1) meter.recordWrite(2)
  for (let at = 0; at < 2; at += 1) meter.recordWrite(300)
  meter.countOperations({ reads: 256, writes: 100, readBytes: 0, writtenBytes: 0 })
  meter.recordReadLatency(1, 0.4)
  pass(4)
  const { reads, writes } = meter.loads
  expect(writes.perSecond).toBe(50)
  expect(reads.perSecond).toBe(128)
  // A histogram bucket is about a fifth wide, so a reported latency may be that much too high.
  for (const [reported, actual] of [
    [writes.p50, 2],
    [writes.p99, 300],
    [reads.p50, 0.4],
  ] as const) {
    expect(reported).toBeGreaterThanOrEqual(actual)
    expect(reported).toBeLessThan(actual * 1.2)
  }
  pass(1)
  expect(meter.loads).toEqual({ reads: { perSecond: 0 }, writes: { perSecond: 0 } })
})
