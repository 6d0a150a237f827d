// Keeps a rolling restart from mixing versions that cannot share a cluster (`node/members/old-members.ts`).
// A cluster that does not serve is started all together, so it may come from any release.

import { isOlderRelease, oldestPeerRelease } from '../../runtime/version.ts'
import { previousCommandVersion } from '../../store/model/features.ts'
import { shouldHold } from './changes.ts'
import { servingCluster } from './health.ts'
import { type Situation, versionOf } from './situation.ts'

const finishFirst = `first finish an upgrade to ${oldestPeerRelease} with the trivet command of that version; or, with no way back,`

/** Says why the release cannot be rolled out to the serving cluster, and what to do. */
export function skippedRelease(situation: Situation): string | undefined {
  const { version } = situation.release
  const cluster = servingCluster(situation.survey)
  if (cluster === undefined) return undefined
  if (isTooOld(version))
    return `This command deploys only ${oldestPeerRelease} or later: use the trivet command of ${version}.`
  // Once the leader has this release, the other members can only follow.
  const hasBegun = cluster.members.find(({ id }) => id === cluster.leader)?.version === version
  const old = hasBegun ? undefined : cluster.members.find((member) => isTooOld(member.version))
  if (old !== undefined)
    return `${old.id} runs Trivet ${old.version}, which is too old for a rolling upgrade to ${version}: ${finishFirst} run "systemctl stop trivet" on all machines, and then trivet deploy --finish.`
  if (!usesOldFormats(situation) || !shouldHold(situation)) return undefined
  return `Trivet ${version} cannot hold the cluster's old formats: ${hasBegun ? '' : `${finishFirst} `}run trivet deploy --finish.`
}

/**
 * Whether `--finish` may come with the new version, because no hold may be possible: the operator has stopped
 * the nodes of other versions, whose formats are then unknown, or the formats are known to be too old.
 */
export function mayFinishAtOnce(situation: Situation): boolean {
  const { machines, release, survey } = situation
  if (servingCluster(survey) !== undefined) return usesOldFormats(situation)
  return machines.every(
    (machine) =>
      survey.get(machine.id)?.invocation === undefined || versionOf(machine, situation) === release.version,
  )
}

/** An unknown version is no reason to refuse, because the nodes check each other too. */
function isTooOld(version: string | undefined): boolean {
  return version !== undefined && isOlderRelease(version, oldestPeerRelease)
}

/** The release may be an earlier one than this command, and then holds an earlier command version. */
function usesOldFormats({ survey, release }: Situation): boolean {
  const oldestHeld = Math.min(previousCommandVersion, release.commandVersion - 1)
  return (servingCluster(survey)?.upgrade?.commandVersion ?? oldestHeld) < oldestHeld
}
