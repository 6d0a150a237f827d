// Reads the alarms of nodes up to 0.8.0, which send only texts. Delete this file when such a node can no longer
// be a member of the same cluster.

/** The first pattern that matches gives the problem. The problems are those of `AlarmProblem`. */
const patterns = [
  [/^the members' states differ.*; this member is too far behind$/, 'disputed-and-behind'],
  [/^the members' states differ/, 'disputed'],
  [/^its files are gone/, 'data-gone'],
  [/^it ignores /, 'old-member'],
  [/^its disk has .*, but a snapshot /, 'no-room-for-snapshot'],
  [/^its disk has /, 'disk-low'],
  [/^its disk is slow/, 'disk-slow'],
  [/^the disk has not answered/, 'disk-hung'],
  [/^its links are slow/, 'links-slow'],
  [/^its clock is /, 'clock-wrong'],
  [/^its state is being repaired, and no member has one to send/, 'no-snapshot-source'],
  [/^its state is being /, 'repairing'],
] as const

/** Finds "n2, n3" in "… so neither this state nor that of n2, n3 is copied". */
const disputingMembers = /^the members' states differ.* that of (.+) is copied/

export function alarmOfText(text: string): { problem: string; members?: string[]; text: string } {
  const [, problem = 'other'] = patterns.find(([pattern]) => pattern.test(text)) ?? []
  const members = disputingMembers.exec(text)?.[1]?.split(', ')
  return { problem, ...(members && { members }), text }
}
