// Detects that a second process runs with this node's private key, and is the leader of the cluster. The two
// processes never see each other, because no node connects to its own key. So this process relies on members
// that wrongly name it as their leader. Without this check, the two processes would take the followers'
// connections from each other for ever.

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
 * How many reports prove that a second process is using this node's key. A report is a status message that
 * names this node as the leader, although it is not. Reports count only if they are an election timeout
 * apart. One report is not enough, because members still name a restarted leader for up to one and a half
 * election timeouts, and a paused member does so even longer.
 */
const reportsToProveDuplicate = 5

export class DuplicateProcessDetector {
  readonly #options: DuplicateProcessDetectorOptions
  /** The last term in which this process was the leader. */
  #lastTermAsLeader = 0
  #reportCount = 0
  #countNextReportAt = 0
  /**
   * The non-voters that have called this node their leader although it was not, and whether each has
   * reconnected since then.
   */
  readonly #reportStateByNonVoter = new Map<MemberId, 'reported' | 'reconnected'>()
  /** The commit index in the last accepted report of each non-voter. */
  readonly #reportedCommitIndexes = new Map<MemberId, number>()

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
    if (this.#reportStateByNonVoter.has(peer)) this.#reportStateByNonVoter.set(peer, 'reconnected')
  }

  /** Call this with each status of a voter. If this node is the only voter, call it for every member. */
  onStatus(report: LeaderReport): void {
    if (this.#suggestsDuplicateProcess(report)) this.#countReport()
  }

  /**
   * Handles a status message from a non-voter, which may wrongly name this node as its leader.
   *
   * Such a report may be harmless: after a restart of the leader, an overloaded non-voter can take long to
   * forget that leader. So each non-voter's report counts only once per connection. A restart causes one new
   * connection, but duplicate processes keep causing new ones. The first reports of all non-voters together
   * count once, so that one restart cannot reach `reportsToProveDuplicate`.
   *
   * A non-voter that is paused again and again also reconnects without forgetting its leader. So a further
   * report counts only if its commit index has grown, which shows that a leader has reached the non-voter.
   */
  onNonVoterStatus(peer: MemberId, report: LeaderReport & Pick<StatusMessage, 'commitIndex'>): void {
    const reportState = this.#reportStateByNonVoter.get(peer)
    if (reportState === 'reported' || !this.#suggestsDuplicateProcess(report)) return
    if (report.commitIndex <= (this.#reportedCommitIndexes.get(peer) ?? -1)) return
    const hasOtherNonVoterReported = reportState === undefined && this.#reportStateByNonVoter.size > 0
    if (!hasOtherNonVoterReported && !this.#countReport()) return
    this.#reportStateByNonVoter.set(peer, 'reported')
    this.#reportedCommitIndexes.set(peer, report.commitIndex)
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
    if (now < this.#countNextReportAt) return false
    this.#countNextReportAt = now + electionMs
    this.#reportCount += 1
    if (this.#reportCount === reportsToProveDuplicate)
      onFatal(new FindingError(duplicateProcessFinding(name(self))))
    return true
  }
}
