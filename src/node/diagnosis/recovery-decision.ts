// Decides whether `trivet recover` may start a new cluster from a stopped node, based on the responses of the
// other nodes.

import { joinNames, type MemberReport, type Step } from '../../protocol/diagnosis.ts'
import type { Configuration, MemberId } from '../../raft/types.ts'
import type { HostEnvironment } from '../config/settings.ts'
import { idsOf, type MemberFacts } from './facts.ts'
import { noQuorumFinding, quorumOf } from './no-leader.ts'
import {
  canVote,
  describeDispute,
  disputingIdsOf,
  isMemberReachable,
  memberWithLatestData,
  planRecoveryFrom,
  type ReachableMember,
  rejoinStepsAfterRecovery,
} from './recovery-steps.ts'
import { type HarmlessStep, ifLaterDataIsLost, type SafeFinding } from './safe-finding.ts'
import { checkStep, emptyAndRestartSteps, mountStep, startSteps, stopSteps } from './steps.ts'

/** The response of a running node at `/readyz`. A proxy's 503 has no `report`. */
export type ReadinessResponse = { readonly isReady: boolean; readonly report?: MemberReport | undefined }

export type RecoveryFacts = {
  /** The result of inspecting the stopped node's data directory. */
  readonly stoppedNode: {
    readonly self: MemberId
    readonly clusterId: string
    readonly configuration: Configuration
    readonly report: MemberReport
  }
  /** True if the operator has confirmed that the recovery may settle a dispute. */
  readonly settleDispute?: boolean
  /** The data directory of the stopped node. */
  readonly data: string
  /** True if the stopped node lacks the peer key of its data, so that it cannot simply be started. */
  readonly hasLostKey?: boolean
  readonly host: HostEnvironment
  /**
   * The responses of the running nodes, by node id. All members and all nodes in the configuration file were
   * asked. A node that is down has no entry.
   */
  readonly responses: ReadonlyMap<string, ReadinessResponse>
}

export type RecoveryDecision =
  /** The recovery is refused, even with `--force`. The finding says what to do instead. */
  | { readonly type: 'refused'; readonly finding: SafeFinding }
  /**
   * The recovery may run if the operator passes `--force`. `finding` is the advice to print without that
   * flag. `nextSteps` are the steps to take after the recovery.
   */
  | { readonly type: 'allowed'; readonly finding: SafeFinding; readonly nextSteps: readonly Step[] }

/**
 * Stands in for a response without a report, such as a proxy's. It assumes that the node can vote and has
 * data, so that no recovery passes over it.
 */
const assumedReport: MemberReport = { admitted: true, committed: 0, hasState: true }

export function decideRecovery(facts: RecoveryFacts): RecoveryDecision {
  const { stoppedNode, data, host, responses } = facts
  // A node cannot vote without its key, so it does not count towards a quorum.
  const ownReport = facts.hasLostKey ? { ...stoppedNode.report, admitted: false } : stoppedNode.report
  const members = stoppedNode.configuration.members.map((member): MemberFacts => {
    if (member.peer === stoppedNode.self) return { ...member, data, report: ownReport }
    const response = responses.get(member.id)
    const report = response && (response.report ?? assumedReport)
    return { ...member, data: report?.data ?? host.directories?.[member.id], report }
  })
  const own = members.filter(isMemberReachable).find(({ peer }) => peer === stoppedNode.self)
  if (own === undefined) throw new Error('Only a member can be recovered.')
  const refusal = recoveryRefusalOf(facts, own, members) ?? disputeRefusalOf(facts, own, members)
  if (refusal !== undefined) return { type: 'refused', finding: refusal }
  const otherMembers = members.filter((member) => member !== own)
  const lostMembersStep = checkStep(
    idsOf(otherMembers),
    'See which members are lost for good. Each of them needs a new machine with nothing to empty, and a new key from trivet keygen. Put the new peer id after --peer below, and in cluster.yml if that has one. Never start its old data again.',
  )
  const rejoinSteps = rejoinStepsAfterRecovery(host, own, { reachableMembers: otherMembers, lostMembers: [] })
  const kubernetesStep = checkStep([own.id], 'Finish "Recover a lost quorum" in docs/kubernetes.md.')
  return {
    type: 'allowed',
    finding: recoveryAdvice(facts, own, members),
    nextSteps:
      host.type === 'kubernetes'
        ? [kubernetesStep]
        : [
            ...(rejoinSteps.length > 1 ? [lostMembersStep] : []),
            ...stopSteps(host, otherMembers.filter(isMemberReachable)),
            ...rejoinSteps,
          ],
  }
}

function recoveryAdvice(
  { host, hasLostKey }: RecoveryFacts,
  own: ReachableMember,
  members: readonly MemberFacts[],
): SafeFinding {
  if (hasLostKey) {
    return {
      problem: 'quorum-lost',
      members: [own.id],
      summary: `${own.id} cannot start without its peer key, and the running nodes cannot elect a leader.`,
      steps: [lostKeyStep(own)],
    }
  }
  const isOnlyMember = members.length === 1
  if (!isOnlyMember) return noQuorumFinding({ own, host, members, nonMemberNodes: [], isStopped: true })
  return {
    problem: 'quorum-lost',
    members: [own.id],
    summary: `${own.id} is the only member, and cannot serve from its data as it is.`,
    steps: [mountStep([own.id])],
    ifLost: {
      ...ifLaterDataIsLost([own.id]),
      ...planRecoveryFrom(own, { host, members, stoppedMemberId: own.id }),
    },
  }
}

function lostKeyStep({ id }: MemberFacts): HarmlessStep {
  const text = `Put the peer.key of ${id} back, and start it. If you have no copy, follow "A peer key is lost" in docs/recovery.md.`
  return checkStep([id], text)
}

function recoveryRefusalOf(
  facts: RecoveryFacts,
  own: ReachableMember,
  members: readonly MemberFacts[],
): SafeFinding | undefined {
  const { stoppedNode, host, responses } = facts
  const idsWhere = (predicate: (response: ReadinessResponse, id: string) => boolean): string[] =>
    [...responses].flatMap(([id, response]) => (id !== own.id && predicate(response, id) ? [id] : []))
  const isMember = (id: string): boolean => members.some((member) => member.id === id)
  const commonFields = { members: [own.id] }
  const returnSteps = facts.hasLostKey ? [lostKeyStep(own)] : startSteps(host, [own])

  const idsInOtherCluster = idsWhere(
    ({ report }) => (report?.clusterId ?? stoppedNode.clusterId) !== stoppedNode.clusterId,
  )
  if (idsInOtherCluster.length > 0) {
    const summary = `${joinNames(idsInOtherCluster)} runs in another cluster, so a recovery from ${own.id} would make two.`
    const text = `If you want the data of ${own.id} instead, stop ${joinNames(idsInOtherCluster)}, and run this command again.`
    return {
      ...commonFields,
      problem: 'second-cluster',
      summary,
      steps: [
        checkStep(idsInOtherCluster, text),
        ...startSteps(host, [own], 'Do this only to keep the other cluster.'),
      ],
    }
  }
  const servingIds = idsWhere(({ isReady, report }) => isReady || report?.leader !== undefined)
  if (servingIds.some(isMember)) {
    const summary = `The cluster of ${joinNames(servingIds)} has a quorum, so it needs no recovery. If that is not the cluster that you want, stop its nodes first.`
    return { ...commonFields, problem: 'member-down', summary, steps: returnSteps }
  }
  if (servingIds.length > 0) {
    const summary = `The data of ${own.id} does not know ${joinNames(servingIds)}, whose cluster has a quorum. A recovery would begin a second cluster.`
    const steps = emptyAndRestartSteps(host, own).filter(({ action }) => action !== 'stop')
    return {
      ...commonFields,
      problem: 'unknown-members',
      summary,
      steps: [mountStep([own.id])],
      ifLost: {
        members: [own.id],
        condition: `you want the cluster of ${joinNames(servingIds)}, and give up the data of ${own.id}`,
        dataAtRisk: `Writes that only ${own.id} has are lost.`,
        steps,
      },
    }
  }
  const idsWithLaterWrites = idsWhere(
    ({ report }, id) => !isMember(id) && (report?.committed ?? Infinity) > own.report.committed,
  )
  if (idsWithLaterWrites.length > 0) {
    const summary = `The data of ${own.id} does not know ${joinNames(idsWithLaterWrites)}, which may have later writes.`
    const steps = [
      checkStep(
        idsWithLaterWrites,
        `Run trivet status at ${joinNames(idsWithLaterWrites)}, and follow its steps. If they stop a node that was removed, start ${own.id} again afterwards, and run trivet status there.`,
      ),
    ]
    return { ...commonFields, problem: 'unknown-members', summary, steps }
  }
  // Refuse the recovery if enough voters are left for a quorum. Count only voters whose key-value data is
  // intact, because the others can elect a leader but cannot serve clients.
  const usableVoters = members.filter((member) => canVote(member) && member.report?.hasState === true)
  if (usableVoters.length >= quorumOf(members)) {
    const summary =
      usableVoters.length === 1 && usableVoters[0] === own
        ? `${own.id} is the only voter of its cluster and needs nobody else.`
        : `${joinNames(idsOf(usableVoters))} can form a quorum, so the cluster needs no recovery. If you know better, stop all nodes first.`
    return { ...commonFields, problem: 'member-down', summary, steps: returnSteps }
  }
  // Find the member with the latest data. This node is listed first, so that it wins a tie.
  const latestMember = memberWithLatestData([
    own,
    ...members.filter(isMemberReachable).filter((member) => member !== own),
  ])
  if (latestMember === undefined || latestMember === own || hasSameData(latestMember, own)) return undefined
  const finding = recoveryAdvice(facts, own, members)
  const isOnlyIntact = latestMember.report.hasState && !own.report.hasState
  const advantage = isOnlyIntact ? `an intact state, unlike ${own.id}` : `later data than ${own.id}`
  const reason = `${latestMember.id} has ${advantage}. To give that data up, stop ${latestMember.id} and run this command again.`
  return { ...finding, summary: `${reason} ${finding.summary}` }
}

/** A recovery leaves one state, so it would end a dispute without anybody having decided it (rule 9). */
function disputeRefusalOf(
  facts: RecoveryFacts,
  own: ReachableMember,
  members: readonly MemberFacts[],
): SafeFinding | undefined {
  const { host, settleDispute } = facts
  const ids = disputingIdsOf(members)
  if (ids.length === 0 || settleDispute) return undefined
  const advice = `Find out which state is right: start all members that are down, and compare stale reads of recent writes at ${joinNames(ids)}. Or keep each state with trivet backup --data.`
  return {
    problem: 'states-differ',
    members: ids,
    summary: describeDispute(own, ids),
    steps: [...missingFilesSteps(facts, own, members), checkStep(ids, advice)],
    ifLost: {
      members: ids,
      condition: `you accept the state of ${own.id}`,
      ...planRecoveryFrom(own, { host, members, stoppedMemberId: own.id, settleDispute: true }),
    },
  }
}

/** Voters that only lack their volumes or their keys can still bring back the quorum. */
function missingFilesSteps(
  facts: RecoveryFacts,
  own: ReachableMember,
  members: readonly MemberFacts[],
): HarmlessStep[] {
  if (!facts.hasLostKey)
    return recoveryAdvice(facts, own, members).steps.filter(({ action }) => action === 'mount')
  const ids = idsOf(members.filter((one) => one !== own && one.voter && one.report?.admitted === false))
  return [lostKeyStep(own), ...(ids.length === 0 ? [] : [mountStep(ids)])]
}

function hasSameData({ report: one }: ReachableMember, { report: other }: ReachableMember): boolean {
  const hasSameLastEntry = one.last?.index === other.last?.index && one.last?.term === other.last?.term
  return hasSameLastEntry && one.hasState === other.hasState && other.witness === undefined
}
