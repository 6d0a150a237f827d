// All members read a large range before its delete is in the log, and none of them can prevent the delete (rule 22).

import assert from 'node:assert/strict'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const keys = 2100

async function fill(cluster: SimulatedCluster, id: string): Promise<void> {
  for (let from = 0; from < keys; from += 100) {
    const steps = Array.from(
      { length: 100 },
      (_, n) => ({ type: 'set', key: `k${from + n}`, value: 'v' }) as const,
    )
    await cluster.change(id, { type: 'transaction', steps })
  }
  // Only what LevelDB has is read ahead.
  for (const one of cluster.ids) {
    await cluster.get(one, 'k0')
    await cluster.node(one).inside?.machine?.flush()
  }
}

it(
  'has all members read a large range, and deletes it beside a paused member',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const leader = await cluster.leader()
    const [asked, paused] = cluster.ids.filter((id) => id !== leader)
    assert(asked !== undefined && paused !== undefined)
    await eventually('tombstones to be allowed', () => cluster.node(asked).commandVersion >= 9)
    await fill(cluster, leader)
    const readers = new Set<string>()
    for (const id of [asked, leader]) {
      const upkeep = cluster.node(id).inside?.machine?.upkeep
      assert(upkeep !== undefined)
      const read = upkeep.readAhead.bind(upkeep)
      upkeep.readAhead = (ranges, onLarge) =>
        read(ranges, () => {
          readers.add(id)
          onLarge?.()
        })
    }
    cluster.machine(paused).process.freeze()
    cluster.partition([paused], [asked, leader])
    const command = { type: 'deleteRange', token, store: 'default', prefix: Buffer.from('k') } as const
    try {
      await cluster.node(asked).execute(command, { deadline: performance.now() + 3000 })
    } finally {
      cluster.network.heal()
      cluster.machine(paused).process.thaw()
    }
    await eventually('the leader to read the range', () => readers.size === 2)
    for (const id of cluster.ids) {
      await cluster.get(id, 'k0')
      expect((await cluster.holds(id)).items).toEqual([])
    }
  }),
)
