// Formats the notes of `trivet status` about a rolling upgrade: whether a downgrade to the previous release
// is still possible, and which members keep the upgrade from finishing.

import type { ClusterDescription } from '../../protocol/cluster.ts'
import { describeHolders, type UpgradeDescription } from '../../protocol/upgrade.ts'
import { isOlderRelease } from '../../runtime/version.ts'
import { commandVersion as latestCommandVersion, previousCommandVersion } from '../../store/model/features.ts'

/** The latest release with each command version, because an operator most likely comes from that one. */
const releaseByCommandVersion: Readonly<Record<number, string>> = {
  11: '0.8.0',
  12: '0.9.0',
}

/**
 * The values of `wayBack`, the status field that says whether a downgrade is still possible. If the nodes
 * report different values, `trivet status` shows the value that comes first in this list. `closed` comes
 * first, because an operator who wrongly saw `open` would stop the cluster for a downgrade that must fail.
 */
const downgradeStatePrecedence: readonly UpgradeDescription['wayBack'][] = [
  'closed',
  'closing',
  'open',
  'unknown',
]

/**
 * Returns the notes about an upgrade, one sentence per fact. `bestView` is the response that the status table
 * shows. It may come from a node of an older release, which reports nothing about upgrades. So this function
 * also reads `views`, the responses of all nodes.
 *
 * The note that a downgrade is no longer possible is omitted if the cluster has a problem, because the note
 * would look like the problem's cause. It is also omitted for a cluster that was never upgraded.
 */
export function upgradeNotes(
  bestView: ClusterDescription,
  views: readonly ClusterDescription[],
  { hasFindings = false } = {},
): string[] {
  const reports = [bestView, ...views].flatMap((view) =>
    view.id === bestView.id && view.upgrade !== undefined ? [view.upgrade] : [],
  )
  const [upgrade] = reports
    .filter((report) => !isAboutEarlierUpgrade(report, reports))
    .sort(
      (one, other) =>
        downgradeStatePrecedence.indexOf(one.wayBack) - downgradeStatePrecedence.indexOf(other.wayBack),
    )
  if (upgrade === undefined) return []
  if (upgrade.wayBack !== 'closed') return unfinishedUpgradeNotes(upgrade)
  const skipsClosedDowngradeNote = hasFindings || upgrade.neverUpgraded === true
  if (skipsClosedDowngradeNote && upgrade.withSetting.length === 0) return []
  return [...finishedUpgradeNotes(upgrade), ...sameFormatsNotes(upgrade, bestView)]
}

/**
 * A node that is not upgraded yet has the cluster's command version as its highest. It reports `closed`, and
 * means the way back from that version, while the upgraded nodes report the way back to it.
 */
function isAboutEarlierUpgrade(report: UpgradeDescription, reports: readonly UpgradeDescription[]): boolean {
  return (
    report.wayBack === 'closed' &&
    reports.some(
      ({ wayBack, commandVersion }) => wayBack !== 'closed' && commandVersion === report.commandVersion,
    )
  )
}

/** Avoids the words "is open", which scripts take as the permission to go back to older formats. */
function sameFormatsNotes({ commandVersion }: UpgradeDescription, { members }: ClusterDescription): string[] {
  const release =
    commandVersion === latestCommandVersion ? releaseByCommandVersion[commandVersion] : undefined
  if (release === undefined || !members.some(({ version = release }) => isOlderRelease(release, version)))
    return []
  return [`You can still go back to ${release}, which has the same command version.`]
}

function finishedUpgradeNotes({ commandVersion, withSetting }: UpgradeDescription): string[] {
  const closedDowngradeNote = `The way back to ${releaseOf(commandVersion - 1)} is closed: the cluster uses command version ${commandVersion}.`
  if (withSetting.length === 0) return [closedDowngradeNote]
  return [
    closedDowngradeNote,
    `--hold-upgrade on ${withSetting.join(', ')} does not reopen it, and will hold the next upgrade.`,
  ]
}

function unfinishedUpgradeNotes({ commandVersion, wayBack, holders, newKeys }: UpgradeDescription): string[] {
  const release = releaseOf(commandVersion)
  if (wayBack === 'closing')
    return [`The way back to ${release} is closing, because no member holds the upgrade: do not go back.`]
  const doubt =
    commandVersion < previousCommandVersion
      ? 'this version does not keep it open'
      : 'ask again when the nodes follow a leader and have caught up'
  return [
    wayBack === 'open'
      ? `The way back to ${release} is open: the cluster keeps the rules of command version ${commandVersion}.`
      : `The way back to ${release} may be closed: ${doubt}.`,
    ...describeHolders(holders).map((clause) => `The upgrade is held: ${clause}.`),
    'The upgrade finishes, and the way back closes, when every member has started the new version without --hold-upgrade or was removed.',
    ...newKeys.map(
      ({ id, keys }) =>
        `Before ${id} goes back, change what ${release} refuses in its cluster.yml: ${keys.join(', ')}.`,
    ),
  ]
}

function releaseOf(commandVersion: number): string {
  return releaseByCommandVersion[commandVersion] ?? `the release with command version ${commandVersion}`
}
