// Checks that no TTL can end early (rule 23). The lag of an entry is the real time at which its leader has
// appended it, minus its log time. The lag must never fall along the committed log. All simulated monotonic
// clocks are exact, so the check allows for no drift.
//
// The exception is a leader that has heard of no count, and so has started from the wall clocks. Its lag may
// fall by as much as the clocks that it has heard were ahead of those that the last entry's leader had heard.
// The same holds for a leader that can only continue from such a start. The check knows the true error of each
// clock, and follows the statuses to know which process must have a count.
//
// Entries below command version 12 record neither the clocks nor their term. After such an entry, a start from
// the clocks or from an outdated count may catch up with the clocks.

import type { StatusMessage } from '../../../../src/node/transport.ts'
import type { Entry, Member } from '../../../../src/raft/types.ts'
import { EntryReader } from '../../../../src/store/commands/entry-data.ts'
import type { World } from '../../../../src/testing/simulator/world.ts'
import type { Position } from './observed.ts'

/** Counts and clocks are whole milliseconds. */
const roundingMs = 2

/** A process hears a peer for this many milliseconds after a status. */
const hearingMs = 3000

/** A machine with its current process. `clockOffsetMs` is the error of its wall clock. */
type Timekeeper = { readonly peer: string; readonly process: object; readonly clockOffsetMs: number }

type Members = readonly Pick<Member, 'peer' | 'voter'>[]

type Status = Pick<StatusMessage, 'role' | 'term' | 'clock' | 'time' | 'timeTerm'>

/** What was true of a sender when its status left. A count is named by the term of its leader. */
type Sent = { readonly sentAt: number; readonly clockOffsetMs: number; readonly count: number | undefined }

type Heard = Sent & { readonly heardAt: number }

type Knowledge = {
  count: number | undefined
  readonly heard: Map<string, Heard>
  /** The highest error of its own clock since the process was elected in `term`. */
  elected: { readonly term: number; readonly clockOffsetMs: number } | undefined
}

/** The counts that a new leader had or heard, and the error of the median of the clocks that it heard. */
type Start = { readonly counts: readonly number[]; readonly clockOffsetMs: number }

type Stamp = {
  readonly term: number
  readonly realTime: number
  readonly logTime: number
  readonly offset: number | undefined
  /** The least error of the clocks that the entry's `maxOffset` must record. */
  readonly clockOffsetMs: number
}

export class LogTimeCheck {
  readonly #world: Pick<World, 'now' | 'wallClock'>
  readonly #processes = new WeakMap<object, Knowledge>()
  readonly #sent = new Map<string, Sent>()
  readonly #startByTerm = new Map<number, Start>()
  /** The entries that are not committed, by `index/term`. */
  readonly #stamps = new Map<string, Stamp>()
  /** The last committed commands. */
  #last: Stamp | undefined
  #highestLag = Number.NEGATIVE_INFINITY
  /** The extremes among the errors of all clocks so far. */
  readonly #clockOffsetsMs = { min: 0, max: 0 }
  #forgivenFalls = 0

  constructor(world: Pick<World, 'now' | 'wallClock'>) {
    this.#world = world
  }

  /** How often the lag has fallen within the exception. */
  get forgivenFalls(): number {
    return this.#forgivenFalls
  }

  /** How far the log's wall time is ahead of the real time. Undefined while entries have no offset. */
  get wallErrorMs(): number | undefined {
    const last = this.#last
    return last?.offset === undefined ? undefined : last.offset - lagOf(last)
  }

  /** Call this after each event while the process leads, because a sole voter begins to count unseen. */
  leads(leader: Timekeeper, term: number): void {
    const known = this.#knowledgeOf(leader)
    const before = known.elected?.term === term ? known.elected.clockOffsetMs : Number.NEGATIVE_INFINITY
    if (leader.clockOffsetMs > before) known.elected = { term, clockOffsetMs: leader.clockOffsetMs }
  }

  /** `members` are those of the sender's newest configuration. */
  sent(sender: Timekeeper, status: Status, members: Members): void {
    if (status.role === 'leader' && status.timeTerm === status.term)
      this.#counts(sender, status.term, members)
    const { count } = this.#knowledgeOf(sender)
    const { peer, clockOffsetMs } = sender
    this.#sent.set(nameOf(peer, status), { sentAt: this.#world.now, clockOffsetMs, count })
  }

  /** Call this when a process takes a status from its socket, which a frozen process does not. */
  received(receiver: Timekeeper, from: string, status: Status): void {
    const sent = this.#sent.get(nameOf(from, status))
    if (sent === undefined) return
    const known = this.#knowledgeOf(receiver)
    known.heard.set(from, { ...sent, heardAt: this.#world.now })
    if (status.role === 'leader' && sent.count === status.term)
      known.count = Math.max(known.count ?? 0, sent.count)
  }

  /** Call this when a leader has just appended commands. */
  proposed(leader: Timekeeper, { index, term, data }: Entry & { type: 'commands' }, members: Members): void {
    this.#counts(leader, term, members)
    const { time, offsets } = new EntryReader(data)
    this.#stamps.set(`${index}/${term}`, {
      term,
      realTime: this.#world.wallClock,
      logTime: time,
      offset: offsets?.offset,
      clockOffsetMs: this.#recordedClockOffset(leader, members),
    })
  }

  /** Call this for each committed entry, in order. Returns a description of the violation, if there is one. */
  committed({ index, term }: Position): string | undefined {
    const proposed = this.#stamps.get(`${index}/${term}`)
    if (proposed === undefined) return undefined
    this.#stamps.delete(`${index}/${term}`)
    const last = this.#last
    // Apply never lets the log time go back.
    this.#last = { ...proposed, logTime: Math.max(proposed.logTime, last?.logTime ?? 0) }
    const lag = lagOf(this.#last)
    const fallMs = this.#highestLag - lag
    const excusedLag = last === undefined || last.term === term ? Infinity : this.#excusedLag(term, last)
    if (fallMs > 0 && excusedLag - lag <= roundingMs) {
      if (fallMs > roundingMs) this.#forgivenFalls += 1
      this.#highestLag = lag
      return undefined
    }
    this.#highestLag = Math.max(this.#highestLag, lag)
    if (fallMs <= roundingMs) return undefined
    const explainedMs = Math.max(0, this.#highestLag - excusedLag)
    return `${index}/${term} cuts the TTLs by ${fallMs} ms, and the clocks explain ${Math.round(explainedMs)} ms`
  }

  /** The lowest lag that the exception allows the leader of `term` after the entry `last`, or else infinity. */
  #excusedLag(term: number, last: Stamp): number {
    const start = this.#startByTerm.get(term)
    if (start === undefined || term === last.term) return Infinity
    const hasOffsets = last.offset !== undefined
    if (start.counts.length === 0)
      return (hasOffsets ? lagOf(last) + last.clockOffsetMs : 0) - start.clockOffsetMs
    const lags = start.counts.flatMap((count) => {
      if (count >= last.term) return [this.#excusedLag(count, last)]
      return hasOffsets ? [] : [-this.#clockOffsetsMs.max]
    })
    // The lowest count wins, so one count without an excuse leaves the leader none.
    return lags.length === 0 ? Infinity : Math.max(...lags)
  }

  /** Records what the leader of `term` has heard, when it first shows a time. */
  #counts(leader: Timekeeper, term: number, members: Members): void {
    if (this.#startByTerm.has(term)) return
    this.leads(leader, term)
    const known = this.#knowledgeOf(leader)
    const counts = [known.count, ...this.#heardOf(leader, members).map(({ count }) => count)]
    const own = known.elected?.clockOffsetMs ?? leader.clockOffsetMs
    const clocks = this.#voterClocks(leader, members, { own, other: (heard) => heard.clockOffsetMs })
    this.#startByTerm.set(term, {
      counts: counts.filter((count) => count !== undefined),
      clockOffsetMs: clocks?.[(clocks.length - 1) >> 1] ?? Number.NEGATIVE_INFINITY,
    })
    known.count = Math.max(known.count ?? 0, term)
  }

  /** The error of the upper middle clock, as far as this leader can know it. */
  #recordedClockOffset(leader: Timekeeper, members: Members): number {
    const own = leader.clockOffsetMs
    // A status that has waited hides that much of the distance by which its clock is ahead of the leader's.
    const other = ({ clockOffsetMs, sentAt, heardAt }: Heard): number =>
      Math.min(clockOffsetMs, Math.max(own, clockOffsetMs - (heardAt - sentAt)))
    const clocks = this.#voterClocks(leader, members, { own, other })
    // A leader that hears too few clocks repeats an earlier reading.
    return clocks?.[clocks.length >> 1] ?? this.#clockOffsetsMs.min
  }

  /** The sorted errors of the voters' clocks that the leader hears. Undefined if they are no majority. */
  #voterClocks(
    leader: Timekeeper,
    members: Members,
    { own, other }: { readonly own: number; readonly other: (heard: Heard) => number },
  ): readonly number[] | undefined {
    const voters = members.filter(({ voter }) => voter)
    const clocks = this.#heardOf(leader, voters).map(other)
    if (voters.some(({ peer }) => peer === leader.peer)) clocks.push(own)
    return clocks.length * 2 > voters.length ? clocks.sort((a, b) => a - b) : undefined
  }

  #heardOf(leader: Timekeeper, members: Members): readonly Heard[] {
    const { heard } = this.#knowledgeOf(leader)
    return members
      .flatMap(({ peer }) => heard.get(peer) ?? [])
      .filter(({ heardAt }) => this.#world.now - heardAt <= hearingMs)
  }

  #knowledgeOf({ process, clockOffsetMs }: Timekeeper): Knowledge {
    const extremes = this.#clockOffsetsMs
    extremes.min = Math.min(extremes.min, clockOffsetMs)
    extremes.max = Math.max(extremes.max, clockOffsetMs)
    return this.#processes.getOrInsertComputed(process, () => ({
      count: undefined,
      heard: new Map(),
      elected: undefined,
    }))
  }
}

function lagOf({ realTime, logTime }: Stamp): number {
  return realTime - logTime
}

/** Identifies a status across the wire, which copies it. */
function nameOf(sender: string, { clock, term, role, time, timeTerm }: Status): string {
  return `${sender} ${clock} ${term} ${role} ${time} ${timeTerm}`
}
