// Summarizes the cluster's health: whether it serves clients, and how many more voters may fail.

import { applicationFindings, type LastMinute } from '../../protocol/application-findings.ts'
import type { ClusterDescription, MemberDescription } from '../../sdk/index.ts'
import { formatCount } from '../format.ts'
import { isUnreachable } from './events.ts'

export type Health = {
  /**
   * `degraded` means that clients are served, but something needs attention. `down` means that requests wait.
   * `unknown` means that this node gives no status.
   */
  readonly level: 'healthy' | 'degraded' | 'down' | 'unknown'
  readonly title: string
  readonly detail: string
}

export const unknownHealth: Health = {
  level: 'unknown',
  title: 'No connection',
  detail: 'This node does not report on the cluster. The other members may still serve clients.',
}

/** Whether the voters that this node does not reach are a majority, which may serve without it. */
export function mayBeIsolated({ members }: ClusterDescription): boolean {
  const voters = members.filter(({ voter }) => voter)
  return voters.filter(isUnreachable).length > voters.length / 2
}

/** How many of the voters can vote now, and how many of those may fail. The latter is negative without a quorum. */
export function faultToleranceOf(voters: readonly MemberDescription[]): {
  readonly availableVoterCount: number
  readonly toleratedFailures: number
} {
  const availableVoterCount = voters.filter(
    (voter) => !isUnreachable(voter) && voter.admitted !== false,
  ).length
  return { availableVoterCount, toleratedFailures: availableVoterCount - (Math.floor(voters.length / 2) + 1) }
}

export function healthOf(cluster: ClusterDescription, lastMinute?: LastMinute): Health {
  const { members, leader, findings = [] } = cluster
  const voters = members.filter(({ voter }) => voter)
  const { availableVoterCount, toleratedFailures } = faultToleranceOf(voters)
  const voterStateText = voters.some(({ admitted }) => admitted === false)
    ? 'may vote'
    : availableVoterCount === 1
      ? 'is up'
      : 'are up'
  const voterCountText = `${availableVoterCount} of ${formatCount(voters.length, 'voter')} ${voterStateText}.`
  if (mayBeIsolated(cluster))
    return {
      level: 'down',
      title: 'No quorum at this node',
      detail: `This node can count on ${availableVoterCount} of ${formatCount(voters.length, 'voter')}. That is not a majority, so reads and writes wait here.`,
    }
  if (toleratedFailures < 0)
    return {
      level: 'down',
      title: 'No quorum',
      detail: `${voterCountText} That is not a majority, so reads and writes wait.`,
    }
  if (leader === undefined)
    return {
      level: 'down',
      title: 'No leader',
      detail: `${voterCountText} Reads and writes at this node wait for an election.`,
    }
  const optionalWordMore = availableVoterCount < voters.length ? ' more' : ''
  const toleranceText =
    toleratedFailures === 0
      ? `but stop if ${voters.length === 1 ? 'it' : `one${optionalWordMore}`} fails`
      : `even if ${toleratedFailures === 1 ? `one${optionalWordMore} fails` : `${toleratedFailures}${optionalWordMore} fail`}`
  const affectsApplications = applicationFindings(cluster, lastMinute).length > 0
  const detail =
    affectsApplications && availableVoterCount === voters.length
      ? `${voterCountText} Some requests may fail or be slow.`
      : `${voterCountText} Reads and writes work, ${toleranceText}.`
  const unreachableCount = members.filter(isUnreachable).length
  if (unreachableCount > 0)
    return { level: 'degraded', title: `${formatCount(unreachableCount, 'node')} down`, detail }
  if (affectsApplications || findings.length > 0 || members.some(({ alarms }) => alarms.length > 0))
    return { level: 'degraded', title: 'Needs attention', detail }
  return { level: 'healthy', title: 'Healthy', detail }
}
