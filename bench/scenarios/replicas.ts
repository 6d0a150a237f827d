// What read replicas cost the leader. The load has a fixed shape, because replicas on the same cores would otherwise change its batches.

import { randomBytes } from 'node:crypto'
import type { Bench, Group } from '../bench.ts'
import { keyName } from '../loads/keys.ts'
import { type GrowingCluster, startGrowing } from '../systems/growing.ts'

const replicas = 4

/** One transaction after the other, so that each is one log entry. */
const loads = [
  { name: 'an entry with one key of 256 bytes', keys: 1, valueBytes: 256, entries: 300 },
  { name: 'an entry with 100 keys of 256 bytes', keys: 100, valueBytes: 256, entries: 60 },
  { name: 'an entry with 1 MiB', keys: 1, valueBytes: 2 ** 20, entries: 6 },
] as const

/** Microseconds of the leader's main thread for each entry. */
async function measure({ cluster, client }: GrowingCluster, load: (typeof loads)[number]): Promise<number> {
  const pairs = Array.from(
    { length: load.keys },
    (_, at) => [`${load.valueBytes}/${keyName(at)}`, randomBytes(load.valueBytes)] as const,
  )
  const leader = await cluster.leader()
  const before = await cluster.mainThreadSeconds(leader)
  for (let count = 0; count < load.entries; count++) await client.store('default').setMany(pairs)
  return (((await cluster.mainThreadSeconds(leader)) - before) / load.entries) * 1e6
}

async function run({ systems: [trivet], rounds, record }: Bench): Promise<void> {
  if (trivet === undefined) return
  await using growing = await startGrowing(trivet, { spares: replicas })
  const measureAll = async (count: number) => {
    for (const load of loads) {
      const figures = { mainThread: await measure(growing, load) }
      record({ group: 'replicas', scenario: `${load.name}, ${count} replicas`, system: trivet.name, figures })
    }
  }
  for (const load of [...loads, ...loads]) await measure(growing, load)
  // Before and after, because the leader gets faster while V8 compiles.
  await measureAll(0)
  const ids: string[] = []
  while (ids.length < replicas) ids.push(await growing.addReplica())
  await growing.cluster.ready()
  for (let round = 0; round < rounds; round++) await measureAll(replicas)
  for (const id of ids) await growing.client.removeMember(id)
  await measureAll(0)
}

export const readReplicas: Group = { name: 'replicas', title: 'What read replicas cost the leader', run }
