// What the members' statuses say about their wall clocks and their counts of the log time.

import { majority } from '../../raft/quorum.ts'
import type { Member, MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { asWallTime, type LogTime, type WallTime } from '../../store/model/times.ts'
import type { TimeRange } from '../node-api.ts'
import type { StatusMessage } from '../transport.ts'

/** A reading counts for this many milliseconds. Members send a status at least once a second. */
const maxReadingAgeMs = 3000

/** A member's log time, and the term of the leader from whose time it has counted on. */
export type Count = { readonly term: number; readonly time: LogTime }

/** A peer's wall clock and count, and this machine's uptime (`sinceBoot`) when they arrived. */
type Reading = { readonly clock: number; readonly count: Count | undefined; readonly receivedAt: number }

/**
 * Returns the median. Of two middle clocks it returns the lower one, because it is safer to expire a key too
 * late than too early.
 */
export function medianOf(clocks: readonly number[]): number | undefined {
  return clocks.toSorted((a, b) => a - b)[(clocks.length - 1) >> 1]
}

function upperMedianOf(clocks: readonly number[]): number | undefined {
  return clocks.toSorted((a, b) => a - b)[clocks.length >> 1]
}

/** Returns the count in a status. A node of 0.8.0 names no term, which is then known only if that node leads. */
export function countIn({ time, timeTerm, role, term }: StatusMessage): Count | undefined {
  return time === undefined ? undefined : { term: timeTerm ?? (role === 'leader' ? term : 0), time }
}

type MemberClocksOptions = {
  readonly self: MemberId
  readonly clock: Clock
  readonly members: () => readonly Member[]
}

/** Every reading is advanced by the time since it arrived. It is low by the time that its status has travelled. */
export class MemberClocks {
  readonly #options: MemberClocksOptions
  readonly #readings = new Map<MemberId, Reading>()

  constructor(options: MemberClocksOptions) {
    this.#options = options
  }

  onStatus(peer: MemberId, status: StatusMessage): void {
    const now = this.#options.clock.sinceBoot()
    for (const known of this.#readings.keys())
      if (this.#recentReading(known, now) === undefined) this.#readings.delete(known)
    this.#readings.set(peer, { clock: status.clock, count: countIn(status), receivedAt: now })
  }

  /** The present counts of the other members that this node hears. */
  get counts(): Count[] {
    const now = this.#options.clock.sinceBoot()
    return this.#options.members().flatMap(({ peer }) => {
      const { count, receivedAt = now } = this.#recentReading(peer, now) ?? {}
      return count === undefined ? [] : { term: count.term, time: count.time + now - receivedAt }
    })
  }

  /** The median of the voters' clocks. Undefined while this node hears no majority. */
  get median(): WallTime | undefined {
    const { clocks, voterCount } = this.#voterClocks()
    // A node that still waits for the bootstrap knows no voters.
    const median = voterCount > 0 && clocks.length >= majority(voterCount) ? medianOf(clocks) : undefined
    return median === undefined ? undefined : asWallTime(median)
  }

  /** The range between the voters' two middle clocks. See `NodeApi.realTime`. */
  get realTime(): TimeRange | undefined {
    const { clocks, voterCount } = this.#voterClocks()
    const earliest = medianOf(clocks)
    const latest = upperMedianOf(clocks)
    // Require at least two clocks, because one clock may be wrong. A cluster with a single voter is the
    // exception.
    if (earliest === undefined || latest === undefined || clocks.length < Math.min(2, voterCount))
      return undefined
    return { earliest: asWallTime(earliest), latest: asWallTime(latest) }
  }

  /**
   * How far the voters' middle clocks are ahead of this leader's count, at least and at most, in milliseconds.
   * One wrong clock among three or more moves neither bound beyond the right clocks, and one of two moves only
   * one bound. Undefined while this node hears no majority.
   */
  offsetRange({ term, time }: Count): { readonly min: number; readonly max: number } | undefined {
    const { self, clock, members } = this.#options
    const now = clock.sinceBoot()
    const ownOffset = clock.wall() - time
    const lowerBounds: number[] = []
    const upperBounds: number[] = []
    let voterCount = 0
    for (const { peer, voter } of members()) {
      if (!voter) continue
      voterCount += 1
      const reading = peer === self ? undefined : this.#recentReading(peer, now)
      if (reading === undefined && peer !== self) continue
      const lowerBound = reading === undefined ? ownOffset : reading.clock + now - reading.receivedAt - time
      lowerBounds.push(lowerBound)
      // A status that has waited makes its sender's clock seem low. That clock's distance from the sender's own
      // count does not depend on the wait, and is never too low, because the count lags behind this leader's.
      upperBounds.push(
        reading?.count?.term === term ? reading.clock - reading.count.time : Math.max(ownOffset, lowerBound),
      )
    }
    const min = medianOf(lowerBounds)
    const max = upperMedianOf(upperBounds)
    if (min === undefined || max === undefined || lowerBounds.length < majority(voterCount)) return undefined
    return { min: Math.round(min), max: Math.round(max) }
  }

  #voterClocks(): { readonly clocks: readonly number[]; readonly voterCount: number } {
    const { self, clock, members } = this.#options
    const now = clock.sinceBoot()
    const voters = members().filter(({ voter }) => voter)
    const clocks = voters.flatMap(({ peer }) => {
      if (peer === self) return clock.wall()
      const reading = this.#recentReading(peer, now)
      return reading === undefined ? [] : reading.clock + Math.round(now - reading.receivedAt)
    })
    return { clocks, voterCount: voters.length }
  }

  #recentReading(peer: MemberId, now: number): Reading | undefined {
    const reading = this.#readings.get(peer)
    return reading !== undefined && now - reading.receivedAt <= maxReadingAgeMs ? reading : undefined
  }
}
