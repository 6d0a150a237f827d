// The four rules that Trivet adds to Raft for members that restart or lose their logs (`safety.md`, rule 7).
// They are pure, so that the search of `test/raft` runs the same code as a node.

import { isDemotedSince, isEarlierIncarnation } from '../../raft/legacy/incarnations.ts'
import {
  identifiedByLogId,
  isRecordedLog,
  isRegistered,
  skipsIncarnationCheck,
} from '../../raft/log-identity.ts'
import type { LogIdentity, Member, Message, RecordedLogIdentity } from '../../raft/types.ts'
import { recordedLogIdentityAt } from './membership.ts'

/** What a member reports about its log. A node before command version 9 reports no `log`. */
type LogReport = { readonly log?: LogIdentity | undefined; readonly rebuilding?: number | undefined }

/** Identifies the process and the log of a peer, as the peer announced them when it connected. */
export type SenderProcess = { readonly incarnation: number; readonly log?: LogIdentity | undefined }

/**
 * Returns the member with its latest start registered by the configuration entry at `index`, or undefined if
 * there is nothing to register. Only for a leader that records log identities.
 */
export function withStartRegistered(
  member: Member,
  { log, rebuilding }: LogReport,
  index: number,
): Member | undefined {
  if (log === undefined || isRegistered(member, log)) return undefined
  // Record a restart only if the member still has the log that the configuration knows. A member with a new
  // log is demoted instead. If the configuration knows no log of the member yet, rely on the member to report
  // whether it has lost its log.
  if (member.log === undefined ? rebuilding !== undefined : !isRecordedLog(member, log)) return undefined
  return { ...member, log: recordedLogIdentityAt(index, log) }
}

/**
 * If the member must become a learner, returns what the configuration entry at `index` records of its new
 * log. Undefined unless the member itself reports its log as new, so that an old log cannot come back and
 * replace the current one.
 */
export function demotionOf(
  member: Member,
  { log, rebuilding }: LogReport,
  { usesLogIdentities, index }: { readonly usesLogIdentities: boolean; readonly index: number },
): { readonly log: RecordedLogIdentity } | { readonly since: number } | undefined {
  if (rebuilding === undefined) return undefined
  if (log !== undefined && usesLogIdentities)
    return log.id === member.log?.id ? undefined : { log: recordedLogIdentityAt(index, log) }
  return needsDemotionByIncarnation(member, rebuilding) ? { since: rebuilding } : undefined
}

/**
 * While the configuration records no log ids, a member is demoted by the number of its process start, as in
 * older versions. The exception is a member that reports `identifiedByLogId`. Its cluster has switched to log
 * ids, so this leader is out of date and must not demote it.
 */
function needsDemotionByIncarnation(member: Member, rebuilding: number): boolean {
  return rebuilding !== identifiedByLogId && member.log === undefined && !isDemotedSince(member, rebuilding)
}

/** Whether the member is a learner whose log is admitted. The caller checks whether it has caught up. */
export function mayPromote(
  member: Member,
  { log, rebuilding }: LogReport,
  usesLogIdentities: boolean,
): boolean {
  if (member.voter) return false
  return usesLogIdentities
    ? isRecordedLog(member, log) && rebuilding === undefined
    : rebuilding === undefined || !needsDemotionByIncarnation(member, rebuilding)
}

/**
 * Compares the sender of a Raft message with `lastSender`, the latest process of that member that this node
 * has heard from.
 *
 * - `refused`: an earlier process. The core must not see the message.
 * - `tolerated`: an earlier process, whose message is safe. It does not become the last sender.
 * - `restarted`: a new process. The core must learn of the restart before it sees the message.
 * - `same`: the same process, or the first that this node hears from.
 */
export function classifySender(
  member: Member | undefined,
  message: Message,
  {
    sender,
    lastSender = sender,
  }: { readonly sender: SenderProcess; readonly lastSender: SenderProcess | undefined },
): 'refused' | 'tolerated' | 'restarted' | 'same' {
  if (isEarlierIncarnation(member, { incarnation: sender.incarnation, latest: lastSender.incarnation }))
    return skipsIncarnationCheck(message) ? 'tolerated' : 'refused'
  const isSame =
    sender.incarnation === lastSender.incarnation && sender.log?.nonces[0] === lastSender.log?.nonces[0]
  return isSame ? 'same' : 'restarted'
}
