// Measures how many network hops a write takes to reach the watchers on all nodes, with instant disks and a
// constant network delay.

import { describe, expect, it } from 'vitest'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const hopMs = 0.25
const tickMs = 5

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

async function steadyCluster() {
  const cluster = await SimulatedCluster.start({
    seed: 5,
    bootstrapRecord: { heartbeatMs: 100, electionMs: 1000 },
  })
  const sent = { commits: 0 }
  cluster.network.change({
    delay: { min: hopMs, max: hopMs },
    tap: (_from, _to, message) => {
      if (message.type === 'raft' && message.message.type === 'commit') sent.commits += 1
    },
  })
  for (const id of cluster.ids) cluster.machine(id).diskLatencyFactor = 0
  await sleep(2000)
  return { cluster, sent, leader: await cluster.leader() }
}

describe('a write', () => {
  it(
    'in a quiet cluster a write reaches all watchers after only the network delay, without waiting for a tick',
    inVirtualTime(async () => {
      const steady = await steadyCluster()
      await using cluster = steady.cluster
      const { leader } = steady
      const follower = cluster.ids.find((id) => id !== leader) ?? ''
      let begun = 0
      let extraHops = 0
      const hops = new Map(cluster.ids.map((id) => [id, [] as number[]]))
      const query = { token, store: 'default', prefixes: [], keys: [], values: true }
      const streams = cluster.ids.map((id) => ({
        id,
        stream: cluster.node(id).watch({ ...query, start: { type: 'now' } }),
      }))
      const watching = streams.map(async ({ id, stream }) => {
        for await (const events of stream) {
          if (events.some(({ type }) => type === 'set'))
            hops.get(id)?.push(Math.round((100 * (performance.now() - begun)) / hopMs) / 100 - extraHops)
        }
      })
      const writes = 40
      for (let count = 0; count < writes; count++) {
        // This interval makes the writes hit every phase of the ticks and heartbeats.
        await sleep(47)
        begun = performance.now()
        // A follower forwards the write first.
        extraHops = count % 2
        await cluster.set(extraHops === 0 ? leader : follower, 'key', String(count))
      }
      await sleep(47)
      for (const { stream } of streams) stream.close()
      await Promise.all(watching)
      // The leader waits for an acknowledgement. A follower gets the entry and the announcement in one hop (rule 40).
      for (const id of cluster.ids)
        expect(hops.get(id), id).toEqual(Array(writes).fill(id === leader ? 2 : 1))
    }),
  )

  it(
    'during back-to-back writes the leader announces each commit with the next entry, not in a separate message',
    inVirtualTime(async () => {
      const steady = await steadyCluster()
      await using cluster = steady.cluster
      const { leader, sent } = steady
      const begun = performance.now()
      const before = sent.commits
      for (let count = 0; count < 100; count++) await cluster.set(leader, 'key', String(count))
      expect(performance.now() - begun).toBeGreaterThan(5 * tickMs)
      // Only the first write is announced separately, once to each of the two followers.
      expect(sent.commits - before).toBe(2)
    }),
  )
})
