// Runs a node as a pod of a StatefulSet. It adds and removes cluster members to match the number of pods. It
// also delays the pod's stop until the cluster can keep its quorum without this node.
//
// A pod that is not a member adds itself. After a scale-down, the leader removes the members whose pods were
// deleted. Both send the same requests as an operator, so the leader's safety checks apply. A member with a
// lost volume is never replaced automatically, because only the operator knows whether its disk may come back
// (`safety.md`, rule 10).

import type { Logger } from 'pino'
import type { NodeAddress } from '../../node/config/settings.ts'
import type { MemberStatus } from '../../node/status-api.ts'
import { messageOf, TrivetError } from '../../protocol/errors.ts'
import type { NewMember } from '../../protocol/rest.ts'
import { majority } from '../../raft/quorum.ts'
import type { Clock } from '../../runtime/clock.ts'

type Member = Pick<MemberStatus, 'id' | 'http' | 'role' | 'voter' | 'readOnly' | 'self'>

/** An admin client of the cluster: changes the members, and lists them as a ready node sees them. */
export type AdminClient = {
  cluster(): Promise<{ readonly members: readonly { readonly id: string }[] }>
  addMember(member: NewMember): Promise<void>
  removeMember(id: string): Promise<void>
}

export type PodDependencies = {
  /**
   * The name of the voters' StatefulSet. The read replicas' StatefulSet has the same name with the suffix
   * `-read`.
   */
  readonly statefulSet: string
  /** This node's id and addresses. `peer` is the peer id of the key that the node has now. */
  readonly ownNode: NodeAddress
  readonly node: {
    cluster(): { readonly members: readonly Member[] }
    notReadyReasons(): readonly string[]
  }
  /** Returns a StatefulSet's desired number of pods, or undefined if it does not exist. */
  readonly desiredPodCountOf: (statefulSet: string) => Promise<number | undefined>
  /** Whether the pod with this name exists, and is not being deleted. */
  readonly hasPod: (name: string) => Promise<boolean>
  /**
   * Whether the pod's namespace is being deleted. The StatefulSet does not show that, because Kubernetes ends
   * the pods first, and deletes the StatefulSet only afterwards.
   */
  readonly isNamespaceDeleted: () => Promise<boolean>
  /** Whether the node at this address is ready. Never rejects. */
  readonly isNodeReady: (http: string) => Promise<boolean>
  readonly getAdminClient: () => Promise<AdminClient>
  /** Tells clients to go to other nodes. */
  readonly drain: () => void
  readonly clock: Pick<Clock, 'monotonic' | 'sleep'>
  readonly logger: Pick<Logger, 'info' | 'warn'>
}

/**
 * Thrown when the API server does not let this pod read its StatefulSet. That also happens when the chart is
 * uninstalled.
 */
export class AccessDeniedError extends Error {
  override readonly name = 'AccessDeniedError'
}

const reconcileIntervalMs = 3000
const safeToStopPollIntervalMs = 1000

/**
 * A pod delays its stop to protect the quorum. It gives up once its node has not been ready for this many
 * milliseconds. That is longer than an election, so by then the node is not part of a working quorum.
 */
const maxNotReadyMs = 15_000

/**
 * A pod that is delaying its stop gives up once the API server has denied its requests for this many
 * milliseconds, because the Helm chart was then probably uninstalled. A shorter denial may come from an API
 * server that is starting, or from a Role that is being replaced.
 */
const maxApiAccessDeniedMs = 10_000

export function readReplicaStatefulSetOf(statefulSet: string): string {
  return `${statefulSet}-read`
}

/**
 * Returns the ordinal of the pod with this name, or undefined if the pod does not belong to this StatefulSet.
 */
export function ordinalOf(id: string, statefulSet: string): number | undefined {
  const [, name, ordinal] = /^(.+)-(\d+)$/.exec(id) ?? []
  return name === statefulSet ? Number(ordinal) : undefined
}

export class Pod {
  readonly #dependencies: PodDependencies
  /**
   * False once this pod has been a member since its start, or is stopping. The pod then does not add itself
   * again, so that a member which an operator removes stays removed.
   */
  #mayJoin = true
  #isStopped = false
  /** The members whose pods the previous check found deleted by a scale-down. */
  #leavingMemberIds: readonly string[] = []
  #lastWarning: string | undefined
  /** While this pod waits to stop: the time since which the API server has denied all its requests. */
  #apiAccessDeniedSince: number | undefined

  constructor(dependencies: PodDependencies) {
    this.#dependencies = dependencies
  }

  /** Adds and removes members until the node stops. Never rejects. */
  async reconcile(): Promise<void> {
    while (!this.#isStopped) {
      await this.#dependencies.clock.sleep(reconcileIntervalMs)
      try {
        if (this.#mayJoin) await this.#join()
        await this.#removeLeavingMember()
        this.#lastWarning = undefined
      } catch (error) {
        this.#warnUnlessRepeated('cannot make the members match the StatefulSet', error)
      }
    }
  }

  /**
   * Resolves when the cluster no longer needs this node, so that it may stop. The node keeps serving
   * meanwhile.
   */
  async untilSafeToStop(): Promise<void> {
    const { node, clock, logger } = this.#dependencies
    this.#mayJoin = false
    let lastReadyAt = clock.monotonic()
    let lastReason = ''
    while (clock.monotonic() - lastReadyAt < maxNotReadyMs) {
      const reason = await this.#reasonToDelayStop()
      if (reason === undefined) break
      if (reason !== lastReason) logger.warn(`not stopping yet: ${reason}`)
      lastReason = reason
      if (node.notReadyReasons().length === 0) lastReadyAt = clock.monotonic()
      await clock.sleep(safeToStopPollIntervalMs)
    }
    this.#isStopped = true
  }

  async #join(): Promise<void> {
    const { ownNode, node, statefulSet, logger } = this.#dependencies
    if (node.notReadyReasons().length === 0) {
      this.#mayJoin = false
      return
    }
    // Do not ask to be added while the node knows no cluster and still has its bootstrap key. That peer key
    // is derived from the cluster's secret, so an earlier pod with this name had the same key. If that pod
    // has voted, this node must not reuse the key with an empty disk (`safety.md`, rule 10). The node decides
    // whether to keep or discard the key when it first hears from the cluster.
    if (ownNode.hasDerivedKey === true && this.#members.length === 0) return
    const adminClient = await this.#dependencies.getAdminClient()
    const { id, http, p2p, peer } = ownNode
    if ((await adminClient.cluster()).members.some((member) => member.id === id)) return
    const readOnly = ordinalOf(id, readReplicaStatefulSetOf(statefulSet)) !== undefined
    await adminClient.addMember({ id, http, p2p, peer, ...(readOnly && { readOnly }) })
    this.#mayJoin = false
    logger.info(`added ${id} to the cluster`)
  }

  async #removeLeavingMember(): Promise<void> {
    const previouslyLeavingIds = this.#leavingMemberIds
    this.#leavingMemberIds = []
    if (!this.#members.some(({ self, role }) => self && role === 'leader')) return
    const leavingMembers = (await this.#scaledAwayMembers()) ?? []
    this.#leavingMemberIds = leavingMembers.map(({ id }) => id)
    // Choose at most one member to remove. Consider only the members that the previous check also found
    // scaled away, so that their pods have had time to send clients elsewhere. Prefer an unreachable member,
    // because the quorum may need the reachable members. This node comes last.
    const removableMembers = leavingMembers.filter(({ id }) => previouslyLeavingIds.includes(id))
    const memberToRemove =
      removableMembers.find(({ role }) => role === 'unknown') ??
      removableMembers.find(({ self }) => !self) ??
      removableMembers[0]
    if (memberToRemove !== undefined)
      await (await this.#dependencies.getAdminClient()).removeMember(memberToRemove.id)
  }

  /**
   * Returns the members whose pods a scale-down has removed from the StatefulSets. Returns undefined if the
   * voters' StatefulSet has no pods at all, because scaling to zero stops the cluster but must keep its
   * members.
   */
  async #scaledAwayMembers(): Promise<readonly Member[] | undefined> {
    const { statefulSet, desiredPodCountOf } = this.#dependencies
    const voterPodCount = (await desiredPodCountOf(statefulSet)) ?? 0
    if (voterPodCount === 0) return undefined
    return [
      ...this.#membersWithOrdinalAtLeast(statefulSet, voterPodCount),
      ...(await this.#scaledAwayReadReplicas()),
    ]
  }

  async #scaledAwayReadReplicas(): Promise<readonly Member[]> {
    const { statefulSet, desiredPodCountOf, hasPod } = this.#dependencies
    const readReplicaStatefulSet = readReplicaStatefulSetOf(statefulSet)
    const readReplicas = this.#membersWithOrdinalAtLeast(readReplicaStatefulSet, 0)
    if (readReplicas.length === 0) return []
    const desiredPodCount = await desiredPodCountOf(readReplicaStatefulSet)
    if (desiredPodCount !== undefined)
      return this.#membersWithOrdinalAtLeast(readReplicaStatefulSet, desiredPodCount)
    // The read replicas' StatefulSet is missing, but its pods may still run:
    // `kubectl delete --cascade=orphan` keeps them while the StatefulSet is replaced. So check each pod.
    const isGoneByIndex = await Promise.all(
      readReplicas.map(async ({ id, role }) => role === 'unknown' && !(await hasPod(id))),
    )
    return readReplicas.filter((_, index) => isGoneByIndex[index])
  }

  /** Returns the members that would lose their pods if this StatefulSet had only `podCount` pods. */
  #membersWithOrdinalAtLeast(statefulSet: string, podCount: number): readonly Member[] {
    return this.#members.filter(({ id }) => (ordinalOf(id, statefulSet) ?? -1) >= podCount)
  }

  async #reasonToDelayStop(): Promise<string | undefined> {
    if (!this.#members.some(({ self, voter }) => self && voter)) return undefined
    const now = this.#dependencies.clock.monotonic()
    const apiAccessDeniedSince = this.#apiAccessDeniedSince ?? now
    this.#apiAccessDeniedSince = undefined
    try {
      const leavingMembers = (await this.#scaledAwayMembers())?.filter(({ voter }) => voter)
      if (leavingMembers === undefined || (await this.#dependencies.isNamespaceDeleted())) return undefined
      if (leavingMembers.some(({ self }) => self)) this.#dependencies.drain()
      // After a scale-down, do not stop until the scaled-away voters have been removed from the cluster.
      // Those voters may still be ready, so the quorum check below would count them. This pod would stop, and
      // too few voters would be left once their pods are gone.
      if (leavingMembers.length > 0) return `${idsOf(leavingMembers)} must be removed from the cluster first`
    } catch (error) {
      this.#warnUnlessRepeated('cannot tell whether the StatefulSet was scaled down', error)
      if (error instanceof AccessDeniedError) {
        if (now - apiAccessDeniedSince >= maxApiAccessDeniedMs) return undefined
        this.#apiAccessDeniedSince = apiAccessDeniedSince
      }
    }
    return this.#describeQuorumRisk()
  }

  async #describeQuorumRisk(): Promise<string | undefined> {
    // Count the learners as members, because they will become voters. For example, a member that is being
    // replaced is a learner until it has caught up.
    const otherMembers = this.#members.filter(({ self, readOnly }) => !self && readOnly !== true)
    // A cluster of one or two members always loses its quorum when a member stops, so waiting would not help.
    if (otherMembers.length < 2) return undefined
    // Ask `/readyz` instead of using the members' statuses, because only `/readyz` shows that a node is
    // catching up or about to stop.
    const isReadyByIndex = await Promise.all(
      otherMembers.map(({ voter, http }) => voter && this.#dependencies.isNodeReady(http)),
    )
    const notReadyMembers = otherMembers.filter((_, index) => !isReadyByIndex[index])
    const quorumSize = majority(otherMembers.filter(({ voter }) => voter).length + 1)
    if (otherMembers.length - notReadyMembers.length >= quorumSize) return undefined
    return `the cluster would lose its quorum while ${idsOf(notReadyMembers)} is not ready`
  }

  /** The members as this node knows them. The list is empty while the node is not part of a cluster. */
  get #members(): readonly Member[] {
    try {
      return this.#dependencies.node.cluster().members
    } catch (error) {
      if (error instanceof TrivetError && error.code === 'not-ready') return []
      throw error
    }
  }

  #warnUnlessRepeated(context: string, error: unknown): void {
    const warning = `${context}: ${messageOf(error)}`
    if (warning !== this.#lastWarning) this.#dependencies.logger.warn(warning)
    this.#lastWarning = warning
  }
}

function idsOf(members: readonly Member[]): string {
  return members.map(({ id }) => id).join(', ')
}
