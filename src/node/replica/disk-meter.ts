// Measures how long this node waits for its disk, for saves of the log and for writes of the state.
//
// A write also seems slow if the event loop is too busy to notice its end. That must not trigger a leadership
// transfer, so each write is timed in two ways. The real time is an upper bound, which the node reports to
// its peers. The time in Raft ticks is a lower bound, because ticks stop while the event loop is busy. The
// node judges its own disk by the lower bound (rule 13).

import type { Clock } from '../../runtime/clock.ts'
import type { StateMachine } from '../../store/state-machine.ts'

export type DiskWriteKind = 'log' | 'state'

export type DiskMeterOptions = {
  readonly clock: Clock
  /** Returns the duration of the ticks that the replica has counted, in milliseconds. */
  readonly countedTickTimeMs: () => number
  /**
   * The write size in bytes to which durations are scaled, so that leaders and followers can be compared. A
   * leader saves in one large write what its followers receive in several messages of this size. So a larger
   * write counts as several writes.
   */
  readonly standardWriteBytes: number
}

/**
 * How long a write has at least waited for the disk, in milliseconds. `ms` is the whole wait.
 * `unitMs` is the wait per `standardWriteBytes`, which makes large and small writes comparable.
 */
export type DiskWait = { readonly ms: number; readonly unitMs: number }

/** The mean duration of the writes that finished between two calls of `sample`. */
type WriteDurationSample = DiskWait & { readonly realTimeMs: number; readonly at: number }

/** One member counts as much faster than another if it does the same work this many times as fast. */
export const minSpeedRatio = 4

const noWait: DiskWait = { ms: 0, unitMs: 0 }

/**
 * When a disk counts as consistently slow. The timer keeps the last `kept` samples of the write duration. The
 * newest sample must be slow, and so must `needed` of the kept samples.
 */
export const samplesForSustainedSlowness = { kept: 8, needed: 6 } as const

/**
 * How old a sample of the write duration may be, in milliseconds. `reported` applies to the duration that
 * this node reports to its peers. `sustained` applies to the check whether the disk is consistently slow.
 */
const maxAgeMs = { reported: 5000, sustained: 10_000 } as const

/**
 * The longest duration that this node reports to its peers for a finished write, in milliseconds. A leader
 * whose disk hangs hands over only to a member that reports a faster disk. Without this cap, a single past
 * hang could rule this node out.
 */
const maxReportedMs = 2500

/** Times a sequence of writes that never overlap. */
class WriteTimer {
  readonly #options: DiskMeterOptions
  #runningWrite:
    | { readonly at: number; readonly countedTickTimeMs: number; readonly sizeInStandardWrites: number }
    | undefined
  #sampleSums = { count: 0, ms: 0, unitMs: 0, realTimeMs: 0 }
  #samples: readonly WriteDurationSample[] = []
  /** Computed with each sample, because the replica asks for it at every tick. */
  #sustainedWait = noWait
  #lastWriteRealTimeMs: number | undefined

  constructor(options: DiskMeterOptions) {
    this.#options = options
  }

  begin(bytes: number): void {
    const { clock, countedTickTimeMs, standardWriteBytes } = this.#options
    this.#runningWrite = {
      at: clock.monotonic(),
      countedTickTimeMs: countedTickTimeMs(),
      sizeInStandardWrites: Math.max(1, bytes / standardWriteBytes),
    }
  }

  end(): void {
    if (this.#runningWrite === undefined) return
    const { ms, unitMs: msPerStandardWrite } = this.runningWait
    this.#lastWriteRealTimeMs = Math.min(
      maxReportedMs,
      this.#options.clock.monotonic() - this.#runningWrite.at,
    )
    this.#runningWrite = undefined
    this.#sampleSums.count += 1
    this.#sampleSums.ms += ms
    this.#sampleSums.unitMs += msPerStandardWrite
    this.#sampleSums.realTimeMs += this.#lastWriteRealTimeMs
  }

  sample(): void {
    const { count, ms, unitMs: msPerStandardWrite, realTimeMs } = this.#sampleSums
    if (count === 0) return
    const meanSample = {
      ms: ms / count,
      unitMs: msPerStandardWrite / count,
      realTimeMs: realTimeMs / count,
      at: this.#options.clock.monotonic(),
    }
    this.#samples = [...this.#samples, meanSample].slice(-samplesForSustainedSlowness.kept)
    this.#sampleSums = { count: 0, ms: 0, unitMs: 0, realTimeMs: 0 }
    const sustainedMsOf = (field: keyof DiskWait) => {
      const longestFirst = this.#samples.map((sample) => sample[field]).sort((a, b) => b - a)
      return Math.min(meanSample[field], longestFirst[samplesForSustainedSlowness.needed - 1] ?? 0)
    }
    this.#sustainedWait = { ms: sustainedMsOf('ms'), unitMs: sustainedMsOf('unitMs') }
  }

  get runningWait(): DiskWait {
    if (this.#runningWrite === undefined) return noWait
    const { at, countedTickTimeMs, sizeInStandardWrites } = this.#runningWrite
    // Use the real time if it is shorter than the time in ticks. An idle replica counts many ticks at once,
    // and some of them may be from before the write.
    const ms = Math.min(
      this.#options.clock.monotonic() - at,
      this.#options.countedTickTimeMs() - countedTickTimeMs,
    )
    return { ms, unitMs: ms / sizeInStandardWrites }
  }

  get sustainedWait(): DiskWait {
    const newestSample = this.#samples.at(-1)
    if (newestSample === undefined || this.#options.clock.monotonic() - newestSample.at > maxAgeMs.sustained)
      return noWait
    return this.#sustainedWait
  }

  /**
   * The longest of three durations: the running write, the last write, and the median of the recent samples.
   * Undefined before the first write.
   */
  get reportedMs(): number | undefined {
    if (this.#lastWriteRealTimeMs === undefined && this.#runningWrite === undefined) return undefined
    const now = this.#options.clock.monotonic()
    const recentDurationsMs = this.#samples
      .filter(({ at }) => now - at <= maxAgeMs.reported)
      .map(({ realTimeMs }) => realTimeMs)
    const medianMs = recentDurationsMs.sort((a, b) => a - b)[recentDurationsMs.length >> 1] ?? 0
    return Math.ceil(
      Math.max(now - (this.#runningWrite?.at ?? now), this.#lastWriteRealTimeMs ?? 0, medianMs),
    )
  }
}

type StateForDiskMeter = Pick<StateMachine, 'observeWrites' | 'batchProgress' | 'overlay'>

export class DiskMeter {
  readonly #options: DiskMeterOptions
  readonly #logTimer: WriteTimer
  /**
   * Times all synced writes to LevelDB, including those for the garbage collection of value files and for the
   * history.
   */
  #levelDbTimer: WriteTimer
  /**
   * Times each step of writing a batch of changes to the state, which includes writing value files. The meter
   * looks at the batch's progress only once per tick, so this timer misses waits that are shorter than a
   * tick.
   */
  #batchTimer: WriteTimer
  #machine: StateForDiskMeter | undefined
  #lastBatchProgress: number | undefined

  constructor(options: DiskMeterOptions) {
    this.#options = options
    this.#logTimer = new WriteTimer(options)
    this.#levelDbTimer = new WriteTimer(options)
    this.#batchTimer = new WriteTimer(options)
  }

  beginSave(bytes: number): void {
    this.#logTimer.begin(bytes)
  }

  endSave(): void {
    this.#logTimer.end()
  }

  /** Call this at every tick, with the current state machine. */
  tick(machine: StateForDiskMeter | undefined): void {
    if (machine !== this.#machine) this.#observeMachine(machine)
    const batchProgress = machine?.batchProgress
    if (batchProgress === this.#lastBatchProgress) return
    this.#lastBatchProgress = batchProgress
    this.#batchTimer.end()
    if (batchProgress !== undefined) this.#batchTimer.begin(0)
  }

  /** Closes the current sample of each timer. Call this twice a second. */
  sample(): void {
    for (const timer of [this.#logTimer, this.#levelDbTimer, this.#batchTimer]) timer.sample()
  }

  /** How long the running write has taken so far. */
  runningWait(writeKind: DiskWriteKind): DiskWait {
    if (writeKind === 'log') return this.#logTimer.runningWait
    // Unlike a write to the log, a write to the state is not scaled by its size. Leaders and followers write
    // equally large batches to their state, so their durations are already comparable.
    const ms = Math.max(this.#levelDbTimer.runningWait.ms, this.#batchTimer.runningWait.ms)
    return { ms, unitMs: ms }
  }

  /** The duration that writes have consistently taken for three seconds or more. */
  sustainedWait(writeKind: DiskWriteKind): DiskWait {
    return (writeKind === 'log' ? this.#logTimer : this.#levelDbTimer).sustainedWait
  }

  /**
   * An upper bound of the current write duration, in whole milliseconds. Undefined before the first write.
   */
  reportedMs(writeKind: DiskWriteKind): number | undefined {
    if (writeKind === 'log') return this.#logTimer.reportedMs
    const batchMs = this.#batchTimer.reportedMs
    return batchMs === undefined
      ? this.#levelDbTimer.reportedMs
      : Math.max(batchMs, this.#levelDbTimer.reportedMs ?? 0)
  }

  /**
   * Starts timing a new state machine. It gets new timers, because a write of the previous state machine may
   * finish late or never.
   */
  #observeMachine(machine: StateForDiskMeter | undefined): void {
    const levelDbTimer = new WriteTimer(this.#options)
    this.#machine = machine
    this.#levelDbTimer = levelDbTimer
    this.#batchTimer = new WriteTimer(this.#options)
    this.#lastBatchProgress = undefined
    machine?.observeWrites(() => {
      levelDbTimer.begin(machine.overlay.bytes)
      return () => levelDbTimer.end()
    })
  }
}
