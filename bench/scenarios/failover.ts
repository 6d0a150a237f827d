// Measures how long writes fail after the leader is killed or frozen.

import { Agent } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import type { Bench, Group } from '../bench.ts'
import { keyName } from '../loads/keys.ts'
import type { Cluster } from '../systems/cluster.ts'
import { exchange, isDone } from '../systems/http.ts'
import { runInterleaved } from './rounds.ts'

/** The interval between writes. Each write goes to the next node, without waiting for earlier answers. */
const everyMs = 10
/** The timeout of one write. It does not add to the measured time, because other writes are in flight. */
const maxWaitMs = 1000
const longestMs = 60_000
/** Election timeouts are random, so the median of a few trials is noise. */
const fullTrials = 30

/** Returns the milliseconds from `strike` until one of these nodes acknowledges a later write. */
async function untilNextWrite(cluster: Cluster, ids: readonly string[], strike: () => void): Promise<number> {
  const agent = new Agent({ keepAlive: true })
  const request = cluster.layout.put(keyName(0), Buffer.alloc(256, 1))
  const { promise, resolve } = Promise.withResolvers<number>()
  strike()
  const struck = performance.now()
  const one = async (number: number): Promise<void> => {
    const url = cluster.url(ids[number % ids.length] ?? '')
    const answer = await exchange(url, request, { timeoutMs: maxWaitMs, agent })
    if (isDone(answer)) resolve(performance.now() - struck)
  }
  // Failed writes are expected, and the next write is already in flight.
  const send = (number: number) => void one(number).catch(() => undefined)
  let sent = 0
  send(sent++)
  const timer = setInterval(() => send(sent++), everyMs)
  const took = await Promise.race([promise, delay(longestMs, undefined, { ref: false })])
  clearInterval(timer)
  agent.destroy()
  if (took !== undefined) return took
  throw new Error(`${cluster.engine.name} acknowledged no write for ${longestMs / 1000} s.`)
}

/** Waits until all nodes serve, a leader is known, and each node has acknowledged a write. */
async function whole(cluster: Cluster): Promise<void> {
  await cluster.ready()
  await cluster.leader()
  for (const url of cluster.urls) {
    const answer = await exchange(url, cluster.layout.put(keyName(1), Buffer.alloc(256, 2)), {
      timeoutMs: 30_000,
    })
    if (!isDone(answer)) throw new Error(`${cluster.engine.name} answered ${answer.status}: ${answer.body}`)
  }
}

export async function strikeLeader(
  bench: Bench,
  cluster: Cluster,
  by: 'SIGKILL' | 'SIGSTOP',
  group = 'failover',
): Promise<void> {
  await whole(cluster)
  const leader = await cluster.leader()
  const others = cluster.ids.filter((id) => id !== leader)
  const milliseconds = await untilNextWrite(cluster, others, () => cluster.signal(leader, by))
  if (by === 'SIGSTOP') cluster.signal(leader, 'SIGCONT')
  else {
    await cluster.restart(leader, by)
    await cluster.ready()
  }
  const scenario = by === 'SIGKILL' ? 'the leader killed (SIGKILL)' : 'the leader hung (SIGSTOP)'
  bench.record({ group, scenario, system: cluster.engine.name, figures: { milliseconds } })
}

/** Measures one `set` of a program whose leader has just frozen. The SDK sends its writes to the leader. */
async function freezeLeaderOfSdk(bench: Bench, cluster: Cluster): Promise<void> {
  await whole(cluster)
  const target = cluster.layout.client(cluster.urls)
  if (target.type !== 'trivet') return
  const sdk: typeof import('../../src/sdk/index.ts') = await import(target.sdk)
  await using client = sdk.connect({ endpoints: [...target.endpoints], token: target.token })
  const write = () => client.store('default').set(keyName(0), Buffer.alloc(256, 1))
  // The client learns from its first calls where the leader is.
  for (let count = 0; count < 20; count++) await write()
  const leader = await cluster.leader()
  cluster.signal(leader, 'SIGSTOP')
  const struck = performance.now()
  await write().finally(() => cluster.signal(leader, 'SIGCONT'))
  const figures = { milliseconds: performance.now() - struck }
  const scenario = 'the leader hung (SIGSTOP), a set of the SDK'
  bench.record({ group: 'failover', scenario, system: cluster.engine.name, figures })
}

export const failover: Group = {
  name: 'failover',
  title: 'From the loss of the leader to the next acknowledged write',
  runShared: async (bench, clusters) => {
    const [kills, hangs] = bench.quick ? [bench.rounds, 0] : [fullTrials, fullTrials]
    await runInterleaved(clusters, kills, (cluster) => strikeLeader(bench, cluster, 'SIGKILL'))
    await runInterleaved(clusters, hangs, (cluster) => strikeLeader(bench, cluster, 'SIGSTOP'))
    const trivets = clusters.filter(({ engine }) => engine.isTrivet)
    await runInterleaved(trivets, hangs, (cluster) => freezeLeaderOfSdk(bench, cluster))
    for (const cluster of clusters) await whole(cluster)
  },
}
