// The alarms by which a member reports its own problems. Programs decide by an alarm's fields, and only show
// its text. Nodes of 0.8.0 still read the texts, so each text keeps the beginning that `text-alarms.ts` lists.

import type { Alarm as AlarmSchema } from './cluster.ts'
import type * as Type from './json-schema.ts'
import { alarmOfText } from './text-alarms.ts'

export type AlarmProblem =
  /** The member's state differs from those of `members`, and no majority has decided (`safety.md`, rule 9). */
  | 'disputed'
  /** Like `disputed`, and the member could catch up only by a snapshot, which would replace its state. */
  | 'disputed-and-behind'
  | 'data-gone'
  /** The member ignores `members`, because their release is too old. */
  | 'old-member'
  | 'disk-low'
  | 'no-room-for-snapshot'
  | 'disk-slow'
  | 'disk-hung'
  | 'links-slow'
  | 'clock-wrong'
  /** The member is checking or replacing its state. */
  | 'repairing'
  /** The member must replace its state, and no member has one to send. */
  | 'no-snapshot-source'
  /** Only the member's log says more. */
  | 'other'

/** An alarm as a peer or a client gets it, which may have a problem of a later release. */
export type ReceivedAlarm = Type.Static<typeof AlarmSchema>

export type Alarm = Type.Replaced<ReceivedAlarm, { problem: AlarmProblem }>

/** The alarms in a member's status, between nodes or in REST. */
type AlarmFields = {
  readonly alarms: readonly string[]
  readonly alarmDetails?: readonly ReceivedAlarm[] | undefined
}

/** Returns the fields of a status that carry these alarms. */
export function alarmFields(alarms: readonly ReceivedAlarm[]): {
  readonly alarms: readonly string[]
  readonly alarmDetails?: readonly ReceivedAlarm[]
} {
  return { alarms: alarms.map(({ text }) => text), ...(alarms.length > 0 && { alarmDetails: alarms }) }
}

/** Returns the alarms in a member's status. */
export function alarmsOf({ alarms, alarmDetails }: AlarmFields): readonly ReceivedAlarm[] {
  return alarmDetails ?? alarms.map(alarmOfText)
}

export function hasProblem({ problem }: ReceivedAlarm, ...problems: readonly AlarmProblem[]): boolean {
  return problems.some((one) => one === problem)
}

/** Stays the same while an alarm lasts, although the numbers in its text change. */
export function alarmIdentity({ problem, members = [] }: ReceivedAlarm): string {
  return [problem, ...members].join(' ')
}

/** The states of `members` differ from this member's state at the entry `index`. */
export function disputeAlarm(dispute: {
  readonly index: number
  readonly members: readonly string[]
  readonly isTooFarBehind?: boolean
}): Alarm {
  const { index, members, isTooFarBehind } = dispute
  const text = `the members' states differ at entry ${index}, and no majority of them agrees, so neither this state nor that of ${members.join(', ')} is copied`
  return isTooFarBehind
    ? { problem: 'disputed-and-behind', members, text: `${text}; this member is too far behind` }
    : { problem: 'disputed', members, text }
}

export function isDispute(alarm: ReceivedAlarm): boolean {
  return hasProblem(alarm, 'disputed', 'disputed-and-behind')
}

/** Returns the sorted ids of the members that report a dispute, or that such a report names. */
export function membersInDispute(members: readonly (AlarmFields & { readonly id: string })[]): string[] {
  const ids = members.flatMap((member) =>
    alarmsOf(member)
      .filter(isDispute)
      .flatMap((alarm) => [member.id, ...(alarm.members ?? [])]),
  )
  return [...new Set(ids)].sort()
}
