// Keeps the term and the vote: terms only grow, and a term has one vote. A replica that has lost them gives no vote until it is rebuilt.

import { assert } from './assert.ts'
import type { Log } from './log.ts'
import type { HardState, MemberId } from './types.ts'

export type TermAndVoteOptions = {
  readonly self: MemberId
  /** What is durable at the start. */
  readonly hardState: HardState
  /**
   * The boot at which log or hard state were found damaged and recreated. This replica no longer knows what it promised before. So it
   * answers no leader and votes for nobody. This ends with a configuration that makes a learner of it and says that nothing of an earlier
   * boot counts (`safety.md`, rule 7).
   */
  readonly rebuilding?: number | undefined
}

export class TermAndVote {
  readonly #self: MemberId
  readonly #log: Log
  /** Figure 2, `currentTerm`: only grows; durable before any promise made in it leaves. */
  #term: number
  /** Figure 2, `votedFor`: durable before the vote leaves; kept when stepping down within the term. */
  #votedFor: MemberId | undefined
  /** See `TermAndVoteOptions`; undefined when that configuration is committed. */
  #rebuilding: number | undefined

  constructor(options: TermAndVoteOptions, log: Log) {
    this.#self = options.self
    this.#log = log
    this.#term = options.hardState.term
    this.#votedFor = options.hardState.votedFor
    this.#rebuilding = options.rebuilding
  }

  get term(): number {
    return this.#term
  }

  get votedFor(): MemberId | undefined {
    return this.#votedFor
  }

  /** What must be durable before the next promise leaves. */
  get hardState(): HardState {
    return { term: this.#term, votedFor: this.#votedFor }
  }

  /** The boot at which the log was lost; undefined when nothing of an earlier boot counts any more. */
  get rebuilding(): number | undefined {
    return this.#rebuilding
  }

  get isRebuilding(): boolean {
    return this.#rebuilding !== undefined
  }

  /** Follows in `term`, which may be the present one. The vote is forgotten only if the term is new. */
  follow(term: number, leader: MemberId | undefined): void {
    assert(term >= this.#term, 'terms never go back')
    if (term > this.#term) {
      this.#term = term
      this.#votedFor = undefined
    }
    if (this.isRebuilding && leader !== undefined) this.#votedFor ??= leader
  }

  /** Begins the next term with a vote for this replica. */
  stand(): void {
    this.#term++
    this.#votedFor = this.#self
  }

  /** Whether the vote of this term is still free for this candidate. */
  mayGrant(candidate: MemberId): boolean {
    return !this.isRebuilding && (this.#votedFor === undefined || this.#votedFor === candidate)
  }

  grant(candidate: MemberId): void {
    this.#votedFor = candidate
  }

  /**
   * Ends rebuilding when this log has a committed configuration which says that nothing of an earlier boot counts. Whatever this replica
   * promised before is then in this log, or void: a candidate that counts on an old vote lacks that configuration, and a majority that has
   * the configuration does not elect it.
   */
  endRebuilding(): void {
    const boot = this.#rebuilding
    if (boot === undefined) return
    const { applicableIndex, configurations } = this.#log
    const isVoid = configurations.some(
      ({ index, configuration }) =>
        index <= applicableIndex &&
        configuration.members.some(({ peer, since }) => peer === this.#self && since >= boot),
    )
    if (isVoid) this.#rebuilding = undefined
  }

  /** A rebuilding replica may contradict what it promised to another leader. So it answers only a leader that counts nothing of its earlier boots. */
  mayAnswer(since: number): boolean {
    return this.#rebuilding === undefined || since >= this.#rebuilding
  }
}
