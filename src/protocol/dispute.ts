// The alarm of a member whose state is disputed (`safety.md`, rule 9). Nodes send alarms only as text, so this
// file both writes that text and reads it.

const opening = "the members' states differ"

/** Ends the alarm of a disputed member that could catch up only by a snapshot. */
export const tooFarBehind = '; this member is too far behind'

export const disputeAlarmPattern = new RegExp(`^${opening}`)

export const tooFarBehindPattern = new RegExp(`^${opening}.*${tooFarBehind}$`)

/** `others` are the ids of the members whose states differ from this member's state at the entry `index`. */
export function disputeAlarm(index: number, others: readonly string[]): string {
  return `${opening} at entry ${index}, and no majority of them agrees, so neither this state nor that of ${others.join(', ')} is copied`
}

/** Returns the sorted ids of the members that report a dispute, or that such a report names. */
export function membersInDispute(
  members: readonly { readonly id: string; readonly alarms?: readonly string[] | undefined }[],
): string[] {
  const ids = members.flatMap(({ id, alarms = [] }) => {
    const alarm = alarms.find((text) => disputeAlarmPattern.test(text))
    return alarm === undefined ? [] : [id, ...(/ that of (.+) is copied/.exec(alarm)?.[1]?.split(', ') ?? [])]
  })
  return [...new Set(ids)].sort()
}
