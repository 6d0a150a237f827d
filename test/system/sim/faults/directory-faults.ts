// Faults that operators or their volumes cause in a data directory: the log is lost, the directory comes back
// empty, or it is replaced by an older copy.

import { idsOf, type Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'

/**
 * Stops the machine if it is running, changes its directory, and schedules a restart. An already stopped
 * machine restarts no later than it would have.
 */
async function whileStopped(cluster: Cluster, machine: Machine, change: () => unknown): Promise<void> {
  if (machine.isRunning) await machine.crash()
  await change()
  cluster.startLater(machine)
}

/** Empties a node's data directory, except for its peer key. */
export async function empty(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = cluster.dataFaultVictim(random)
  if (machine === undefined || !cluster.dataFaults.allows(machine, 'emptied')) return undefined
  cluster.noteDataFault(machine, 'emptied')
  await whileStopped(cluster, machine, () => machine.format())
  return machine.id
}

/** Deletes all files of a node's log, so that not even a header identifies the node. */
export async function loseLog(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = cluster.dataFaultVictim(random)
  if (machine === undefined || !cluster.dataFaults.allows(machine, 'lost log')) return undefined
  // Without a state, the directory would count as emptied.
  if (machine.liveState === undefined) return undefined
  cluster.noteDataFault(machine, 'lost log')
  await whileStopped(cluster, machine, () => removeLog(machine))
  return machine.id
}

export function removeLog({ disk }: Machine): void {
  for (const path of disk.filesBelow('/data/log')) disk.loseFile(path)
}

/**
 * Replaces a node's directory with an older copy, if the other members can notice that. Otherwise it saves a
 * copy for a later fault.
 */
export async function putBack(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { dataFaults, observer } = cluster
  const machine = cluster.dataFaultVictim(random)
  if (machine === undefined) return undefined
  const noticed = cluster.copiesOf(machine).flatMap((copy) => {
    const index = observer.logs.registrationAfter(machine, copy.starts)
    if (index === undefined) return []
    const evidence = { index, configuration: copy.configuration }
    return dataFaults.allows(machine, 'older copy', evidence) ? [{ copy, evidence }] : []
  })
  if (noticed.length === 0) {
    await cluster.copy(machine)
    return undefined
  }
  const { copy, evidence } = random.pick(noticed)
  cluster.noteDataFault(machine, 'older copy', evidence)
  await whileStopped(cluster, machine, () => machine.putBack(copy.directory))
  return `${machine.id} as it was at ${Math.round(copy.at)}`
}

/** Replaces a node's directory with any older copy, and declares it as restored. */
export async function restore(cluster: Cluster, random: Random): Promise<string | undefined> {
  const machine = cluster.dataFaultVictim(random)
  if (machine === undefined || !cluster.dataFaults.allows(machine, 'older copy')) return undefined
  const copies = cluster.copiesOf(machine)
  if (copies.length === 0 || random.happens(0.3)) {
    await cluster.copy(machine)
    return undefined
  }
  const copy = random.pick(copies)
  cluster.noteDataFault(machine, 'older copy')
  machine.restoredLabel = `at ${cluster.world.now}`
  await whileStopped(cluster, machine, () => machine.putBack(copy.directory))
  return `${machine.id} as it was at ${Math.round(copy.at)}`
}

/**
 * Wipes the disks of all initial members but one, including the initiator, while the remaining member is
 * unreachable. The cluster then needs its operator, and must give no wrong answer in the meantime. See
 * `Plan.wipesMostDisks`.
 */
export async function wipeMost(cluster: Cluster): Promise<string | undefined> {
  const { initialMembers, world, dataFaults } = cluster
  const spared = initialMembers.findLast((machine) => !dataFaults.has(machine))
  if (spared === undefined) return undefined
  const { running } = cluster
  for (const machine of running) await machine.crash()
  const wiped = initialMembers.filter((machine) => machine !== spared)
  for (const machine of wiped) {
    cluster.noteDataFault(machine, 'emptied')
    await whileStopped(cluster, machine, () => machine.format())
  }
  for (const machine of running) world.after(1500, () => cluster.startLater(machine))
  return idsOf(wiped)
}
