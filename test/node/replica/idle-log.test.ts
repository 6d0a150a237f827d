// Tests that an idle node confirms the tail of its log, which records that the last append was durable.
// Corruption of that append is then not mistaken for a torn write.

import { describe, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const log = '/data/log'

/**
 * Finds the last occurrence of a text in a node's log. Returns the path of its segment and its position in
 * bits.
 */
async function placeOf(
  cluster: SimulatedCluster,
  id: string,
  text: string,
): Promise<{ path: string; bit: number }> {
  const disk = cluster.disk(id)
  for (const name of [...(await disk.list(log))].sort().reverse()) {
    const path = `${log}/${name}`
    const at = Buffer.from(disk.contents(path)).lastIndexOf(text)
    if (at >= 0) return { path, bit: at * 8 }
  }
  throw new Error(`${text} is not in the log of ${id}`)
}

/** Resolves when the idle log has synced once more, which confirms its last append. */
async function untilConfirmed(cluster: SimulatedCluster, id: string): Promise<void> {
  const syncs = () => cluster.node(id).internals?.wal.counters().syncs ?? 0
  const before = syncs()
  await eventually('the log to be proven', () => syncs() !== before)
}

describe('the log of an idle node', () => {
  it(
    'an idle node detects corruption of its last acknowledged append after a power loss',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 3 })
      const victim = cluster.ids.find((id) => id !== cluster.node('n1').cluster().leader) ?? ''
      const isRebuilding = () => cluster.node(victim).status?.isRebuilding
      await cluster.set(victim, 'last', 'the very last one')
      await untilConfirmed(cluster, victim)
      await cluster.losePower(victim)
      const { path, bit } = await placeOf(cluster, victim, 'the very last one')
      cluster.disk(victim).flip(path, bit)
      // Remove the state, because its applied index would reveal the corruption too.
      await cluster.disk(victim).removeDirectory('/data/state-0')
      await cluster.start(victim)
      expect(isRebuilding()).toBe(true)
      await cluster.ready()
      expect(await cluster.get(victim, 'last')).toBe('the very last one')
    }),
  )
})
