// Lets the leader warn if a member has lost entries that it had acknowledged. That happens when an operator
// restores a recent copy of the member's data directory. Other checks detect only copies from before the
// member's last start (`safety.md`, rule 7).

import type { Raft } from '../../raft/raft.ts'
import type { LogIdentity, Member, MemberId } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'
import type { PeerMessage } from '../transport.ts'

type RollbackDetectorOptions = Pick<NodeContext, 'name' | 'logger'> & {
  readonly raft: Pick<Raft, 'role' | 'term' | 'progress' | 'log'>
}

/**
 * What the leader knows about the running process of a member. The member has had all entries up to either
 * index on its disk, so a shorter log means that it has lost entries.
 */
type MemberProcess = {
  readonly log: LogIdentity
  /** The highest applied index that this process has reported. */
  appliedIndex: number
  /** The highest index that the member had applied or acknowledged before its last restart. */
  highestIndexBeforeRestart: number
}

export class RollbackDetector {
  readonly #options: RollbackDetectorOptions
  readonly #processes = new Map<MemberId, MemberProcess>()

  constructor(options: RollbackDetectorOptions) {
    this.#options = options
  }

  /**
   * Checks a member's message for lost entries. Call this before the Raft core gets the message, because the
   * core then forgets what the member had acknowledged before its restart.
   */
  onMessage(from: MemberId, message: PeerMessage, log: LogIdentity | undefined): void {
    if (log === undefined) return
    const { raft, name, logger } = this.#options
    const memberProcess = this.#processOf(from, log)
    if (message.type === 'status')
      memberProcess.appliedIndex = Math.max(memberProcess.appliedIndex, message.lastApplied)
    if (message.type !== 'raft' || message.message.type !== 'appendRejected') return
    const { term, hintIndex } = message.message
    if (raft.role !== 'leader' || term !== raft.term || hintIndex >= memberProcess.highestIndexBeforeRestart)
      return
    const id = name(from)
    logger.warn(
      { event: logEvents.memberWentBack, peer: id },
      `The log of ${id} has gone back from entry ${memberProcess.highestIndexBeforeRestart} to entry ${hintIndex}: its data directory is an older copy, ` +
        'or its disk has lost synced writes. It catches up now. Start a copy with --restored, because its vote can lose acknowledged writes.',
    )
    memberProcess.highestIndexBeforeRestart = 0
  }

  /** Forgets all peers that are not among `members`. */
  forgetNonMembers(members: readonly Member[]): void {
    for (const peer of this.#processes.keys()) {
      if (!members.some((member) => member.peer === peer)) this.#processes.delete(peer)
    }
  }

  #processOf(peer: MemberId, log: LogIdentity): MemberProcess {
    const previousProcess = this.#processes.get(peer)
    if (previousProcess !== undefined && previousProcess.log.nonces[0] === log.nonces[0])
      return previousProcess
    const { raft } = this.#options
    const acknowledgedIndex = Math.min(raft.progress?.get(peer)?.matchIndex ?? 0, raft.log.commitIndex)
    // A log with a new id has acknowledged nothing yet.
    const highestIndexBeforeRestart =
      previousProcess?.log.id === log.id
        ? Math.max(previousProcess.highestIndexBeforeRestart, previousProcess.appliedIndex, acknowledgedIndex)
        : 0
    const memberProcess = { log, appliedIndex: 0, highestIndexBeforeRestart }
    this.#processes.set(peer, memberProcess)
    return memberProcess
  }
}
