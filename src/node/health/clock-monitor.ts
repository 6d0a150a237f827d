// Warns operators of wrong clocks. It compares this machine's clock and the cluster time with the median of
// the voters' clocks.

import type { NodeContext } from '../context.ts'
import type { ClockOffsets } from '../node-api.ts'

/**
 * The largest offsets from the voters' median clock that raise no alarm, in milliseconds. `clock` is the
 * limit for this machine's clock. `time` is the limit for the cluster time. It is higher, because the cluster
 * time follows a corrected clock only gradually.
 */
export const maxOffsetMs = { clock: 1_000, time: 60_000 } as const

/**
 * A clock offset raises an alarm only after it has lasted this many milliseconds. A short offset may only
 * mean that a peer's message was delayed.
 */
const alarmDelayMs = 3_000

type ClockMonitorDependencies = Pick<NodeContext, 'clock' | 'logger'> & {
  readonly offsets: () => ClockOffsets
}

export class ClockMonitor {
  readonly #deps: ClockMonitorDependencies
  readonly #offsetTooLargeSince = new Map<keyof ClockOffsets, number>()
  readonly #alarms = new Map<keyof ClockOffsets, string>()

  constructor(deps: ClockMonitorDependencies) {
    this.#deps = deps
  }

  get alarms(): readonly string[] {
    return [...this.#alarms.values()]
  }

  /** Call this about twice a second. */
  tick(): void {
    const { clock, time } = this.#deps.offsets()
    this.#checkOffset(
      'clock',
      clock,
      (offsetText) => `its clock is ${offsetText} the median of the cluster's clocks`,
    )
    this.#checkOffset('time', time, (offsetText, isAhead) => {
      const direction = isAhead ? 'slower' : 'faster'
      return `the cluster's time is ${offsetText} the median of its clocks: it runs 10 % ${direction} until they agree`
    })
  }

  #checkOffset(
    source: keyof ClockOffsets,
    offset: number | undefined,
    describeAlarm: (offsetText: string, isAhead: boolean) => string,
  ): void {
    const { clock, logger } = this.#deps
    if (offset === undefined || Math.abs(offset) <= maxOffsetMs[source]) {
      this.#offsetTooLargeSince.delete(source)
      if (this.#alarms.delete(source))
        logger.info(`${source === 'clock' ? 'its clock' : "the cluster's time"} is right again`)
      return
    }
    const tooLargeSince = this.#offsetTooLargeSince.get(source) ?? clock.monotonic()
    this.#offsetTooLargeSince.set(source, tooLargeSince)
    if (clock.monotonic() - tooLargeSince < alarmDelayMs) return
    const isNewAlarm = !this.#alarms.has(source)
    const alarm = describeAlarm(
      `${Math.round(Math.abs(offset) / 1_000)} s ${offset > 0 ? 'ahead of' : 'behind'}`,
      offset > 0,
    )
    this.#alarms.set(source, alarm)
    if (isNewAlarm) logger.warn(alarm)
  }
}
