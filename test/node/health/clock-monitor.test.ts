// Clocks that are wrong for some time are reported to operators. Short deviations are not.

import { pino } from 'pino'
import { describe, expect, it } from 'vitest'
import { ClockMonitor } from '../../../src/node/health/clock-monitor.ts'
import type { ClockOffsets } from '../../../src/node/status-api.ts'
import { realClock } from '../../../src/runtime/clock.ts'

function setUp() {
  const seen: { offsets: ClockOffsets; now: number } = { offsets: { clock: 0, time: 0 }, now: 0 }
  const logLines: string[] = []
  const logger = pino({}, { write: (line: string) => logLines.push(JSON.parse(line).msg) })
  const monitor = new ClockMonitor({
    clockAheadMs: () => seen.offsets.clock,
    clock: { ...realClock, monotonic: () => seen.now },
    logger,
  })
  const run = (ms: number, offsets: Partial<ClockOffsets>) => {
    seen.offsets = { clock: 0, time: 0, ...offsets }
    for (const end = seen.now + ms; seen.now < end; seen.now += 500) monitor.tick()
    return monitor.alarms
  }
  return { run, logLines }
}

describe('clock skew', () => {
  it('raises an alarm for as long as a clock stays more than a second off (rule 23)', () => {
    const { run, logLines } = setUp()
    expect(run(2_000, { clock: 3_600_000 })).toEqual([])
    const alarm = "its clock is 3600 s ahead of the median of the cluster's clocks"
    expect(run(60_000, { clock: 3_600_000 })).toEqual([{ problem: 'clock-wrong', text: alarm }])
    expect(run(500, { clock: 900 })).toEqual([])
    expect(logLines).toEqual([alarm, 'its clock is right again'])
  })

  it('raises no alarm for a clock that is off for less than three seconds', () => {
    const { run, logLines } = setUp()
    for (let times = 0; times < 5; times++) {
      run(2_500, { clock: -5_000 })
      run(500, { clock: undefined })
    }
    expect(logLines).toEqual([])
  })
})
