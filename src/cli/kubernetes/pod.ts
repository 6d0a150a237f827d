// Runs a node as a pod of a StatefulSet. The cluster's members follow the number of pods, and a pod stops
// only when the cluster can keep its quorum without it.
//
// A pod that is not a member adds itself. The leader removes the members whose pods were scaled away, even if
// these pods no longer run. Both send the same requests as an operator, so the leader's checks apply. A
// member with a lost volume is never replaced automatically, because only the operator knows whether its disk
// may come back (`safety.md`, rule 10).

import type { Logger } from 'pino'
import type { NodeAddress } from '../../node/config/settings.ts'
import type { MemberStatus } from '../../node/node-api.ts'
import { TrivetError } from '../../protocol/errors.ts'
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
   * Whether the namespace is being deleted. Kubernetes then ends the pods first, and keeps the StatefulSet
   * until they are gone.
   */
  readonly isNamespaceDeleted: () => Promise<boolean>
  /** Whether the node at this address is ready. Never rejects. */
  readonly isReady: (http: string) => Promise<boolean>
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
const recheckIntervalMs = 1000

/**
 * A pod stops without further waiting once its node has not been ready for this many milliseconds. That is
 * longer than an election, so the node is not part of a working quorum.
 */
const maxNotReadyMs = 15_000

/**
 * A pod stops once the API server has denied its requests for this many milliseconds. A shorter denial may
 * come from an API server that is starting, or from a Role that is being replaced.
 */
const maxDeniedMs = 10_000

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
   * A pod joins the cluster at most once after its start, so that a member which an operator removes stays
   * removed.
   */
  #mayJoin = true
  #isStopped = false
  /** The ids of the members that had lost their pod to a scale-down at the previous check. */
  #leavingIds: readonly string[] = []
  #lastWarning: string | undefined
  /** While this pod waits to stop: the time since which the API server has denied all its requests. */
  #deniedSince: number | undefined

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
        this.#warn('cannot make the members match the StatefulSet', error)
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
      await clock.sleep(recheckIntervalMs)
    }
    this.#isStopped = true
  }

  async #join(): Promise<void> {
    const { ownNode, node, statefulSet, logger } = this.#dependencies
    if (node.notReadyReasons().length === 0) {
      this.#mayJoin = false
      return
    }
    // Do not join yet if the node has no log and still uses its bootstrap key. That peer key is derived from
    // the cluster's secret, so an earlier pod with this name had the same key, and may have voted with it.
    // Once the node hears from the cluster, it either joins with that key or discards the key (rule 10).
    if (ownNode.isFirstKey === true && this.#members.length === 0) return
    const adminClient = await this.#dependencies.getAdminClient()
    const { id, http, p2p, peer } = ownNode
    if ((await adminClient.cluster()).members.some((member) => member.id === id)) return
    const readOnly = ordinalOf(id, readReplicaStatefulSetOf(statefulSet)) !== undefined
    await adminClient.addMember({ id, http, p2p, peer, ...(readOnly && { readOnly }) })
    this.#mayJoin = false
    logger.info(`added ${id} to the cluster`)
  }

  async #removeLeavingMember(): Promise<void> {
    const previouslyLeavingIds = this.#leavingIds
    this.#leavingIds = []
    if (!this.#members.some(({ self, role }) => self && role === 'leader')) return
    const leavingMembers = (await this.#scaledAwayMembers()) ?? []
    this.#leavingIds = leavingMembers.map(({ id }) => id)
    // Remove a member only if it was also scaled away at the previous check, so that its pod has had time to
    // send its clients elsewhere. Remove an unreachable member first, because the quorum may need the others.
    const removableMembers = leavingMembers.filter(({ id }) => previouslyLeavingIds.includes(id))
    const memberToRemove =
      removableMembers.find(({ role }) => role === 'unknown') ??
      removableMembers.find(({ self }) => !self) ??
      removableMembers[0]
    if (memberToRemove !== undefined) await (await this.#dependencies.getAdminClient()).removeMember(memberToRemove.id)
  }

  /**
   * Returns the members that the StatefulSets no longer have a pod for. Returns undefined if the voters are
   * scaled to zero, which stops the cluster but keeps its members.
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
    // The StatefulSet is missing, but its pods may outlive it while it is replaced, as with
    // `--cascade=orphan`. So check each pod.
    const isGoneByIndex = await Promise.all(
      readReplicas.map(async ({ id, role }) => role === 'unknown' && !(await hasPod(id))),
    )
    return readReplicas.filter((_, index) => isGoneByIndex[index])
  }

  /** Returns the members of a StatefulSet that it would no longer have with only `replicas` pods. */
  #membersWithOrdinalAtLeast(statefulSet: string, podCount: number): readonly Member[] {
    return this.#members.filter(({ id }) => (ordinalOf(id, statefulSet) ?? -1) >= podCount)
  }

  async #reasonToDelayStop(): Promise<string | undefined> {
    if (!this.#members.some(({ self, voter }) => self && voter)) return undefined
    const now = this.#dependencies.clock.monotonic()
    const deniedSince = this.#deniedSince ?? now
    this.#deniedSince = undefined
    try {
      const leavingMembers = (await this.#scaledAwayMembers())?.filter(({ voter }) => voter)
      if (leavingMembers === undefined || (await this.#dependencies.isNamespaceDeleted())) return undefined
      if (leavingMembers.some(({ self }) => self)) this.#dependencies.drain()
      // Every pod delays its stop until the voters whose pods were scaled away have been removed from the
      // cluster. Otherwise this pod could count those voters toward the quorum, stop, and leave too few
      // voters once they are gone.
      if (leavingMembers.length > 0) return `${idsOf(leavingMembers)} must be removed from the cluster first`
    } catch (error) {
      this.#warn('cannot tell whether the StatefulSet was scaled down', error)
      if (error instanceof AccessDeniedError) {
        if (now - deniedSince >= maxDeniedMs) return undefined
        this.#deniedSince = deniedSince
      }
    }
    return this.#describeQuorumRisk()
  }

  async #describeQuorumRisk(): Promise<string | undefined> {
    // Include the learners, because they will become voters. A member that is being replaced is a learner
    // until it has caught up.
    const otherMembers = this.#members.filter(({ self, readOnly }) => !self && readOnly !== true)
    // A cluster of one or two members always loses its quorum when a member stops, so waiting would not help.
    if (otherMembers.length < 2) return undefined
    // Ask `/readyz` instead of using the members' statuses, because only `/readyz` shows that a node is
    // catching up or about to stop.
    const isReadyByIndex = await Promise.all(
      otherMembers.map(({ voter, http }) => voter && this.#dependencies.isReady(http)),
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

  #warn(context: string, error: unknown): void {
    const warning = `${context}: ${error instanceof Error ? error.message : String(error)}`
    if (warning !== this.#lastWarning) this.#dependencies.logger.warn(warning)
    this.#lastWarning = warning
  }
}

function idsOf(members: readonly Member[]): string {
  return members.map(({ id }) => id).join(', ')
}
