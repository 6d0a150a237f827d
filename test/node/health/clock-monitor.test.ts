// Clocks that are wrong for some time are reported to operators. Short deviations are not.

import { pino } from 'pino'
import { describe, expect, it } from 'vitest'
import { alarmFinding } from '../../../src/node/diagnosis/alarms.ts'
import { ClockMonitor } from '../../../src/node/health/clock-monitor.ts'
import type { ClockOffsets } from '../../../src/node/node-api.ts'
import { realClock } from '../../../src/runtime/clock.ts'

function setUp() {
  const seen: { offsets: ClockOffsets; now: number } = { offsets: { clock: 0, time: 0 }, now: 0 }
  const logLines: string[] = []
  const logger = pino({}, { write: (line: string) => logLines.push(JSON.parse(line).msg) })
  const monitor = new ClockMonitor({
    offsets: () => seen.offsets,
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
    expect(run(60_000, { clock: 3_600_000 })).toEqual([alarm])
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

  it("raises an alarm if the cluster's shared time is far from the members' clocks, and says how it will be corrected", () => {
    expect(setUp().run(5_000, { time: -7_200_000 })).toEqual([
      "the cluster's time is 7200 s behind the median of its clocks: it runs 10 % faster until they agree",
    ])
    expect(setUp().run(5_000, { time: 7_200_000 })[0]).toMatch(
      /7200 s ahead of .* 10 % slower until they agree$/,
    )
  })

  it("advises a restore only if the cluster's time is ahead", () => {
    const adviceFor = (time: number) =>
      JSON.stringify(
        setUp()
          .run(5_000, { time })
          .map((alarm) => alarmFinding('n1', alarm).steps),
      )
    expect(adviceFor(7_200_000)).toContain('into a new cluster')
    expect(adviceFor(-7_200_000)).toContain('shrinks by itself')
  })

  it('offers a restart of all nodes only together with its price', () => {
    const { run, logLines } = setUp()
    const [alarm = ''] = run(5_000, { time: -7_200_000 })
    expect(logLines).toEqual([expect.not.stringContaining('all nodes')])
    // Nodes up to 0.7.5 offer the restart in the alarm itself.
    for (const text of [alarm, `${alarm}, or at once when all nodes are stopped and started again`]) {
      const { steps, dataAtRisk, ifLost } = alarmFinding('n1', text)
      expect(JSON.stringify(steps)).not.toContain('all nodes')
      expect(ifLost).toMatchObject({
        condition: expect.stringContaining('the clocks are right, you cannot wait'),
        steps: [{ text: 'Stop all nodes, and then start them again.' }],
      })
      expect(dataAtRisk).toMatch(/keys, leases and tokens .* expire at once.*history.*Longer TTLs are cut/)
    }
  })

  it("offers no restart if the cluster's time is ahead, because that time never jumps back", () => {
    const [alarm = ''] = setUp().run(5_000, { time: 7_200_000 })
    expect(JSON.stringify(alarmFinding('n1', alarm))).not.toContain('all nodes')
  })
})
