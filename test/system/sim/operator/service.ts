// Decides whether the cluster serves again. The operator uses these checks only to know when to stop, not to
// choose its steps.

import type { Member } from '../../../../src/raft/types.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import { reportsDispute } from '../checks/disputes.ts'
import type { Cluster } from '../cluster.ts'

export function isReady({ node }: Machine): boolean {
  // Checks for a leader first, because without one `notReadyReasons` runs a full diagnosis, which is slow.
  return node?.leader !== undefined && node.notReadyReasons().length === 0
}

/** Whether the node is ready, or knows a leader and has a disputed state. Such a node still changes the members. */
export function takesPart(machine: Machine): boolean {
  return isReady(machine) || (machine.node?.leader !== undefined && reportsDispute(machine))
}

function clusterIdOf({ node }: Machine): string | undefined {
  return node?.internals?.wal.base.bootstrapRecord.clusterId
}

/**
 * Whether the node is in a cluster that `trivet recover` has created. The bootstrap record of such a cluster
 * has no stores.
 */
export function isRecovered({ node }: Machine): boolean {
  return node?.internals?.wal.base.bootstrapRecord.stores.length === 0
}

/**
 * The machines that the operator is responsible for. That excludes spares that were never added. It also
 * excludes a removed node that was emptied and has bootstrapped its own cluster, because no member has a
 * reason to dial it.
 */
export function inService(cluster: Cluster): readonly Machine[] {
  const { observer, lost, twins, intendedMembers } = cluster
  const isOutsider = (machine: Machine): boolean =>
    machine.node?.internals === undefined || (observer.isInOtherCluster(machine) && !isRecovered(machine))
  const machines = cluster.machines.filter(
    (machine) => intendedMembers.includes(machine) || !isOutsider(machine),
  )
  return [...machines, ...twins].filter((machine) => !lost.has(machine))
}

/** The ready nodes if they belong to more than one cluster, and otherwise none. */
export function splitBrainNodes(cluster: Cluster): readonly Machine[] {
  const ready = inService(cluster).filter(isReady)
  return new Set(ready.map(clusterIdOf)).size > 1 ? ready : []
}

/**
 * Whether the quorum is lost while the running nodes disagree on the membership. Trivet promises no working
 * advice for that case.
 */
export function isLostAmidChange({ running, observer, dataFaults }: Cluster): boolean {
  if (observer.hasStoppedChecks || dataFaults.isMinority) return false
  const committed = new Set(observer.committedConfiguration.members)
  return running.some(({ node }) => {
    const members = node?.internals?.replica.raft.log.configuration.configuration.members
    return (
      members !== undefined &&
      committed.symmetricDifference(new Set(members.map(({ peer }) => peer))).size > 0
    )
  })
}

/** The members of the serving cluster, according to its leader. Empty if no leader takes part. */
export function servingMembers(cluster: Cluster): readonly Member[] {
  const leader = inService(cluster).find(
    (machine) => machine.node?.status?.role === 'leader' && takesPart(machine),
  )
  return leader?.node?.internals?.replica.raft.log.configuration.configuration.members ?? []
}

/**
 * The peer ids of the members that must serve. Until the Raft checks stop, the observer knows them even
 * without a leader.
 */
export function memberPeers(cluster: Cluster): readonly string[] {
  const { observer } = cluster
  const isElsewhere = inService(cluster).some(
    (machine) => observer.isInOtherCluster(machine) && isReady(machine),
  )
  if (!observer.hasStoppedChecks && !isElsewhere) return observer.committedConfiguration.members
  return servingMembers(cluster).map(({ peer }) => peer)
}

/**
 * Lists the problems that remain for the operator. Every member must be ready and have no `extraProblems`. So
 * must every intended member, unless it is lost or the advice was to stop it.
 */
export function openProblems(
  cluster: Cluster,
  extraProblems: (machine: Machine) => readonly string[],
): readonly string[] {
  const { machines, intendedMembers, lost, switchedOff } = cluster
  const members = memberPeers(cluster)
  const isWanted = (machine: Machine): boolean =>
    members.includes(machine.peer) ||
    (intendedMembers.includes(machine) && !lost.has(machine) && !switchedOff.has(machine))
  const unready = machines.filter(isWanted).flatMap((machine) => {
    const reasons = [...(machine.node?.notReadyReasons() ?? ['it does not run']), ...extraProblems(machine)]
    if (reasons.length === 0 && !members.includes(machine.peer)) reasons.push('no leader has it as a member')
    return reasons.length === 0 ? [] : [`${machine.id}: ${reasons.join(', ')}`]
  })
  const gone = members.filter((peer) => !machines.some((machine) => machine.peer === peer))
  return [
    ...unready,
    ...gone.map((peer) => `no machine has the key of the member ${peer}`),
    ...(members.length === 0 ? ['no leader is ready'] : []),
    ...(splitBrainNodes(cluster).length > 0 ? ['two clusters serve'] : []),
  ]
}
