// The simulator's network faults: delays, message loss, several kinds of partitions, and broken connections.

import { idsOf, peersOf } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'

export function changeNetworkConditions({ network }: Cluster, random: Random): string {
  const conditions = random.happens(0.3)
    ? { delay: { min: 0, max: 1 }, loss: 0, duplication: 0 }
    : {
        delay: { min: 0, max: random.pick([1, 5, 20, 60]) },
        loss: random.pick([0, 0.05, 0.2]),
        duplication: random.pick([0, 0.1, 0.3]),
      }
  network.change(conditions)
  return JSON.stringify(conditions)
}

/** Delays all messages that are sent in the next 8 ms, and so also all later messages on the same streams. */
export function stall({ network, world }: Cluster, random: Random): string {
  const max = random.pick([100, 400])
  const before = network.conditions
  network.change({ delay: { min: 0, max } })
  world.after(8, () => network.change({ delay: before.delay ?? { min: 0, max: 1 } }))
  return `up to ${max} ms`
}

/**
 * Until the cluster is healed, followers forward commands again that a log may already have.
 */
export function hastenResends(cluster: Cluster): string | undefined {
  const { network, world } = cluster
  if (network.conditions.hastensResends === true) return undefined
  network.change({ hastensResends: true })
  const look = () => {
    if (cluster.isHealed) network.change({ hastensResends: false })
    else world.after(100, look)
  }
  look()
  return ''
}

export function healLinks({ network }: Cluster): string {
  network.heal()
  return ''
}

export function isolate(cluster: Cluster, random: Random): string | undefined {
  const one = cluster.victim(random)
  if (one === undefined || cluster.machines.length < 2) return undefined
  cluster.network.partition([one.peer], peersOf(cluster.machines.filter((other) => other !== one)))
  return one.id
}

export function split(cluster: Cluster, random: Random): string | undefined {
  const { machines, network } = cluster
  if (machines.length < 3) return undefined
  const mixed = random.shuffled(machines)
  const at = 1 + random.below(machines.length - 1)
  const left = mixed.slice(0, at)
  const right = mixed.slice(at)
  network.heal()
  network.partition(peersOf(left), peersOf(right))
  return `${idsOf(left)} | ${idsOf(right)}`
}

/** Divides the nodes into two groups that are connected only by a single node. */
export function bridge(cluster: Cluster, random: Random): string | undefined {
  const [between, ...rest] = random.shuffled(cluster.machines)
  if (between === undefined || rest.length < 2) return undefined
  const at = 1 + random.below(rest.length - 1)
  const left = rest.slice(0, at)
  const right = rest.slice(at)
  cluster.network.heal()
  cluster.network.partition(peersOf(left), peersOf(right))
  return `${idsOf(left)} - ${between.id} - ${idsOf(right)}`
}

export function cutOneWay(cluster: Cluster, random: Random): string | undefined {
  const [from, to] = random.shuffled(cluster.machines)
  if (from === undefined || to === undefined) return undefined
  cluster.network.cutOneWay(from.peer, to.peer)
  return `${from.id} to ${to.id}`
}

export function breakConnection(cluster: Cluster, random: Random): string | undefined {
  const [one, other] = random.shuffled(cluster.machines)
  if (one === undefined || other === undefined) return undefined
  cluster.network.breakConnection(one.peer, other.peer)
  return `${one.id} from ${other.id}`
}
