// Measures how long this node waits for its disk: for saves of the log, and for writes of the state.
//
// Each write is timed twice, so that a busy event loop never triggers a transfer. What the node reports to others is real time, an upper
// bound. What it judges its own disk by is a lower bound: time in ticks, which stop while the event loop is busy (rule 13).

import type { Clock } from '../../runtime/clock.ts'
import type { StateMachine } from '../../store/state-machine.ts'

export type DiskPart = 'log' | 'state'

export type DiskMeterOptions = {
  readonly clock: Clock
  /** The ticks that the replica has counted, in milliseconds. */
  readonly tickTime: () => number
  /** A larger write counts as several, because a leader saves at once what its followers get in messages of this size. */
  readonly unitBytes: number
}

/** A lower bound of a wait in milliseconds: the whole, and the share of one `unitBytes`. */
export type DiskWait = { readonly ms: number; readonly unitMs: number }

/** The mean of the writes that ended between two calls of `sample`. */
type Sample = DiskWait & { readonly realMs: number; readonly at: number }

const noWait: DiskWait = { ms: 0, unitMs: 0 }

/** A wait is sustained if the newest sample shows it, and so do `needed` of the last `kept`. */
const samples = { kept: 8, needed: 6 } as const

/** How long a sample is evidence, in milliseconds. */
const maxAgeMs = { reported: 5000, sustained: 10_000 } as const

/** A finished write is reported with at most this time, so that a disk that hung once can take over from one that hangs now. */
const maxReportedMs = 2500

/** Times writes of which one is under way at a time. */
class WriteTimer {
  readonly #options: DiskMeterOptions
  #pending: { readonly at: number; readonly tickTime: number; readonly units: number } | undefined
  #sums = { count: 0, ms: 0, unitMs: 0, realMs: 0 }
  #samples: readonly Sample[] = []
  #lastRealMs: number | undefined

  constructor(options: DiskMeterOptions) {
    this.#options = options
  }

  begin(bytes: number): void {
    const { clock, tickTime, unitBytes } = this.#options
    this.#pending = { at: clock.monotonic(), tickTime: tickTime(), units: Math.max(1, bytes / unitBytes) }
  }

  end(): void {
    if (this.#pending === undefined) return
    const { ms, unitMs } = this.pending
    this.#lastRealMs = Math.min(maxReportedMs, this.#options.clock.monotonic() - this.#pending.at)
    this.#pending = undefined
    this.#sums.count += 1
    this.#sums.ms += ms
    this.#sums.unitMs += unitMs
    this.#sums.realMs += this.#lastRealMs
  }

  sample(): void {
    const { count, ms, unitMs, realMs } = this.#sums
    if (count === 0) return
    const mean = {
      ms: ms / count,
      unitMs: unitMs / count,
      realMs: realMs / count,
      at: this.#options.clock.monotonic(),
    }
    this.#samples = [...this.#samples, mean].slice(-samples.kept)
    this.#sums = { count: 0, ms: 0, unitMs: 0, realMs: 0 }
  }

  get pending(): DiskWait {
    if (this.#pending === undefined) return noWait
    const { at, tickTime, units } = this.#pending
    // An idle replica counts many ticks at once, some of them from before the write.
    const ms = Math.min(this.#options.clock.monotonic() - at, this.#options.tickTime() - tickTime)
    return { ms, unitMs: ms / units }
  }

  get sustained(): DiskWait {
    const newest = this.#samples.at(-1)
    if (newest === undefined || this.#options.clock.monotonic() - newest.at > maxAgeMs.sustained)
      return noWait
    const reached = (field: keyof DiskWait) => {
      const longestFirst = this.#samples.map((sample) => sample[field]).sort((a, b) => b - a)
      return Math.min(newest[field], longestFirst[samples.needed - 1] ?? 0)
    }
    return { ms: reached('ms'), unitMs: reached('unitMs') }
  }

  /** The longest of: the write under way, the last write, and the median of recent samples. Undefined before the first write. */
  get reportedMs(): number | undefined {
    if (this.#lastRealMs === undefined && this.#pending === undefined) return undefined
    const now = this.#options.clock.monotonic()
    const recent = this.#samples.filter(({ at }) => now - at <= maxAgeMs.reported).map(({ realMs }) => realMs)
    const median = recent.sort((a, b) => a - b)[recent.length >> 1] ?? 0
    return Math.ceil(Math.max(now - (this.#pending?.at ?? now), this.#lastRealMs ?? 0, median))
  }
}

type MeteredState = Pick<StateMachine, 'observeWrites' | 'batchProgress' | 'overlay'>

export class DiskMeter {
  readonly #options: DiskMeterOptions
  readonly #log: WriteTimer
  /** The synced writes to LevelDB, including those of the sweeper and the history. */
  #level: WriteTimer
  /** The steps of the state's batches, which include value files. They are seen only at ticks, so they show only long waits. */
  #batches: WriteTimer
  #machine: MeteredState | undefined
  #progress: number | undefined

  constructor(options: DiskMeterOptions) {
    this.#options = options
    this.#log = new WriteTimer(options)
    this.#level = new WriteTimer(options)
    this.#batches = new WriteTimer(options)
  }

  beginSave(bytes: number): void {
    this.#log.begin(bytes)
  }

  endSave(): void {
    this.#log.end()
  }

  /** Call this at every tick, with the present state machine. */
  tick(machine: MeteredState | undefined): void {
    if (machine !== this.#machine) this.#observe(machine)
    const progress = machine?.batchProgress
    if (progress === this.#progress) return
    this.#progress = progress
    this.#batches.end()
    if (progress !== undefined) this.#batches.begin(0)
  }

  /** Call this twice a second. */
  sample(): void {
    for (const timer of [this.#log, this.#level, this.#batches]) timer.sample()
  }

  /** How long the write under way has taken so far. */
  pending(part: DiskPart): DiskWait {
    if (part === 'log') return this.#log.pending
    // The size does not count, because leaders and followers write the same batches.
    const ms = Math.max(this.#level.pending.ms, this.#batches.pending.ms)
    return { ms, unitMs: ms }
  }

  /** How long writes have taken for three seconds or more. */
  sustained(part: DiskPart): DiskWait {
    return (part === 'log' ? this.#log : this.#level).sustained
  }

  /** An upper bound of how long writes take now, in whole milliseconds. Undefined before the first write. */
  reportedMs(part: DiskPart): number | undefined {
    if (part === 'log') return this.#log.reportedMs
    const batch = this.#batches.reportedMs
    return batch === undefined ? this.#level.reportedMs : Math.max(batch, this.#level.reportedMs ?? 0)
  }

  /** The timers are new, because a write of the previous state may end late or never. */
  #observe(machine: MeteredState | undefined): void {
    const level = new WriteTimer(this.#options)
    this.#machine = machine
    this.#level = level
    this.#batches = new WriteTimer(this.#options)
    this.#progress = undefined
    machine?.observeWrites(() => {
      level.begin(machine.overlay.bytes)
      return () => level.end()
    })
  }
}
