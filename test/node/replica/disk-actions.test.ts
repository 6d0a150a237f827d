// Tests that a node stops when its write-ahead log fails, whichever action hits the failure.

import { describe, expect, it } from 'vitest'
import type { Wal } from '../../../src/store/wal/wal.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/**
 * Makes a method of the node's log reject from now on. Resolves when the node has stopped with that error.
 */
async function endsBy(cluster: SimulatedCluster, id: string, method: keyof Wal): Promise<void> {
  const error = new Error(`EIO: ${method}`)
  const { wal } = await eventually('the log', () => cluster.node(id).internals)
  Object.assign(wal, { [method]: () => Promise.reject(error) })
  expect(await eventually(`${id} to end`, () => cluster.failure(id))).toBe(error)
}

/** A cluster with a stopped follower that has missed 40 writes. */
async function withStraggler(parts = {}) {
  const cluster = await SimulatedCluster.start({ seed: 4, parts })
  const leader = await cluster.leader()
  const [straggler = '', other = ''] = cluster.ids.filter((id) => id !== leader)
  await cluster.stop(straggler)
  for (let n = 0; n < 40; n++) await cluster.set(leader, `key-${n}`, 'x'.repeat(500))
  // Restart the other two, so that they cache no entries and keep none on disk for a member that they have
  // not heard from.
  await cluster.crash(leader, other)
  await Promise.all([leader, other].map((id) => cluster.start(id)))
  await cluster.ready([leader, other])
  return { cluster, straggler }
}

describe('a failure of the write-ahead log', () => {
  it.each(['append', 'confirmTail'] as const)(
    'stops a follower if it happens while entries are appended or confirmed on disk: %s',
    inVirtualTime(async (method: 'append' | 'confirmTail') => {
      await using cluster = await SimulatedCluster.start({ seed: 4 })
      const leader = await cluster.leader()
      const ended = endsBy(cluster, cluster.ids.find((id) => id !== leader) ?? '', method)
      await sleep(10)
      await cluster.set(leader, 'key', 'value')
      await ended
    }),
  )

  it(
    'a leader stops if its write-ahead log fails while it reads entries for a follower',
    inVirtualTime(async () => {
      const fixture = await withStraggler()
      await using cluster = fixture.cluster
      await Promise.all([endsBy(cluster, await cluster.leader(), 'read'), cluster.start(fixture.straggler)])
    }),
  )

  it(
    'a node stops if its write-ahead log fails while it installs a snapshot',
    inVirtualTime(async () => {
      const fixture = await withStraggler({ segmentBytes: 4096, keptLogBytes: 0 })
      await using cluster = fixture.cluster
      await sleep(2000)
      await cluster.start(fixture.straggler)
      await endsBy(cluster, fixture.straggler, 'install')
    }),
  )
})
