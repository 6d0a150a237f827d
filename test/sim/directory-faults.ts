// What operators and their volumes do to a data directory: it loses its log, comes back empty, or goes back to an older copy.

import { idsOf, type Machine } from '../../src/testing/simulator/machine.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import type { Cluster } from './cluster.ts'
import { hasWrongState } from './harms.ts'

/** Stops the machine if it runs, and changes its directory. A machine that was stopped comes back when it would have anyway, or sooner. */
async function whileStopped(cluster: Cluster, machine: Machine, change: () => unknown): Promise<void> {
  if (machine.isRunning) await machine.crash()
  await change()
  cluster.startLater(machine)
}

/** The directory is emptied, except for the key. */
export async function empty(cluster: Cluster, chance: Random): Promise<string | undefined> {
  const machine = cluster.scapegoat(chance)
  if (machine === undefined || !cluster.harms.allows(machine, 'emptied')) return undefined
  cluster.harm(machine, 'emptied')
  await whileStopped(cluster, machine, () => machine.format())
  return machine.id
}

/** All files of the log vanish, so that not even a header tells what the node was. */
export async function loseLog(cluster: Cluster, chance: Random): Promise<string | undefined> {
  const machine = cluster.scapegoat(chance)
  if (machine === undefined || !cluster.harms.allows(machine, 'lost log')) return undefined
  const { disk } = machine
  // Without a state, the directory would count as emptied.
  if (machine.liveState === undefined) return undefined
  cluster.harm(machine, 'lost log')
  await whileStopped(cluster, machine, () => {
    for (const path of disk.filesBelow('/data/log')) disk.lose(path)
  })
  return machine.id
}

/** Puts back a copy of the directory, if the others can notice that. Otherwise it makes a copy for later. */
export async function putBack(cluster: Cluster, chance: Random): Promise<string | undefined> {
  const { harms, observer } = cluster
  const machine = cluster.scapegoat(chance)
  if (machine === undefined) return undefined
  const noticed = cluster.copiesOf(machine).flatMap((copy) => {
    const index = observer.logs.registrationAfter(machine, copy.starts)
    if (index === undefined) return []
    const evidence = { index, configuration: copy.configuration }
    return harms.allows(machine, 'older copy', evidence) ? [{ copy, evidence }] : []
  })
  if (noticed.length === 0) {
    await cluster.copy(machine)
    return undefined
  }
  const { copy, evidence } = chance.pick(noticed)
  cluster.harm(machine, 'older copy', evidence)
  await whileStopped(cluster, machine, () => machine.putBack(copy.directory))
  return `${machine.id} as it was at ${Math.round(copy.at)}`
}

/** Puts back any copy of the directory, and tells the node so. */
export async function restore(cluster: Cluster, chance: Random): Promise<string | undefined> {
  const machine = cluster.scapegoat(chance)
  if (machine === undefined || !cluster.harms.allows(machine, 'older copy')) return undefined
  const copies = cluster.copiesOf(machine)
  if (copies.length === 0 || chance.happens(0.3)) {
    await cluster.copy(machine)
    return undefined
  }
  const copy = chance.pick(copies)
  cluster.harm(machine, 'older copy')
  machine.restored = `at ${cluster.world.now}`
  await whileStopped(cluster, machine, () => machine.putBack(copy.directory))
  return `${machine.id} as it was at ${Math.round(copy.at)}`
}

/**
 * If too few right states are witnesses to outvote a wrong one, an operator does what the alarm says, and empties the wrong member.
 * Returns false if the cluster could not withstand that.
 */
export async function settleDispute(cluster: Cluster): Promise<boolean> {
  const { machines, harms, observer } = cluster
  const { members, voters } = observer.committedConfiguration
  const wrong = machines.find((machine) => members.includes(machine.peer) && hasWrongState(machine))
  // A member that needs a snapshot gets none during the dispute.
  const base = Math.max(...machines.map(({ node }) => node?.status?.baseIndex ?? 0))
  const witnesses = machines.filter(
    (machine) =>
      voters.includes(machine.peer) &&
      machine.node?.unreadiness().length === 0 &&
      (machine.node.status?.appliedIndex ?? 0) >= base &&
      !hasWrongState(machine) &&
      !machine.disk.hasFile('/data/copied'),
  )
  if (wrong === undefined || witnesses.length * 2 > voters.length) return true
  if (!harms.allows(wrong, 'emptied')) return false
  cluster.world.transcript.write(`an operator empties ${wrong.id}`)
  cluster.count('disputes that an operator ends')
  cluster.harm(wrong, 'emptied')
  await whileStopped(cluster, wrong, () => wrong.format())
  return true
}

/**
 * All founders but one lose their disks, among them the first one, while the remaining one cannot be reached. No
 * cluster can recover from that, and none may invent an answer: see `Plan.isDoomed`.
 */
export async function wipeMost(cluster: Cluster): Promise<string | undefined> {
  const { founders, world, harms } = cluster
  const spared = founders.findLast((machine) => !harms.has(machine))
  if (spared === undefined) return undefined
  for (const machine of cluster.running) await machine.crash()
  const wiped = founders.filter((machine) => machine !== spared)
  for (const machine of wiped) {
    cluster.harm(machine, 'emptied')
    await whileStopped(cluster, machine, () => machine.format())
  }
  world.after(1500, () => cluster.startLater(spared))
  return idsOf(wiped)
}
