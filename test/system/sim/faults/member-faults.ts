// Membership changes that operators request at random times, without checking the cluster first.

import type { Node } from '../../../../src/node/node.ts'
import { TrivetError } from '../../../../src/protocol/errors.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { addressOf, type Cluster } from '../cluster.ts'

/** Picks a running machine that has never been a member. */
function pickNewMember({ running, observer }: Cluster, random: Random): Machine | undefined {
  const known = new Set(observer.possibleConfigurations.flatMap(({ members }) => members))
  const fresh = running.filter(
    ({ peer, node }) => !known.has(peer) && node?.internals === undefined && node !== undefined,
  )
  return fresh.length === 0 ? undefined : random.pick(fresh)
}

/** Picks a member that can be removed safely. */
function memberToRemove(cluster: Cluster, random: Random): Machine | undefined {
  const { members, voters } = cluster.observer.committedConfiguration
  const removable = cluster.machines.filter(
    (machine) => members.includes(machine.peer) && !cluster.leaving.has(machine) && cluster.maySpare(machine),
  )
  return voters.length - cluster.leaving.size < 3 || removable.length === 0
    ? undefined
    : random.pick(removable)
}

/**
 * How long an operator waits for a membership change, in milliseconds. `rapidMemberChanges` uses a shorter
 * timeout.
 */
const defaultTimeoutMs = 2000

type MemberRequest = (node: Node, options: { readonly deadline: number }) => Promise<void>

type ChangeOptions = {
  readonly timeoutMs: number
  /** The node that receives the request. Default: a random node. */
  readonly through?: Machine | undefined
  /** The member to remove. */
  readonly memberToRemove?: Machine | undefined
}

/**
 * Requests a membership change without awaiting it. The change may be refused, and its outcome may stay
 * unknown.
 */
function change(
  cluster: Cluster,
  random: Random,
  request: MemberRequest,
  way: ChangeOptions,
): string | undefined {
  const { world, leaving } = cluster
  const asked = cluster.running.filter(({ node }) => node?.internals !== undefined)
  if (asked.length === 0) return undefined
  const through = way.through !== undefined && asked.includes(way.through) ? way.through : random.pick(asked)
  if (through.node === undefined) return undefined
  const { node } = through
  const { timeoutMs, memberToRemove: gone } = way
  cluster.changes += 1
  if (gone !== undefined) leaving.add(gone)
  const over = () => {
    cluster.changes -= 1
    if (gone !== undefined) leaving.delete(gone)
  }
  const failed = (error: unknown) => {
    // The change may still take effect after its caller has given up.
    world.after(defaultTimeoutMs, over)
    if (!(error instanceof TrivetError) && through.process.isAlive)
      cluster.observer.reportViolation('a change of members is refused in words', String(error))
  }
  const done = () => {
    over()
    cluster.count('member changes done')
  }
  const deadline = world.now + timeoutMs
  through.process.runClientCall(() => request(node, { deadline })).then(done, failed)
  return `through ${through.id}`
}

export function addMember(
  cluster: Cluster,
  random: Random,
  way: ChangeOptions = { timeoutMs: defaultTimeoutMs },
): string | undefined {
  const machine = pickNewMember(cluster, random)
  if (machine === undefined) return undefined
  const address = addressOf(machine)
  cluster.observer.intendedVoters.add(machine.peer)
  const asked = change(cluster, random, (node, options) => node.addMember(address, options), way)
  return asked === undefined ? undefined : `${machine.id} ${asked}`
}

export function addReadReplica(cluster: Cluster, random: Random): string | undefined {
  const machine = pickNewMember(cluster, random)
  if (machine === undefined) return undefined
  const request: MemberRequest = (node, options) =>
    node.addMember({ ...addressOf(machine), readOnly: true }, options)
  const asked = change(cluster, random, request, { timeoutMs: defaultTimeoutMs })
  return asked === undefined ? undefined : `${machine.id} ${asked}`
}

export function promoteReadReplica(cluster: Cluster, random: Random): string | undefined {
  const { intendedVoters, committedConfiguration } = cluster.observer
  const replicas = cluster.machines.filter(
    ({ peer }) => committedConfiguration.members.includes(peer) && !intendedVoters.has(peer),
  )
  // No promotion during another change, because a replacement in progress would inherit the promotion.
  if (replicas.length === 0 || cluster.changes > 0) return undefined
  const { id, peer } = random.pick(replicas)
  intendedVoters.add(peer)
  const asked = change(cluster, random, (node, options) => node.promoteMember(id, options), {
    timeoutMs: defaultTimeoutMs,
  })
  return asked === undefined ? undefined : `${id} ${asked}`
}

export function removeMember(
  cluster: Cluster,
  random: Random,
  way: ChangeOptions = { timeoutMs: defaultTimeoutMs },
): string | undefined {
  const machine = memberToRemove(cluster, random)
  if (machine === undefined) return undefined
  const request: MemberRequest = (node, options) => node.removeMember(machine.id, options)
  const asked = change(cluster, random, request, { ...way, memberToRemove: machine })
  return asked === undefined ? undefined : `${machine.id} ${asked}`
}

export function replaceMember(
  cluster: Cluster,
  random: Random,
  way: ChangeOptions = { timeoutMs: defaultTimeoutMs },
): string | undefined {
  const old = memberToRemove(cluster, random)
  const young = pickNewMember(cluster, random)
  if (old === undefined || young === undefined) return undefined
  const address = addressOf(young)
  if (cluster.observer.intendedVoters.has(old.peer)) cluster.observer.intendedVoters.add(young.peer)
  const request: MemberRequest = (node, options) => node.addMember(address, { ...options, replaces: old.id })
  const asked = change(cluster, random, request, { ...way, memberToRemove: old })
  return asked === undefined ? undefined : `${old.id} by ${young.id} ${asked}`
}
