// Incidents that look like a loss of data, although all data exists. Harmless steps end each of them, so a
// harmful step of the operator fails the run.

import { idsOf } from '../../../../src/testing/simulator/machine.ts'
import { type Incident, join, type Setting, votersOf } from './incidents.ts'

export const mishaps: ReadonlyMap<string, Incident> = new Map([
  ['volumes not mounted', unmountVolumes],
  ['a removed machine boots again', bootRemovedMachine],
])

/** All members crash, and so many voters start without their volumes that the others have no quorum. */
async function unmountVolumes(setting: Setting): Promise<string> {
  const { cluster, random, commands } = setting
  if (votersOf(cluster).length === 1) await join(setting, { readOnly: false })
  await cluster.world.sleep(500)
  const voters = random.shuffled(votersOf(cluster))
  const victims = voters.slice(Math.max(1, Math.floor(voters.length / 2)))
  for (const machine of cluster.intendedMembers) await machine.crash()
  // The Raft checks must stop, because the observer tracks only one log for each key.
  cluster.observer.stopChecks()
  for (const machine of victims) {
    cluster.unmountedVolumes.set(machine, await machine.copy())
    await machine.format()
  }
  for (const machine of cluster.intendedMembers) commands.start(machine)
  return idsOf(victims)
}

/**
 * A voter is replaced while it is down, and boots again much later. Then all members stop but one, whose
 * `cluster.yml` still lists the replaced voter.
 */
async function bootRemovedMachine(setting: Setting): Promise<string> {
  const { cluster, random, commands, settle } = setting
  for (let count = votersOf(cluster).length; count < 3; count++) await join(setting, { readOnly: false })
  const [removed, survivor] = random.shuffled(votersOf(cluster))
  if (removed === undefined || survivor === undefined) return 'none'
  await commands.stop(survivor)
  commands.start(survivor)
  await settle()
  await commands.stop(removed)
  await cluster.world.sleep(cluster.electionMs * 5)
  await commands.remove(removed)
  await join(setting, { readOnly: false })
  // The members refuse the removed node only once their logs have lost the entries that name it.
  const removedAt = cluster.observer.committedConfiguration.index
  const deadline = cluster.world.now + 20_000
  while ((survivor.node?.status?.baseIndex ?? 0) < removedAt && cluster.world.now < deadline) {
    await cluster.world.sleep(100)
  }
  for (const machine of cluster.intendedMembers) if (machine !== survivor) await commands.stop(machine)
  commands.start(removed)
  return removed.id
}
