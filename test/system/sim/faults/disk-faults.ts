// The simulator's disk faults: disks that are slow, hang, fail or fill up.

import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { DiskCall } from '../../../../src/testing/simulator/storage/memory-disk.ts'
import { isValueFile } from '../../../../src/testing/simulator/storage/value-files.ts'
import type { Cluster } from '../cluster.ts'

export function slowDisk(cluster: Cluster, random: Random): string {
  const machine = random.pick(cluster.machines)
  machine.diskLatencyFactor = random.pick([1, 10, 50, 200])
  return `${machine.id} ${machine.diskLatencyFactor}-fold`
}

export function hangDisk(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const ms = random.pick([100, 500, 1500, 4000])
  const release = machine.disk.hang(random.pick(['write', 'write', 'syncDirectory']))
  cluster.world.after(ms, release)
  return `${machine.id} for ${ms} ms`
}

export function failDisk(cluster: Cluster, random: Random, call: 'sync' | 'write'): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  machine.expectsDiskErrors = true
  machine.disk.fail({ call, code: 'EIO', path: '.wal', skip: random.below(4) })
  return machine.id
}

/** Leaves a machine's disk almost full for a while. */
export function fillDisk(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const { disk } = machine
  machine.expectsDiskErrors = true
  disk.capacity = disk.usedBytes + random.below(4096)
  cluster.world.after(random.pick([50, 500, 2000]), () => {
    disk.capacity = Number.POSITIVE_INFINITY
  })
  return machine.id
}

export function failLevel(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  const state = machine?.liveState?.state
  if (machine === undefined || state === undefined) return undefined
  machine.expectsDiskErrors = true
  const code = random.pick<'ENOSPC' | 'EIO'>(['ENOSPC', 'EIO'])
  state.failWrite(1 + random.below(4), code)
  return `${machine.id} with ${code}`
}

/**
 * Makes a node's state hang while its log keeps working. Either LevelDB or the syncs of the value files hang.
 */
export function hangState(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  const state = machine?.liveState?.state
  if (machine === undefined || state === undefined) return undefined
  const ms = random.pick([300, 1500, 5000])
  const isLevel = random.happens(0.5)
  cluster.world.after(ms, isLevel ? state.hang() : machine.disk.hang('sync', { path: '.values' }))
  return `${isLevel ? 'LevelDB' : 'value files'} of ${machine.id} for ${ms} ms`
}

export function failValueFile(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const call = random.pick<DiskCall>(['write', 'sync', 'sync', 'remove'])
  machine.expectsDiskErrors = true
  machine.disk.fail({ call, code: 'EIO', path: '.values', skip: random.below(3) })
  return `${call} of ${machine.id}`
}

/**
 * Kills the process or cuts the power within a few disk calls after a value file is opened, synced, closed or
 * removed.
 */
export function crashAtValueFile(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const how = random.pick<'process' | 'power'>(['process', 'power', 'power'])
  const trigger = random.pick<DiskCall>(['open', 'sync', 'close', 'remove'])
  const end = () => {
    if (!cluster.isHealed && cluster.stoppable.includes(machine)) void cluster.crash(machine, how)
  }
  machine.armDiskTrap(random.below(4), end, (call, path) => call === trigger && isValueFile(path))
  return `${machine.id} by ${how} after ${trigger}`
}
