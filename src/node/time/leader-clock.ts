// Gives a leader's entries and its answers to reads their time, and holds the answers back while it has none to give
// (`safety.md`, rule 23).

import type { Raft } from '../../raft/raft.ts'
import type { MemberId, Position } from '../../raft/types.ts'
import { supports } from '../../store/model/features.ts'
import { type EntryOffsets, type LogTime, noOffsets } from '../../store/model/times.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { ClusterTime } from './cluster-time.ts'

/** The leader's confirmation that the ReadIndex request `id` of a member may read at `position`. */
export type ConfirmedRead = { readonly to: MemberId; readonly id: number; readonly position: Position }

type LeaderClockOptions = {
  readonly raft: Pick<Raft, 'role' | 'term'> & { readonly log: { readonly commitIndex: number } }
  readonly clusterTime: ClusterTime
  /** Returns undefined while the state is lost. */
  readonly machine: () =>
    | Pick<StateMachine, 'commandVersion' | 'lastAppliedTerm' | 'time' | 'clocks'>
    | undefined
  readonly answer: (read: ConfirmedRead, time: LogTime) => void
  /** Called when this leader has begun to count, before it gives the time to anything. */
  readonly onCounting: () => void
  /** Called while reads wait for an entry with a new offset. */
  readonly onEntryDue: () => void
}

export class LeaderClock {
  readonly #options: LeaderClockOptions
  /**
   * The last confirmed read of each member that waits for its answer. An earlier one is dropped like a lost
   * message, so the members bound this map (rule 25).
   */
  readonly #heldReads = new Map<MemberId, ConfirmedRead & { readonly term: number }>()
  /** It stays true while the state is lost, because the state's version never falls. */
  #hasOffsets = false
  /** The state's offsets at the last answer to a read, and an index that covers the entry which has set them. */
  #answeredOffsets = { offsets: noOffsets, index: 0 }

  constructor(options: LeaderClockOptions) {
    this.#options = options
  }

  /** The log time for an entry now. Undefined unless this replica leads, and has begun to count. */
  get time(): LogTime | undefined {
    const { raft, clusterTime } = this.#options
    return raft.role === 'leader' ? clusterTime.leaderTime(raft.term) : undefined
  }

  /** Whether this replica leads, but may log no command yet. */
  get isStarting(): boolean {
    return this.#options.raft.role === 'leader' && this.time === undefined
  }

  /** Whether `advance` has nothing to wait for. */
  get isIdle(): boolean {
    return !this.isStarting && this.#heldReads.size === 0
  }

  /** Whether the log needs an entry only for its time. */
  get isEntryDue(): boolean {
    const { clusterTime, machine } = this.#options
    const state = machine()
    return this.#hasOffsets && this.time !== undefined && state !== undefined && clusterTime.isEntryDue(state)
  }

  /**
   * The offsets for an entry now. Undefined until the state has their command version, because only then is the
   * way back closed for every member (rule 21). The versions in the configuration are not enough, because a
   * member can still be downgraded, and the configuration may never commit.
   */
  nextOffsets(): EntryOffsets | undefined {
    return this.#hasOffsets ? this.#options.clusterTime.nextOffsets() : undefined
  }

  /** Begins to count if that is due, and answers the reads that may be answered. Call this after every event. */
  advance(): void {
    const { raft, clusterTime, machine, onCounting } = this.#options
    const state = machine()
    this.#hasOffsets ||= state !== undefined && supports(state.commandVersion, 'entryFormat2')
    // Only a state with an entry of this term is sure to have the last commands of all earlier leaders.
    if (
      this.isStarting &&
      state?.lastAppliedTerm === raft.term &&
      clusterTime.startCounting(raft.term, state)
    )
      onCounting()
    if (this.#heldReads.size > 0) this.#answerHeldReads()
  }

  /** Answers a read that the core has confirmed, now or as soon as possible. */
  onReadConfirmed(read: ConfirmedRead): void {
    const time = this.#timeForReads()
    if (time === undefined) this.#heldReads.set(read.to, { ...read, term: this.#options.raft.term })
    else this.#answer(read, time)
  }

  /** The confirmed index can be older than the offset, and the reader must apply the entry with that offset too. */
  #answer({ to, id, position }: ConfirmedRead, time: LogTime): void {
    const { raft, machine, answer } = this.#options
    const offsets = machine()?.clocks.offsets
    if (offsets !== undefined && offsets !== this.#answeredOffsets.offsets)
      this.#answeredOffsets = { offsets, index: raft.log.commitIndex }
    const index = Math.max(position.index, this.#answeredOffsets.index)
    answer({ to, id, position: { ...position, index } }, time)
  }

  #answerHeldReads(): void {
    const { raft } = this.#options
    const time = this.#timeForReads()
    for (const [to, read] of this.#heldReads) {
      const isOutdated = raft.role !== 'leader' || read.term !== raft.term
      if (time === undefined && !isOutdated) continue
      this.#heldReads.delete(to)
      if (time !== undefined && !isOutdated) this.#answer(read, time)
    }
  }

  /** Undefined also while the log lacks the offset, because a read would accept a token that the clocks have ended. */
  #timeForReads(): LogTime | undefined {
    const { time } = this
    const loggedOffset = this.#options.machine()?.clocks.offsets.offset
    if (time === undefined || loggedOffset === undefined) return time
    if ((this.nextOffsets()?.offset ?? loggedOffset) === loggedOffset) return time
    this.#options.onEntryDue()
    return undefined
  }
}
