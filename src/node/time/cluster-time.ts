// Counts the log time, by which keys expire, and chooses the offsets of the wall time (`safety.md`, rule 23). No
// wall clock moves the count, so it never advances by more than the time that has passed.
//
// A leader counts by the machine's uptime. The other members count along from its last status, and so can only
// lag behind it. The next leader continues from such a count. Each count names its leader's term, because a
// count from before the log's last commands may have missed a leader that lagged.

import type { Logger } from 'pino'
import { formatDuration } from '../../protocol/duration.ts'
import type { Member, MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { EntryOffsets, LoggedClocks, LogTime, WallOffsets } from '../../store/model/times.ts'
import type { TimeRange } from '../node-api.ts'
import type { StatusMessage } from '../transport.ts'
import { type Count, countIn, MemberClocks } from './member-clocks.ts'

/**
 * The offset moves at once when it lies more than this many milliseconds outside the middle clocks. Each move costs
 * an entry and one of the state's earlier offsets, and changes the `expires` that clients see.
 */
const offsetToleranceMs = 1000

/**
 * Each election loses the travel time of a status, and clients name past times by their own clocks. So a leader
 * also compares with this small tolerance, once the election has settled and then at an interval. Comparing at every
 * entry would use up the state's earlier offsets while a time daemon corrects the leader's clock.
 */
const fineComparison = { toleranceMs: 10, firstAfterMs: 60_000, intervalMs: 3_600_000 } as const

/** An idle log gets an entry this often, because a leader without a recent count continues from the last entry. */
const maxIdleMs = 60_000

/** The times of the last commands that a state has applied. */
export type AppliedTime = { readonly time: LogTime; readonly clocks: LoggedClocks }

/** A running count. Its time is `origin` plus the machine's uptime (`sinceBoot`). */
type Counter = { readonly term: number; readonly origin: number }

type ClusterTimeOptions = {
  readonly self: MemberId
  readonly clock: Clock
  readonly logger: Pick<Logger, 'info'>
  readonly members: () => readonly Member[]
}

export class ClusterTime {
  readonly #options: ClusterTimeOptions
  readonly #memberClocks: MemberClocks
  /** The count of the latest leader that this process knows, which may be itself. */
  #latest: Counter | undefined
  /** This process's count in the last term in which it has led. No status changes it. */
  #own: Counter | undefined
  /** The offsets that this leader has last chosen, or has found in its state. */
  #offsets: EntryOffsets = { offset: 0, maxOffset: 0 }
  #nextFineComparisonAt: LogTime = 0

  constructor(options: ClusterTimeOptions) {
    this.#options = options
    this.#memberClocks = new MemberClocks(options)
  }

  /** The count for this node's status. Undefined until this process has led, or has heard a leader. */
  get count(): Count | undefined {
    return this.#latest && this.#read(this.#latest)
  }

  /** See `NodeApi.realTime`. */
  get realTime(): TimeRange | undefined {
    return this.#memberClocks.realTime
  }

  onStatus(peer: MemberId, status: StatusMessage): void {
    this.#memberClocks.onStatus(peer, status)
    const count = countIn(status)
    if (status.role === 'leader' && count?.term === status.term) this.#follow(this.#counterFrom(count))
  }

  /**
   * Begins to count as the leader of `term`. The state must have applied an entry of that term. Returns false,
   * and does nothing, while this node hears no majority.
   */
  startCounting(term: number, { time: lastTime, clocks }: AppliedTime): boolean {
    const { median, counts } = this.#memberClocks
    if (median === undefined) return false
    if (this.count !== undefined) counts.push(this.count)
    const recentTimes = counts.filter((count) => count.term >= clocks.term).map(({ time }) => time)
    const timeByClocks = median - clocks.maxOffset
    // Before the first entry with offsets, the state can tell neither a stale count nor clocks that were set.
    // Only the lowest count is safe then.
    const countedTime = nearestWithin(recentTimes, clocks.term === 0 ? lastTime : timeByClocks) ?? lastTime
    // If no process has counted, only the wall clocks know how long the cluster was down.
    const time = Math.max(lastTime, counts.length === 0 ? timeByClocks : countedTime)
    if (counts.length === 0 && time - lastTime > maxIdleMs + offsetToleranceMs)
      this.#options.logger.info(
        `all nodes were stopped: by the clocks, ${roundedDuration(time - lastTime)} have passed since the last entry`,
      )
    this.#offsets = { offset: clocks.offsets.offset, maxOffset: clocks.maxOffset }
    this.#nextFineComparisonAt = time + fineComparison.firstAfterMs
    this.#own = this.#counterFrom({ term, time })
    this.#follow(this.#own)
    return true
  }

  /** The log time of the leader of `term`. Undefined unless this process has begun to count as that leader. */
  leaderTime(term: number): LogTime | undefined {
    return this.#own?.term === term ? this.#read(this.#own).time : undefined
  }

  /** Returns the offsets for this leader's next entry. */
  nextOffsets(): EntryOffsets {
    const count = this.#own && this.#read(this.#own)
    const range = count && this.#memberClocks.offsetRange(count)
    if (count === undefined || range === undefined) return this.#offsets
    const isFine = count.time >= this.#nextFineComparisonAt
    if (isFine) this.#nextFineComparisonAt = count.time + fineComparison.intervalMs
    const { offset } = this.#offsets
    const stepMs = Math.max(range.min, Math.min(range.max, offset)) - offset
    const hasMoved = Math.abs(stepMs) > (isFine ? fineComparison.toleranceMs : offsetToleranceMs)
    if (Math.abs(stepMs) > offsetToleranceMs)
      this.#options.logger.info(
        `the cluster's time follows its clocks ${stepMs > 0 ? 'forward' : 'back'} by ${roundedDuration(stepMs)}: running TTLs keep their durations`,
      )
    this.#offsets = { offset: hasMoved ? offset + stepMs : offset, maxOffset: range.max }
    return this.#offsets
  }

  /**
   * Whether this leader should log an entry only for its time. The log must learn that clocks were set, because
   * the step would otherwise count as downtime after a stop.
   */
  isEntryDue({ time, clocks }: AppliedTime): boolean {
    if (this.#own === undefined) return false
    const { offset, maxOffset } = this.nextOffsets()
    return (
      offset !== clocks.offsets.offset ||
      Math.abs(maxOffset - clocks.maxOffset) > offsetToleranceMs ||
      this.#read(this.#own).time - time > maxIdleMs
    )
  }

  /**
   * Returns the present log time as well as this node knows it. A count from before the state's last commands may
   * be ahead, so such a node uses the clocks, as does one without a count.
   */
  estimate({ term, offsets }: LoggedClocks): LogTime {
    const { count } = this
    if (count !== undefined && count.term >= term) return count.time
    return (this.#memberClocks.median ?? this.#options.clock.wall()) - offsets.offset
  }

  /** How far this machine's clock is ahead of the voters' median. Undefined while too few clocks are known. */
  get clockAheadMs(): number | undefined {
    const { median } = this.#memberClocks
    return median === undefined ? undefined : this.#options.clock.wall() - median
  }

  /** Like `clockAheadMs`, for the wall time that this node's count gives with these offsets. */
  wallTimeAheadMs({ offset }: WallOffsets): number | undefined {
    const { median } = this.#memberClocks
    const { count } = this
    return median === undefined || count === undefined ? undefined : count.time + offset - median
  }

  #follow(counter: Counter): void {
    if (counter.term >= (this.#latest?.term ?? 0)) this.#latest = counter
  }

  #counterFrom({ term, time }: Count): Counter {
    return { term, origin: time - this.#options.clock.sinceBoot() }
  }

  #read({ term, origin }: Counter): Count {
    return { term, time: Math.floor(origin + this.#options.clock.sinceBoot()) }
  }
}

/**
 * Returns the time between the lowest and the highest count that is nearest to the clocks. Every such time is safe,
 * so the clocks only choose: against a count that is low because its status has waited, and against one that is
 * high because its machine's uptime runs fast.
 */
function nearestWithin(counts: readonly LogTime[], timeByClocks: LogTime): LogTime | undefined {
  if (counts.length === 0) return undefined
  return Math.max(Math.min(...counts), Math.min(timeByClocks, Math.max(...counts)))
}

/** Rounds to seconds, and to minutes or hours from ten of them on. */
function roundedDuration(ms: number): string {
  const unitMs = [3_600_000, 60_000].find((unit) => Math.abs(ms) >= 10 * unit) ?? 1000
  return formatDuration(Math.round(Math.abs(ms) / unitMs) * unitMs)
}
