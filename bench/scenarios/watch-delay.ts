// How long a write takes to reach a watcher: 20 PUTs a second at the leader, and a stream at each node.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import type { Bench, Group } from '../bench.ts'
import { percentile } from '../statistics.ts'
import type { Cluster } from '../systems/cluster.ts'
import { exchange, isDone } from '../systems/http.ts'
import { runInterleaved, targetRounds } from './rounds.ts'

const group = 'watch-delay'
const key = 'watched/delay'

/** Long enough for a cluster to fall idle, so that no later message carries the news of a commit. */
const everyMs = 50
const maxWaitMs = 10_000

async function openStream(cluster: Cluster, id: string, stack: DisposableStack): Promise<IncomingMessage> {
  const { method, path, headers, body } = cluster.layout.watch(key)
  const sent = request(new URL(path, cluster.url(id)), { method, headers, agent: false }).end(body)
  const [stream]: IncomingMessage[] = await once(sent, 'response')
  stack.defer(() => stream?.destroy())
  if (stream?.statusCode !== 200)
    throw new Error(`${cluster.engine.name} refused a watch: ${stream?.statusCode}`)
  return stream.setEncoding('latin1').resume()
}

/** The time at which the value shows in the stream. Both systems send bytes as base64. */
async function arrival(stream: IncomingMessage, value: Buffer): Promise<number> {
  const signal = AbortSignal.timeout(maxWaitMs)
  const { promise, resolve, reject } = Promise.withResolvers<number>()
  const wanted = value.toString('base64')
  let received = ''
  const look = (text: string) => {
    received += text
    if (received.includes(wanted)) resolve(performance.now())
  }
  signal.onabort = () => reject(new Error(`A watcher got no event within ${maxWaitMs / 1000} s.`))
  stream.on('data', look)
  return promise.finally(() => stream.off('data', look))
}

async function measure(bench: Bench, cluster: Cluster, counts: boolean): Promise<void> {
  using stack = new DisposableStack()
  const leader = await cluster.leader()
  const streams = await Promise.all(cluster.ids.map((id) => openStream(cluster, id, stack)))
  const atLeader: number[] = []
  const atLast: number[] = []
  for (const until = performance.now() + bench.seconds * 2000; performance.now() < until;) {
    const value = randomBytes(256)
    const arrivals = Promise.all(streams.map((stream) => arrival(stream, value)))
    const begun = performance.now()
    const put = exchange(cluster.url(leader), cluster.layout.put(key, value)).then((reply) => {
      if (!isDone(reply)) throw new Error(`${cluster.engine.name} answered ${reply.status}: ${reply.body}`)
    })
    const [times] = await Promise.all([arrivals, put])
    atLeader.push((times[cluster.ids.indexOf(leader)] ?? Number.NaN) - begun)
    atLast.push(Math.max(...times) - begun)
    await delay(Math.max(0, begun + everyMs - performance.now()))
  }
  if (!counts) return
  const scenarios = { 'a watcher at the leader': atLeader, 'the last of a watcher at each node': atLast }
  for (const [scenario, delays] of Object.entries(scenarios)) {
    const sorted = Float64Array.from(delays).sort()
    const figures = { p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99) }
    bench.record({ group, scenario, system: cluster.engine.name, figures })
  }
}

export const watchDelay: Group = {
  name: group,
  title: 'From a PUT of 256 bytes at the leader to its event, at 20 writes a second',
  // Round 0 warms up.
  runShared: (bench, clusters) =>
    runInterleaved(clusters, targetRounds(bench) + 1, (cluster, round) => measure(bench, cluster, round > 0)),
}
