// The network faults of a chaos run: symmetric, one-way and bridged partitions, dead connections, as well as
// latency, jitter and low bandwidth.

import { eventually } from '../../eventually.ts'
import { nodePollIntervalMs } from '../cluster/local-nodes.ts'
import type { LinkQuality } from '../cluster/proxy.ts'
import { type Fault, type FaultTargets, type InjectedFault, nothingToHeal } from './fault.ts'

const faultDefaults = {
  needsDiskHook: false,
  canRunInBackground: false,
  mustRunAlone: false,
  staysAvailable: true,
} as const

/** How long two nodes may take to open a connection, or to close a dead one, in seconds. */
const connectionSeconds = 20

export const networkFaults: readonly Fault[] = [
  {
    ...faultDefaults,
    name: 'partition',
    description: 'a minority is cut off, both ways; packets vanish or connections are refused',
    begin: async (targets) => {
      const minority = targets.pickMinority()
      const majority = targets.nodeOrder.filter((id) => !minority.includes(id))
      const cutMode = targets.random.pick(['held', 'refused'] as const)
      for (const one of minority)
        for (const other of majority) cutBothDirections(targets, one, other, cutMode)
      return injectedNetworkFault(
        targets,
        minority,
        `cut ${minority.join(', ')} off from ${majority.join(', ')}; ${cutMode === 'held' ? 'packets are dropped' : 'connections are refused'}`,
      )
    },
  },
  {
    ...faultDefaults,
    name: 'one-way',
    description: 'one node cannot send, cannot receive, or has one link that works in one direction only',
    begin: async (targets) => {
      const { victim, nodeOrder } = targets
      const otherNodes = nodeOrder.slice(1)
      const [other = victim] = otherNodes
      const cutType = targets.random.pick(['mute', 'deaf', 'line'] as const)
      const directions: Readonly<Record<typeof cutType, readonly (readonly [string, string])[]>> = {
        mute: otherNodes.map((to) => [victim, to] as const),
        deaf: otherNodes.map((from) => [from, victim] as const),
        line: [[victim, other]],
      }
      for (const [from, to] of directions[cutType]) targets.cluster.mesh.cut(from, to, 'held')
      const route = { mute: `from ${victim}`, deaf: `to ${victim}`, line: `from ${victim} to ${other}` }[
        cutType
      ]
      return injectedNetworkFault(targets, [victim], `packets ${route} are dropped`)
    },
  },
  {
    ...faultDefaults,
    name: 'bridge',
    description: 'two halves see each other only through one node that sees both',
    begin: async (targets) => {
      const [bridge = targets.victim, ...otherNodes] = targets.nodeOrder
      const firstHalf = otherNodes.slice(0, otherNodes.length >> 1)
      const secondHalf = otherNodes.slice(firstHalf.length)
      for (const one of firstHalf)
        for (const other of secondHalf) cutBothDirections(targets, one, other, 'held')
      return injectedNetworkFault(
        targets,
        targets.nodeOrder,
        `cut ${firstHalf.join(', ')} off from ${secondHalf.join(', ')}; ${bridge} reaches both sides`,
      )
    },
  },
  {
    ...faultDefaults,
    name: 'dead-connection',
    description: 'a connection between two nodes dies, silently or with a reset at one end; new ones work',
    begin: async ({ cluster, random, victim, nodeOrder }) => {
      const nodes = [victim, nodeOrder[1] ?? victim] as const
      const names = nodes.join(' and ')
      const resetAt = random.happens(1 / 3) ? undefined : random.pick(nodes)
      const kill = () => {
        const connections = cluster.mesh.killConnections(nodes, resetAt)
        return connections.length > 0 ? connections : undefined
      }
      // Two followers may both serve before they have connected to each other.
      const dead = await eventually(`${names} to connect`, kill, connectionSeconds, nodePollIntervalMs)
      const holders = () => [...new Set(dead.flatMap((connection) => connection.holders))]
      return {
        description: `the connection between ${names} died; ${resetAt ?? 'neither'} got a reset`,
        nodes,
        waitForReaction: () =>
          eventually(
            () => `${holders().join(' and ')} to close the dead connection`,
            () => holders().length === 0,
            connectionSeconds,
            nodePollIntervalMs,
          ),
        heal: nothingToHeal,
      }
    },
  },
  {
    ...faultDefaults,
    name: 'latency',
    description: 'every byte between nodes takes longer',
    leavesNodesWorking: true,
    canRunInBackground: true,
    begin: async (targets) => {
      const latencyMs = targets.randomBetween(10, 120)
      return slowLinks(targets, targets.nodeOrder, {
        latencyMs,
        jitterMs: latencyMs >> 2,
        bytesPerSecond: Number.POSITIVE_INFINITY,
      })
    },
  },
  {
    ...faultDefaults,
    name: 'jitter',
    description: 'what goes to and from a minority arrives unevenly, up to longer than a heartbeat',
    canRunInBackground: true,
    begin: async (targets) => {
      const jitterMs = targets.randomBetween(50, 400)
      return slowLinks(targets, targets.pickMinority(), {
        latencyMs: 1,
        jitterMs,
        bytesPerSecond: Number.POSITIVE_INFINITY,
      })
    },
  },
  {
    ...faultDefaults,
    name: 'trickle',
    description: 'the links of a minority carry a few kilobytes a second',
    canRunInBackground: true,
    begin: async (targets) => {
      const bytesPerSecond = targets.randomBetween(4, 64) * 1024
      return slowLinks(targets, targets.pickMinority(), { latencyMs: 0, jitterMs: 0, bytesPerSecond })
    },
  },
]

function cutBothDirections(
  { cluster }: FaultTargets,
  one: string,
  other: string,
  cutMode: 'held' | 'refused',
): void {
  cluster.mesh.cut(one, other, cutMode)
  cluster.mesh.cut(other, one, cutMode)
}

/** Applies a latency or bandwidth limit to all links of these nodes, in both directions. */
function slowLinks(targets: FaultTargets, nodes: readonly string[], quality: LinkQuality): InjectedFault {
  for (const from of targets.nodeOrder) {
    for (const to of targets.nodeOrder) {
      if (from !== to && (nodes.includes(from) || nodes.includes(to)))
        targets.cluster.mesh.setLinkQuality(from, to, quality)
    }
  }
  const bandwidthText = Number.isFinite(quality.bytesPerSecond)
    ? `carry ${quality.bytesPerSecond / 1024} KiB/s`
    : ''
  const delayText =
    quality.latencyMs + quality.jitterMs > 0
      ? `are delayed by ${quality.latencyMs}–${quality.latencyMs + quality.jitterMs} ms`
      : ''
  const affectedText =
    nodes.length === targets.nodeOrder.length ? 'all links' : `the links of ${nodes.join(', ')}`
  return injectedNetworkFault(targets, nodes, `${affectedText} ${delayText}${bandwidthText}`)
}

function injectedNetworkFault(
  { cluster }: FaultTargets,
  nodes: readonly string[],
  description: string,
): InjectedFault {
  return { description, nodes, heal: async () => cluster.mesh.heal() }
}
