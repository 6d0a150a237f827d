// Disk faults: disks are slow, hang, fail, fill up, or come back empty.

import { idsOf } from '../../src/testing/simulator/machine.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import type { DiskCall } from '../../src/testing/simulator/storage/memory-disk.ts'
import { isValueFile } from '../../src/testing/simulator/storage/value-files.ts'
import type { Cluster } from './cluster.ts'

export function slowDisk(cluster: Cluster, chance: Random): string {
  const machine = chance.pick(cluster.machines)
  machine.slowness = chance.pick([1, 10, 50, 200])
  return `${machine.id} ${machine.slowness}-fold`
}

export function hangDisk(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  if (machine === undefined) return undefined
  const ms = chance.pick([100, 500, 1500, 4000])
  const release = machine.disk.hold(chance.pick(['write', 'write', 'syncDirectory']))
  cluster.world.after(ms, release)
  return `${machine.id} for ${ms} ms`
}

export function failDisk(cluster: Cluster, chance: Random, call: 'sync' | 'write'): string | undefined {
  const machine = cluster.victim(chance)
  if (machine === undefined || machine.harm !== undefined) return undefined
  machine.expectsDiskErrors = true
  machine.disk.fail({ call, code: 'EIO', path: '.wal', skip: chance.below(4) })
  return machine.id
}

/** The disk is almost full for a while. */
export function fillDisk(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  if (machine === undefined || machine.harm !== undefined) return undefined
  const { disk } = machine
  machine.expectsDiskErrors = true
  disk.capacity = disk.used + chance.below(4096)
  cluster.world.after(chance.pick([50, 500, 2000]), () => {
    disk.capacity = Number.POSITIVE_INFINITY
  })
  return machine.id
}

export function failLevel(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  const state = machine?.liveState?.state
  if (machine === undefined || state === undefined) return undefined
  machine.expectsDiskErrors = true
  const code = chance.pick<'ENOSPC' | 'EIO'>(['ENOSPC', 'EIO'])
  state.failWrite(1 + chance.below(4), code)
  return `${machine.id} with ${code}`
}

export async function wipe(cluster: Cluster, chance: Random): Promise<string | undefined> {
  const machine = cluster.victim(chance)
  if (machine === undefined || !cluster.mayHarm(machine)) return undefined
  await machine.crash()
  await machine.format()
  cluster.harm(machine, 'lost log')
  cluster.startLater(machine)
  return machine.id
}

/**
 * All founders but one lose their disks, among them the first one, while the remaining one cannot be reached. No
 * cluster can recover from that, and none may invent an answer: see `Plan.isDoomed`.
 */
export async function wipeMost(cluster: Cluster): Promise<string | undefined> {
  const { founders, world } = cluster
  const spared = founders.findLast(({ harm }) => harm === undefined)
  if (spared === undefined) return undefined
  for (const machine of cluster.running) await machine.crash()
  const wiped = founders.filter((machine) => machine !== spared)
  for (const machine of wiped) {
    // It may have been started while another node's disk was being emptied.
    if (machine.isRunning) await machine.crash()
    await machine.format()
    cluster.harm(machine, 'lost log')
    cluster.startLater(machine)
  }
  world.after(1500, () => cluster.startLater(spared))
  return idsOf(wiped)
}

/** The log works, but the state does not: either LevelDB or the syncs of the value files hang. */
export function hangState(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  const state = machine?.liveState?.state
  if (machine === undefined || state === undefined) return undefined
  const ms = chance.pick([300, 1500, 5000])
  const isLevel = chance.happens(0.5)
  cluster.world.after(ms, isLevel ? state.hang() : machine.disk.hold('sync', { path: '.values' }))
  return `${isLevel ? 'LevelDB' : 'value files'} of ${machine.id} for ${ms} ms`
}

export function failValueFile(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  if (machine === undefined || machine.harm !== undefined) return undefined
  const call = chance.pick<DiskCall>(['write', 'sync', 'sync', 'remove'])
  machine.expectsDiskErrors = true
  machine.disk.fail({ call, code: 'EIO', path: '.values', skip: chance.below(3) })
  return `${call} of ${machine.id}`
}

/** The process or the power ends within a few calls after a value file is created, synced or removed. */
export function endAtValueFile(cluster: Cluster, chance: Random): string | undefined {
  const machine = cluster.victim(chance)
  if (machine === undefined) return undefined
  const how = chance.pick<'process' | 'power'>(['process', 'power', 'power'])
  const trigger = chance.pick<DiskCall>(['open', 'sync', 'close', 'remove'])
  const end = () => {
    if (!cluster.isHealed && cluster.stoppable.includes(machine)) void cluster.crash(machine, how)
  }
  machine.ambush(chance.below(4), end, (call, path) => call === trigger && isValueFile(path))
  return `${machine.id} by ${how} after ${trigger}`
}
