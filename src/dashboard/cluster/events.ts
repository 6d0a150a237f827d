// Compares two samples of the cluster status, and describes each change as an event.

import { alarmIdentity, alarmsOf } from '../../protocol/alarms.ts'
import type { ClusterDescription, MemberDescription } from '../../sdk/index.ts'

export type ClusterEvent = {
  readonly time: number
  readonly kind: 'election' | 'fault' | 'recovery' | 'change'
  /** The member that the event concerns. Absent if the event concerns the whole cluster. */
  readonly member?: string
  readonly text: string
}

export function eventsBetween(
  previousStatus: ClusterDescription | undefined,
  currentStatus: ClusterDescription,
  time: number,
): readonly ClusterEvent[] {
  if (previousStatus === undefined) return []
  const newEvents: Omit<ClusterEvent, 'time'>[] = []
  if (currentStatus.leader !== previousStatus.leader || currentStatus.term !== previousStatus.term) {
    if (currentStatus.leader === undefined)
      newEvents.push({ kind: 'fault', text: `No leader is known, term ${currentStatus.term}` })
    else
      newEvents.push({
        kind: 'election',
        member: currentStatus.leader,
        text: `${currentStatus.leader} leads, term ${currentStatus.term}`,
      })
  }
  const previousMembers = new Map(previousStatus.members.map((member) => [member.id, member]))
  for (const member of currentStatus.members) {
    const previousMember = previousMembers.get(member.id)
    previousMembers.delete(member.id)
    if (previousMember === undefined)
      newEvents.push({ kind: 'change', member: member.id, text: `${member.id} was added` })
    else newEvents.push(...memberEventsBetween(previousMember, member))
  }
  for (const id of previousMembers.keys())
    newEvents.push({ kind: 'change', member: id, text: `${id} was removed` })
  return newEvents.map((event) => ({ ...event, time }))
}

function memberEventsBetween(
  previousMember: MemberDescription,
  member: MemberDescription,
): Omit<ClusterEvent, 'time'>[] {
  const { id } = member
  // A new peer id means that another machine has replaced the member. Report only the replacement, because it
  // explains every other change of that member.
  if (member.peer !== previousMember.peer) return [{ kind: 'change', member: id, text: `${id} was replaced` }]
  const newEvents: Omit<ClusterEvent, 'time'>[] = []
  if (isUnreachable(member) !== isUnreachable(previousMember)) {
    newEvents.push(
      isUnreachable(member)
        ? { kind: 'fault', member: id, text: `${id} is down or cut off` }
        : { kind: 'recovery', member: id, text: `${id} is up` },
    )
  }
  const previousAlarms = new Set(alarmsOf(previousMember).map(alarmIdentity))
  for (const alarm of alarmsOf(member)) {
    if (!previousAlarms.has(alarmIdentity(alarm)))
      newEvents.push({ kind: 'fault', member: id, text: `${id}: ${alarm.text}` })
  }
  if (previousMember.alarms.length > 0 && member.alarms.length === 0 && !isUnreachable(member)) {
    newEvents.push({ kind: 'recovery', member: id, text: `${id} has no more alarms` })
  }
  if (member.voter !== previousMember.voter) {
    newEvents.push({ kind: 'change', member: id, text: `${id} is a ${member.voter ? 'voter' : 'learner'}` })
  }
  return newEvents
}

/**
 * Whether the member is stopped or cut off by the network. The status has no field for that: such a member is
 * unhealthy, but has no alarm that explains why.
 */
export function isUnreachable({ healthy, alarms }: MemberDescription): boolean {
  return !healthy && alarms.length === 0
}
