// The steps that schedules with wrong clocks share (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import type { FixedExpiry } from '../../../src/store/model/commands.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster, SimulatedClusterOptions } from '../../support/simulated-cluster.ts'
import { makeLeader, startScheduleCluster, unlessRefused } from './steps.ts'

export const minute = 60_000
export const hour = 60 * minute

/** Starts a cluster that has run for over a minute, and that n2 leads if it has an n2. */
export async function startAgedCluster(
  options: Partial<SimulatedClusterOptions> = {},
): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster(options)
  await delay(62_000)
  if (cluster.ids.includes('n2')) await makeLeader(cluster, 'n2')
  await delay(2000)
  return cluster
}

/** Sets the clocks of some machines, by default of all, this far ahead of the true time. */
export function setClocks(cluster: SimulatedCluster, aheadMs: number, ids = cluster.ids): void {
  for (const id of ids) cluster.machine(id).clockOffsetMs = aheadMs
}

export function cutOff(cluster: SimulatedCluster, id: string): void {
  cluster.partition(
    [id],
    cluster.ids.filter((other) => other !== id),
  )
}

/** Writes a key through n1, and returns when the attempt that succeeded was sent. */
export function writeExpiring(
  cluster: SimulatedCluster,
  key: string,
  ttl: number | FixedExpiry,
): Promise<number> {
  const attempt = async () => {
    const sentAt = performance.now()
    return (await unlessRefused(cluster.change('n1', { type: 'set', key, value: 'v', ttl }, 1000))) && sentAt
  }
  return eventually('a write through n1', attempt, 60, 50)
}

/** Whether a linearizable read at a node finds the key. */
export async function hasKey(cluster: SimulatedCluster, id: string, key: string): Promise<boolean> {
  const attempt = () => unlessRefused(cluster.read(id, key, 1000).then((item) => ({ item })))
  return (await eventually(`a read at ${id}`, attempt, 60, 50)).item !== undefined
}

/** Writes a key, runs `meanwhile`, and returns how many milliseconds pass until a read at n1 misses the key. */
export async function lifetimeOf(
  cluster: SimulatedCluster,
  ttl: number | FixedExpiry,
  meanwhile?: () => Promise<unknown>,
): Promise<number> {
  const sentAt = await writeExpiring(cluster, 'lock', ttl)
  await meanwhile?.()
  while (await hasKey(cluster, 'n1', 'lock')) await delay(100)
  return performance.now() - sentAt
}
