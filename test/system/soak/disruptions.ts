// The disruptions of the soak test, in a fixed cycle: restarts, failovers and replaced members. One node, the
// survivor, is never stopped, and leads for about half of each cycle.

import assert from 'node:assert/strict'
import { perfectLink } from '../../../src/testing/chaos/cluster/proxy.ts'
import { FaultTargets } from '../../../src/testing/chaos/faults/fault.ts'
import { memberFaults } from '../../../src/testing/chaos/faults/members.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import type { ProcessCluster } from '../../support/process-cluster.ts'
import { survivor } from './measures.ts'
import { maxDisruptionSeconds } from './outages.ts'

/** Performs a disruption, and resolves with its description. */
type Disruption = (cluster: ProcessCluster, random: Random) => Promise<string>

/** The link between two nodes, with a round trip of 20 ms. */
const link = { ...perfectLink, latency: 10 }

/** Adds latency to all links, including those of the node that will be added next. */
export function delayLinks(cluster: ProcessCluster): void {
  const next = `n${Math.max(...cluster.ids.map((id) => Number(id.slice(1)))) + 1}`
  const ids = [...cluster.ids, next]
  for (const from of ids) for (const to of ids) cluster.mesh.setLinkQuality(from, to, link)
}

function otherNode(cluster: ProcessCluster, random: Random): string {
  return random.pick(cluster.ids.filter((id) => id !== survivor))
}

async function makeLeader(cluster: ProcessCluster, node: string): Promise<void> {
  let response = 'no response'
  const leads = async (): Promise<boolean> => {
    if ((await cluster.knownLeader()) === node) return true
    const headers = { 'content-type': 'application/json' }
    const request = { method: 'POST', headers, body: JSON.stringify({ to: node }) }
    response = await (await cluster.fetch(survivor, '/v1/cluster/leader', request)).text()
    return false
  }
  await eventually(() => `${node} to lead (${response})`, leads, maxDisruptionSeconds, 500)
}

function restart(role: 'leader' | 'follower', how: 'stop' | 'kill'): Disruption {
  return async (cluster, random) => {
    const node = otherNode(cluster, random)
    await makeLeader(cluster, role === 'leader' ? node : survivor)
    if (how === 'kill') await cluster.kill(node)
    else await cluster.stop(node, maxDisruptionSeconds)
    cluster.start(node)
    return `${how === 'kill' ? 'killed' : 'stopped'} the ${role} ${node}, and started it again`
  }
}

/** Replaces a member by a node with the same name (`wipe`) or with a new name and address (`members`). */
function replace(name: 'wipe' | 'members'): Disruption {
  return async (cluster, random) => {
    await makeLeader(cluster, survivor)
    let targets: FaultTargets
    do
      targets = await FaultTargets.choose(cluster, {
        fault: name,
        seed: random.below(2 ** 31),
        targetsLeader: false,
      })
    while (targets.victim === survivor)
    const fault = memberFaults.find((candidate) => candidate.name === name) ?? assert.fail()
    const effect = await fault.begin(targets)
    await effect.heal()
    delayLinks(cluster)
    return effect.description
  }
}

const handOver: Disruption = async (cluster, random) => {
  const node = otherNode(cluster, random)
  await makeLeader(cluster, node)
  return `${node} took over the leadership`
}

export const disruptions: readonly Disruption[] = [
  restart('follower', 'kill'),
  restart('leader', 'kill'),
  replace('members'),
  handOver,
  restart('follower', 'stop'),
  restart('leader', 'stop'),
  replace('wipe'),
  handOver,
]
