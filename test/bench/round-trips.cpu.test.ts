// Counts the round trips between nodes that each of the benchmark's ordinary programs waits for. In virtual
// time, nothing else takes any time.
//
// A higher count makes the program slower on every real network, although no test on loopback shows it. After
// a change that is meant to alter a count, update it here and in docs/performance.md.

import { readFileSync } from 'node:fs'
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

const roundTripMs = 100

const pinned = {
  'bulk-load': 1,
  'small-deletes': 4,
  'replace-prefix': 4,
  transactions: 10,
  'contended-update': 29,
  'lock-handover': 28,
  listing: 1,
  mirror: 1,
  watch: 7,
  'caller-at-leader': 8,
  'caller-at-follower': 12,
  'many-callers': 6,
  'new-client': 12,
  'large-values': 1,
  'shared-key-at-leader': 1,
  'shared-key-at-follower': 2,
  'save-and-list': 8,
  'small-pages': 1,
  'get-many': 4,
  'queue-head': 8,
}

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

it('docs/performance.md shows the expected size and number of round trips of each benchmark workload', () => {
  const page = readFileSync(new URL('../../docs/performance.md', import.meta.url), 'utf8')
  const rows = [...page.matchAll(/^\| `([a-z-]+)` +\|.*\| +([\d,]+) \| +(\d+) \|$/gm)]
  const published = rows.map(([, name, size = '', count]) => [
    name,
    [Number(size.replace(',', '')), Number(count)],
  ])
  const counts: Readonly<Record<string, number>> = pinned
  const expected = programs.map(({ name, sizes }) => [name, [sizes.counted, counts[name]]])
  expect(Object.fromEntries(published)).toEqual(Object.fromEntries(expected))
})
