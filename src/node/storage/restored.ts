// Handles `--restored`, with which an operator declares that the data directory was restored from a copy.
// With `--restored=LABEL` the flag takes effect only once, so that a pod can restart with the same flags.

import { join, resolve } from 'node:path'
import { FindingError } from '../../protocol/diagnosis.ts'
import type { Member, MemberId } from '../../raft/types.ts'
import { readSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import type { HostEnvironment } from '../config/settings.ts'
import { cannotRestoreOneOfTwoVotersFinding, cannotRestoreSoleVoterFinding } from '../diagnosis/fatal.ts'
import { logEvents } from '../model/log-events.ts'
import type { DataDirectory } from './data-directory.ts'

/**
 * The value of `--restored`. `true` takes effect at every start, and a label only at the first start with
 * that label.
 */
export type RestoredFlag = boolean | string

/** Calls `declareRestored` if `--restored` is given, unless an earlier start has used the same label. */
export async function applyRestoredFlag(
  options: DataDirectory & { readonly restored?: RestoredFlag | undefined },
  declareRestored: () => Promise<void>,
): Promise<void> {
  const { disk, directory, clock, onNotice, restored = false } = options
  if (restored === true) return declareRestored()
  if (restored === false) return
  // Refuse labels that look like booleans, because they would mislead. `--restored=false` would count as a
  // restore, and `--restored=true` would work only once.
  if (/^(true|false|yes|no|on|off|[01]?)$/i.test(restored))
    throw new Error(
      `"${restored}" is not a valid label for --restored, because a label must be new at each restore: give a date, or leave it out.`,
    )
  const path = join(directory, 'restored')
  const fileContent = await readSmallFile(disk, path)
  if (typeof fileContent === 'object' && 'label' in fileContent && fileContent.label === restored) {
    // Earlier releases did not store the time.
    const whenUsed = 'at' in fileContent ? `at ${fileContent.at}` : 'before'
    const notice = `--restored=${restored} has no effect, because this label was used ${whenUsed}: if the data directory was put back again, restart with a new label.`
    onNotice(new Error(notice), logEvents.labelSpent)
    return
  }
  await declareRestored()
  await writeSmallFile(disk, path, { label: restored, at: new Date(clock.wall()).toISOString() })
}

type RestoredNode = {
  readonly self: MemberId
  readonly directory: string
  readonly host?: HostEnvironment | undefined
  /** The peer ids of the nodes in the configuration file. */
  readonly configuredPeers?: readonly MemberId[] | undefined
}

/** The members in the newest configuration of the restored log, and whether the cluster had accepted that log. */
type RestoredLog = { readonly members: readonly Member[]; readonly isLogAdmitted: boolean }

/**
 * Throws if `--restored` would leave the cluster without a quorum. A restored node cannot vote until a
 * quorum of the other voters has accepted its log.
 */
export function refuseRestoreWithoutQuorum(
  { self, directory, configuredPeers = [], host = { type: 'shell' } }: RestoredNode,
  { members, isLogAdmitted }: RestoredLog,
): void {
  const ownMember = members.find(({ peer }) => peer === self)
  if (ownMember === undefined) return
  const others = members.filter((member) => member !== ownMember)
  const restoredCopy = { host, own: { ...ownMember, data: resolve(directory) } }
  const hasUnknownNodes = configuredPeers.some((peer) => !members.some((member) => member.peer === peer))
  if (others.every(({ voter }) => !voter)) {
    const replicas = others.map(({ id }) => id)
    throw new FindingError(cannotRestoreSoleVoterFinding(restoredCopy, { hasUnknownNodes, replicas }))
  }
  // A cluster of two voters does not need `--restored`, because the other voter has every committed entry and
  // every election needs its vote. That does not hold with a third member, which may have become a voter since
  // the copy was made.
  const [otherVoter] = members.length === 2 && members.every(({ voter }) => voter) ? others : []
  if (otherVoter !== undefined && isLogAdmitted && !hasUnknownNodes)
    throw new FindingError(cannotRestoreOneOfTwoVotersFinding(restoredCopy, otherVoter.id))
}
