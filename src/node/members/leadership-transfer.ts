// Transfers leadership: to the member that an operator names, or to any other voter before this node stops.

import { TrivetError } from '../../protocol/errors.ts'
import { timeoutsBeforeStepDown } from '../../raft/leadership.ts'
import type { Member } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import type { WaitOptions } from '../node-api.ts'
import type { Replica } from '../replica/replica.ts'

export class LeadershipTransfer {
  readonly #context: NodeContext
  readonly #waiters: (() => void)[] = []

  constructor(context: NodeContext) {
    this.#context = context
  }

  /** Wakes the waiting callers. Call this when the role, the term or the leader has changed. */
  statusChanged(): void {
    for (const wake of this.#waiters.splice(0)) wake()
  }

  /** Resolves at the next change of role, term or leader, or after `ms` milliseconds. */
  waitForStatusChange(ms: number): Promise<void> {
    return Promise.race([
      new Promise<void>((resolve) => this.#waiters.push(resolve)),
      this.#context.clock.sleep(ms),
    ])
  }

  /**
   * Transfers leadership to `target`, and resolves when it is the leader. Rejects with `no-leader`, with
   * `deadline-exceeded`, or with the reason of the signal.
   */
  async transferTo(target: Member, replica: Replica, { deadline, signal }: WaitOptions): Promise<void> {
    const { clock, electionMs } = this.#context
    let asked: { readonly term: number; readonly until: number } | undefined
    while (replica.raft.leader !== target.peer) {
      signal?.throwIfAborted()
      if (clock.monotonic() >= deadline) {
        if (replica.raft.leader === undefined) throw new TrivetError('no-leader', 'No leader is known')
        throw new TrivetError(
          'deadline-exceeded',
          `${target.id} did not become the leader before the deadline`,
        )
      }
      const { leader, term } = replica.raft
      if (leader !== undefined && term !== asked?.term) {
        // Ask a later leader only while it would not step down, so that one request deposes at most one leader.
        const laterLeaderMs = (timeoutsBeforeStepDown * electionMs) / 2
        asked = { term, until: asked === undefined ? deadline : clock.monotonic() + laterLeaderMs }
      }
      if (clock.monotonic() < (asked?.until ?? 0) || this.#hasLeaderCommittedAll(replica))
        this.#requestTransfer(replica, target)
      await this.waitForStatusChange(Math.min(100, Math.max(1, deadline - clock.monotonic())))
    }
  }

  /**
   * Transfers leadership to any suitable voter before this node stops, so that a rolling restart costs no
   * election timeout (Raft thesis, section 3.10).
   */
  async transferAway(replica: Replica): Promise<void> {
    const { clock, electionMs } = this.#context
    const deadline = clock.monotonic() + electionMs * 2
    while (replica.raft.role === 'leader' && clock.monotonic() < deadline) {
      const successor = replica.bestSuccessor()
      if (successor === undefined) return
      replica.transferLeadership(successor)
      // The successor may be stopping too. Then the next iteration picks another successor, if there is one.
      await this.waitForStatusChange(50)
    }
    // Keep running until the new leader is known, because the successor may need this node's vote to win its
    // election.
    while (replica.raft.leader === undefined && clock.monotonic() < deadline)
      await this.waitForStatusChange(20)
  }

  #hasLeaderCommittedAll({ raft: { leader, log } }: Replica): boolean {
    if (leader === this.#context.self) return log.commitIndex === log.lastIndex
    const status = leader === undefined ? undefined : this.#context.status(leader)
    return status !== undefined && status.commitIndex >= (status.last?.index ?? 0)
  }

  #requestTransfer(replica: Replica, target: Member): void {
    const { transport } = this.#context
    const { leader } = replica.raft
    if (leader === transport.self) replica.transferLeadership(target.peer)
    else if (leader !== undefined) transport.send(leader, { type: 'transferLeadership', to: target.id })
  }
}
