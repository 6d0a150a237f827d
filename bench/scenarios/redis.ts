// The protocol of Redis: redis-benchmark at the leader, beside HTTP there, the client of etcd, and a redis-server that syncs each write.

import { join } from 'node:path'
import { freePorts } from '../../test/support/ports.ts'
import type { Bench, Group } from '../bench.ts'
import { prepare } from '../loads/keys.ts'
import { hasRedisBenchmark, type RedisFigures, type RedisLoad, runRedis } from '../loads/redis-load.ts'
import type { Cluster } from '../systems/cluster.ts'
import { ifInstalled, Server, temporaryDirectory } from '../systems/processes.ts'
import { runClient } from './clients.ts'
import { takeTurns, usual } from './turns.ts'

const pipelined = 16

function record(bench: Bench, system: string, load: RedisLoad, figures: RedisFigures): void {
  const { operation, clients, pipeline } = load
  const at = pipeline === 1 ? '' : `, ${pipeline} commands at a time`
  bench.record({ group: 'redis', scenario: `${operation}, ${clients} clients${at}`, system, figures })
}

/** The same load in the way that each system has: the protocol of Redis and HTTP, or its own client. */
async function measure(bench: Bench, cluster: Cluster, load: RedisLoad): Promise<void> {
  const { name, clientName } = cluster.engine
  const leader = await cluster.leader()
  const target = cluster.layout.redis?.get(leader)
  if (target !== undefined) record(bench, name, load, await runRedis(target, load))
  if (load.pipeline > 1) return
  const { clients, operation, seconds } = load
  if (target === undefined) {
    const { operations, p50, p99, ...run } = await runClient(cluster, {
      operation,
      concurrency: clients,
      seconds,
    })
    record(bench, clientName, load, { perSecond: operations / run.seconds, p50, p99 })
    return
  }
  const exchanges = prepare(cluster.layout, { reads: operation === 'get' ? 1 : 0, ...usual })
  const urls = [cluster.url(leader)]
  const { requests, failed, p50, p99, ...run } = await bench.tool.run({
    urls,
    exchanges,
    connections: clients,
    seconds,
  })
  record(bench, `${name}, HTTP`, load, { perSecond: (requests - failed) / run.seconds, p50, p99 })
}

/** One process that has nobody to agree with. Undefined where there is none to start. */
async function startRedis(): Promise<{ readonly server: Server; readonly port: number } | undefined> {
  if ((await ifInstalled({ command: 'redis-server', args: ['--version'] })) === undefined) return undefined
  const [port, directory] = [await freePorts(1), temporaryDirectory()]
  const durable = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', '']
  const args = ['--port', String(port), '--bind', '127.0.0.1', '--dir', directory, ...durable]
  return { server: new Server({ command: 'redis-server', args }, join(directory, 'output')), port }
}

export const redis: Group = {
  name: 'redis',
  title:
    'Through the protocol of Redis at the leader; redis-server is one process and syncs each write; 256 bytes',
  runShared: async (bench, clusters) => {
    if (!(await hasRedisBenchmark())) {
      bench.note(
        'There is no redis-benchmark on the PATH (Debian: redis-tools), so the group "redis" was left out.',
      )
      return
    }
    const single = await startRedis()
    using _ = { [Symbol.dispose]: () => single?.server.signal('SIGKILL') }
    const loads = (bench.quick ? [64] : [1, 64, 256]).flatMap((clients) =>
      [1, pipelined].map((pipeline) => ({ clients, pipeline, seconds: bench.seconds })),
    )
    // The counterpart of 256 callers of one SDK client.
    if (!bench.quick) loads.push({ clients: 1, pipeline: 256, seconds: bench.seconds })
    for (const operation of ['set', 'get'] as const) {
      for (const load of loads) {
        await takeTurns(clusters, bench.rounds, async (cluster) => {
          await measure(bench, cluster, { operation, ...load })
          if (single === undefined || cluster !== clusters[0]) return
          const target = { port: single.port, password: '' }
          record(
            bench,
            'redis-server',
            { operation, ...load },
            await runRedis(target, { operation, ...load }),
          )
        })
      }
    }
  },
}
