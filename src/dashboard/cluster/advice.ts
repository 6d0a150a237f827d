// Alarms of members, and what an operator does about each.

import type { ClusterDescription } from '../../sdk/index.ts'
import { isUnreachable } from './events.ts'

export type Alarm = { readonly member: string | undefined; readonly what: string; readonly advice: string }

const known: readonly (readonly [alarm: RegExp, todo: string])[] = [
  [
    /^its disk has /,
    'Free space on that disk, or delete keys. Leadership moves automatically to a member with space.',
  ],
  [
    /^its disk is slow/,
    'Check that disk and what else uses it. Leadership moves automatically to a faster disk.',
  ],
  [/^its clock is /, 'Set the clock of that machine, and run NTP on it.'],
  [
    /^the cluster's time is /,
    'The difference shrinks automatically. To correct it at once, stop all nodes and then start them.',
  ],
  [/the disk has not answered/, 'Check that disk. Restart the node if the disk is healthy.'],
  [
    /repair|snapshot|corrupt|damaged|being checked|replay/,
    'No action is needed: the node repairs itself from the other members.',
  ],
  [/digest/, 'Compare the digests of the members in trivet status, and take a backup.'],
]

/** What is wrong, the worst first. */
export function alarmsOf(cluster: ClusterDescription): readonly Alarm[] {
  const { members, leader } = cluster
  const voters = members.filter(({ voter }) => voter)
  const missing = voters.filter(isUnreachable).length
  const alarms: Alarm[] = []
  if (leader === undefined) {
    const quorum = Math.floor(voters.length / 2) + 1
    alarms.push({
      member: undefined,
      what: 'No leader is known.',
      advice:
        voters.length - missing >= quorum
          ? 'An election takes a second or two. If it takes longer, check the network between the members.'
          : `Start the members that are down: ${quorum} voters are needed. If their disks are permanently lost, use trivet recover.`,
    })
  }
  for (const { id, http } of members.filter(isUnreachable)) {
    alarms.push({
      member: id,
      what: `${id} is down.`,
      advice: `Check that its process runs and ${new URL(http).hostname} can be reached. Then read its log.`,
    })
  }
  for (const { id, alarms: own } of members) {
    for (const alarm of own) {
      const advice = known.find(([pattern]) => pattern.test(alarm))?.[1] ?? `See the log of ${id}.`
      alarms.push({ member: id, what: `${id}: ${alarm}`, advice })
    }
  }
  return alarms
}

/** The members that see the cluster differently from the node that was asked, one sentence each. */
export function disagreements({ leader, term, members }: ClusterDescription): readonly string[] {
  const own = members.find(({ self }) => self)
  return members.flatMap((member) => {
    if (member.self || isUnreachable(member) || member.term === undefined) return []
    const leads = member.leader === undefined ? 'knows no leader' : `follows ${member.leader}`
    if (member.term !== term) return [`${member.id} is in term ${member.term} and ${leads}.`]
    // Older versions do not report which leader they follow.
    const isSilentOnIt = member.leader === undefined && member.version !== own?.version
    return member.leader === leader || isSilentOnIt ? [] : [`${member.id} ${leads}.`]
  })
}
