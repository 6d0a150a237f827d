// What must not get worse from one release to the next: one caller, failover and memory.

import type { Bench, Group } from '../bench.ts'
import { fill } from '../loads/fill.ts'
import type { Cluster } from '../systems/cluster.ts'
import { strikeLeader } from './failover.ts'
import { runPhases } from './peers.ts'
import { measureMemory, takeTurns, targetRounds, usual, withClusters } from './turns.ts'

const group = 'release'

/** Every turn warms the nodes up further. */
const maxWarmUpSeconds = 8

async function measureOneCaller(bench: Bench, cluster: Cluster, isFirst: boolean): Promise<void> {
  const warmUp = (['set', 'get'] as const).map((operation) => ({
    operation,
    concurrency: 4,
    seconds: Math.min(bench.warmUpSeconds, maxWarmUpSeconds) / 2,
  }))
  const phases = (['set', 'get'] as const).flatMap((operation) => {
    const seconds = operation === 'set' ? bench.seconds : bench.seconds / 2
    return [
      { operation, concurrency: 1, seconds: seconds / 4 },
      { operation, concurrency: 1, seconds, scenario: `${operation}, 1 at a time` },
    ]
  })
  await runPhases(bench, cluster, isFirst ? [...warmUp, ...phases] : phases, group)
  const megabytes = Math.max(...(await cluster.residentMegabytes()))
  const scenario = 'resident memory of the largest node, after each round'
  bench.record({ group, scenario, system: cluster.engine.name, figures: { megabytes } })
}

async function run(bench: Bench): Promise<void> {
  if (bench.releasePair === undefined) return
  const rounds = targetRounds(bench)
  await withClusters({ ...bench, systems: bench.releasePair }, 3, async (clusters) => {
    await measureMemory(bench, clusters, { group, scenario: 'resident memory, idle, just started' })
    for (const cluster of clusters)
      await fill(cluster, { from: 0, to: usual.keys, valueBytes: usual.valueBytes })
    await takeTurns(clusters, rounds, (cluster, round) => measureOneCaller(bench, cluster, round === 0))
    await takeTurns(clusters, rounds, (cluster) => strikeLeader(bench, cluster, 'SIGKILL', group))
  })
}

export const release: Group = {
  name: group,
  title: 'Beside a release: one caller of the SDK, failover and memory, with 10,000 keys',
  run,
}
