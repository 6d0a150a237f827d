// Counts the round trips between nodes that each of the benchmark's ordinary programs waits for. In virtual
// time, nothing else takes any time.
//
// A higher count makes the program slower on every real network, although no test on loopback shows it. After
// a change that is meant to alter a count, update it in `pinned-round-trips.ts` and in docs/internals/benchmarks.md.

import { expect, it, vi } from 'vitest'
import { programs } from '../../bench/programs/all.ts'
import {
  type Clients,
  catalog,
  runProgram,
  type TrivetClient,
  trivetSubject,
} from '../../bench/programs/program.ts'
import { connect } from '../../src/sdk/index.ts'
import type { Cluster } from '../../src/testing/index.ts'
import { runOnce } from '../../src/testing/virtual-time/run.ts'
import { pinned } from './pinned-round-trips.ts'

const roundTripMs = 100

async function clientsOf(cluster: Cluster): Promise<Clients<TrivetClient>> {
  const connectTo = (node: string): TrivetClient => {
    const endpoints = cluster.endpoints.filter((_, at) => cluster.nodes[at] === node)
    const client = connect({ endpoints, token: cluster.token, discover: false })
    return { client, store: client.store('default') }
  }
  const id = await cluster.leader()
  const leader = connectTo(id)
  const followers = cluster.nodes.filter((node) => node !== id).map(connectTo)
  const all = [leader, ...followers]
  // Makes one write per client before the measurement, because a client's first write also opens its session.
  for (const { store } of all) await store.delete('missing')
  return { leader, follower: followers[0] ?? leader, all, connect: () => connectTo(id) }
}

async function countRoundTrips(cluster: Cluster): Promise<Record<string, number>> {
  // The SDK pauses for a random time after a conflict. Fixing that pause at its mean makes the counts
  // independent of the seed.
  using _random = vi.spyOn(Math, 'random').mockReturnValue(0.5)
  const subject = trivetSubject(await clientsOf(cluster))
  await subject.write(catalog)
  const settle = (): Promise<void> => cluster.advance('2s')
  const counts: Record<string, number> = {}
  for (const program of programs) {
    const milliseconds = await runProgram(program, subject, { size: program.sizes.counted, settle })
    // Rounds to half a round trip, which is one message. A wait for the next tick is much shorter than that.
    counts[program.name] = Math.round((2 * milliseconds) / roundTripMs) / 2
  }
  return counts
}

it('each benchmark workload takes exactly its expected number of network round trips on a simulated cluster', async () => {
  const stores = [{ name: 'default', history: '24h' } as const]
  const run = await runOnce({ seed: 1, roundTripMs, stores }, countRoundTrips)
  if (run.type === 'failed') throw run.error
  expect(run.value).toEqual(pinned)
})
