// Keeps a rolling restart from mixing versions that cannot share a cluster (`node/members/old-members.ts`).
//
// Nodes after 0.7.7 ignore nodes before 0.6.0, and hold only the command version before their own. The releases
// in between run beside both. A cluster that does not serve is started all together, so it may skip them.

import { isOlderRelease } from '../../runtime/version.ts'
import { previousCommandVersion } from '../../store/model/features.ts'
import { shouldHold } from './changes.ts'
import { servingCluster } from './health.ts'
import { type Situation, versionOf } from './situation.ts'

const throughStep = "first run trivet deploy --package with 0.7.7's file"

const upgradeSteps = `${throughStep}, and again with --finish; or, with no way back, run "systemctl stop trivet" on all machines, and then trivet deploy --finish`

/** Says why the release cannot be rolled out to the serving cluster, and what to do. */
export function skippedRelease(situation: Situation): string | undefined {
  const { version } = situation.release
  const cluster = servingCluster(situation.survey)
  const era = eraOf(version)
  if (cluster === undefined || era === 'between') return undefined
  const hasOldFormats = era === 'new' && usesOldFormats(situation)
  // Once the leader has such a release, the other members can only follow.
  const running = cluster.members.find(({ id }) => id === cluster.leader)?.version
  if (eraOf(running) === era) {
    if (!hasOldFormats || !shouldHold(situation)) return undefined
    const finishFirst =
      running === version
        ? ''
        : `first run trivet deploy --finish --package with ${running}'s file; or, with no way back, `
    return `Trivet ${version} cannot hold the cluster's old formats: ${finishFirst}run trivet deploy --finish.`
  }
  const other = cluster.members.find((member) => ![era, 'between'].includes(eraOf(member.version)))
  if (other !== undefined)
    return `${other.id} runs Trivet ${other.version}, which cannot share a cluster with ${version}: ${era === 'new' ? upgradeSteps : throughStep}.`
  return hasOldFormats
    ? `The cluster's formats are too old for Trivet ${version}: ${upgradeSteps}.`
    : undefined
}

/**
 * Whether `--finish` may come with the new version, because no hold may be possible: the operator has stopped
 * the nodes of other versions, whose formats are then unknown, or the formats are known to be too old.
 */
export function mayFinishAtOnce(situation: Situation): boolean {
  const { machines, release, survey } = situation
  if (eraOf(release.version) !== 'new') return false
  if (servingCluster(survey) !== undefined) return usesOldFormats(situation)
  return machines.every(
    (machine) =>
      survey.get(machine.id)?.invocation === undefined || versionOf(machine, situation) === release.version,
  )
}

/** An unknown version is no reason to refuse, because the nodes check each other too. */
function eraOf(version: string | undefined): 'old' | 'between' | 'new' {
  if (version === undefined) return 'between'
  return isOlderRelease(version, '0.6.0') ? 'old' : isOlderRelease('0.7.7', version) ? 'new' : 'between'
}

/** The release may be an earlier one than this command, and then holds an earlier command version. */
function usesOldFormats({ survey, release }: Situation): boolean {
  const oldestHeld = Math.min(previousCommandVersion, release.commandVersion - 1)
  return (servingCluster(survey)?.upgrade?.commandVersion ?? oldestHeld) < oldestHeld
}
