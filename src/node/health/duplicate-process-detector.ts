// Detects that a second process runs with this node's private key, and is the leader of the cluster. The
// leader cannot detect this itself, because no node connects to its own key. Undetected, the two processes
// would take the followers' connections from each other for ever.

import { FindingError } from '../../protocol/diagnosis.ts'
import type { MemberId, RaftStatus } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { duplicateProcessFinding } from '../diagnosis/fatal.ts'
import type { StatusMessage } from '../transport.ts'

type DuplicateProcessDetectorOptions = Pick<
  NodeContext,
  'self' | 'name' | 'clock' | 'electionMs' | 'onFatal'
> & {
  readonly raft: Pick<RaftStatus, 'role' | 'term' | 'leader'>
}

type LeaderReport = Pick<StatusMessage, 'leader' | 'term'>

/**
 * If members call this node their leader although it is a follower, a second process may be using its key.
 * This many such reports, each an election timeout apart, count as proof. One report is not enough, because
 * members still name a restarted leader for up to one and a half election timeouts, and a paused member even
 * later.
 */
const reportsToProveDuplicate = 5

export class DuplicateProcessDetector {
  readonly #options: DuplicateProcessDetectorOptions
  /** The last term in which this process was the leader. */
  #lastTermAsLeader = 0
  #reportCount = 0
  #nextReportAt = 0
  /**
   * The non-voters that have called this node their leader although it was not, and whether each has
   * reconnected since then.
   */
  readonly #nonVoters = new Map<MemberId, 'reported' | 'reconnected'>()

  constructor(options: DuplicateProcessDetectorOptions) {
    this.#options = options
  }

  /** Call this at each tick. */
  tick(): void {
    const { role, term, leader } = this.#options.raft
    if (role === 'leader') this.#lastTermAsLeader = term
    if (leader !== undefined) this.#reportCount = 0
  }

  /** Call this when a peer has connected. */
  onConnected(peer: MemberId): void {
    if (this.#nonVoters.has(peer)) this.#nonVoters.set(peer, 'reconnected')
  }

  /** Call this with each status of a voter. If this node is the only voter, call it for every member. */
  onStatus(report: LeaderReport): void {
    if (this.#suggestsDuplicateProcess(report)) this.#countReport()
  }

  /**
   * Handles a status message from a non-voter, which may wrongly name this node as its leader.
   *
   * A non-voter forgets a restarted leader only after a timeout, which can take long on an overloaded
   * machine. So its report counts only once per connection. A restart causes one new connection, but
   * duplicate processes keep causing new ones. The first reports of all non-voters together count once,
   * because one restart must not reach `reportsToProveDuplicate`.
   */
  onNonVoterStatus(peer: MemberId, report: LeaderReport): void {
    const reportState = this.#nonVoters.get(peer)
    if (reportState === 'reported' || !this.#suggestsDuplicateProcess(report)) return
    const hasOtherNonVoterReported = reportState === undefined && this.#nonVoters.size > 0
    if (hasOtherNonVoterReported || this.#countReport()) this.#nonVoters.set(peer, 'reported')
  }

  /** Whether the report names this node as the leader of a term that this process has not led. */
  #suggestsDuplicateProcess({ leader, term }: LeaderReport): boolean {
    const { self, name } = this.#options
    this.tick()
    return leader === name(self) && term > this.#lastTermAsLeader
  }

  /** Counts a report. Returns false if the report comes too soon after the last one. */
  #countReport(): boolean {
    const { self, name, clock, electionMs, onFatal } = this.#options
    const now = clock.monotonic()
    if (now < this.#nextReportAt) return false
    this.#nextReportAt = now + electionMs
    this.#reportCount += 1
    if (this.#reportCount === reportsToProveDuplicate)
      onFatal(new FindingError(duplicateProcessFinding(name(self))))
    return true
  }
}
