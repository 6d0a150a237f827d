// What a node says about members that are too old to share a cluster with it (`members/old-members.ts`).

import type { Alarm } from '../../protocol/alarms.ts'
import { joinNames } from '../../protocol/diagnosis.ts'
import { oldestPeerRelease } from '../../runtime/version.ts'
import { idsOf, type MemberFacts } from './facts.ts'

const upgradeSteps = `stop all nodes and start them with this version, or first finish an upgrade to ${oldestPeerRelease}`

/** The alarm includes the steps, because an old `trivet status` prints no findings. */
export function ignoredMemberAlarm(id: string, release: string): Alarm {
  return {
    problem: 'old-member',
    members: [id],
    text: `it ignores ${id}, which runs ${release}: ${upgradeSteps}`,
  }
}

/** Names the silent members that may be too old. The first releases cannot even connect, so they look down. */
export function describeSilentOldMembers(members: readonly MemberFacts[]): string[] {
  const ids = idsOf(members.filter(({ ignored }) => ignored === 'silent'))
  if (ids.length === 0) return []
  return [`${joinNames(ids)} last ran a release that is too old for this version: ${upgradeSteps}.`]
}
