// Tests nodes whose disks fill up: which node leads, which writes are refused, and how the cluster recovers
// (rule 27).

import { describe, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const MiB = 1024 * 1024

function alarmsOf(cluster: SimulatedCluster, asked: string, of: string): readonly string[] {
  return (
    cluster
      .node(asked)
      .cluster()
      .members.find(({ id }) => id === of)?.alarms ?? []
  )
}

/** Returns whether a set through a node is refused for lack of space. Any other error fails the test. */
async function isFull(cluster: SimulatedCluster, id: string): Promise<boolean> {
  try {
    await cluster.set(id, 'probe', 'value')
    return false
  } catch (error) {
    expect(error).toMatchObject({ code: 'storage-full' })
    return true
  }
}

describe('a disk that is low on space', () => {
  it(
    'raises an alarm below 256 MiB of free space, and clears it above 320 MiB (rule 27)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 1, free: { n2: 200 * MiB } })
      await eventually('the alarm', () => alarmsOf(cluster, 'n1', 'n2').length > 0)
      expect(alarmsOf(cluster, 'n1', 'n2')).toEqual([
        'its disk has 200 MiB free, less than 256 MiB; the alarm clears above 320 MiB',
      ])
      cluster.setFree('n2', 300 * MiB)
      await eventually('the new number', () => alarmsOf(cluster, 'n1', 'n2')[0]?.includes('300 MiB') === true)
      expect(alarmsOf(cluster, 'n1', 'n2')).toEqual([
        'its disk has 300 MiB free; the alarm clears above 320 MiB',
      ])
      cluster.setFree('n2', 321 * MiB)
      await eventually('the end of the alarm', () => alarmsOf(cluster, 'n1', 'n2').length === 0)
    }),
  )

  it(
    'accepts writes while a quorum has space, and moves leadership away from a node with a full disk (rule 27)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 2, free: { n2: 100 * MiB } })
      await eventually('the alarm', () => alarmsOf(cluster, 'n1', 'n2').length > 0)
      if ((await cluster.leader()) !== 'n2') {
        cluster
          .node('n1')
          .transferLeadership('n2', { deadline: performance.now() + 2000 })
          .catch(() => {})
        await eventually('n2 to lead', async () => (await cluster.leader()) === 'n2')
      }
      await eventually('n2 to hand over', async () => (await cluster.leader()) !== 'n2')
      for (const id of cluster.ids) await cluster.set(id, `through-${id}`, 'value')
    }),
  )

  it(
    'refuses sets but accepts deletes for as long as no quorum has disk space (rule 27)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 3, free: { n2: 100 * MiB, n3: 80 * MiB } })
      await cluster.set('n1', 'old', 'value').catch((error: unknown) => {
        // The leader may know already that the disks are full.
        expect(error).toMatchObject({ code: 'storage-full' })
      })
      for (const id of cluster.ids) await eventually(`a refusal by ${id}`, () => isFull(cluster, id))
      const limits = { field: 'free space', limit: 256 * MiB, actual: 80 * MiB }
      await expect(cluster.set('n1', 'more', 'value')).rejects.toMatchObject(limits)
      await expect(cluster.set('n1', 'more', 'value')).rejects.toThrow(
        'No quorum of voters has enough disk space: n2 has 100 MiB free, n3 has 80 MiB free, less than 256 MiB. Deletes are still accepted.',
      )
      for (const id of cluster.ids) await cluster.change(id, { type: 'delete', key: 'old' })
      await cluster.openSession('n2', 'ABCDEFGHIJKLMNOPQRSTUV')
      expect(await cluster.get('n3', 'more')).toBeUndefined()
      cluster.setFree('n3', 400 * MiB)
      for (const id of cluster.ids)
        await eventually(`free space at ${id}`, async () => !(await isFull(cluster, id)))
    }),
  )

  it(
    'refuses direct and forwarded writes at the leader if one voter is low on space and another is unreachable',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 4, free: { n2: 100 * MiB } })
      await eventually('the alarm', () => alarmsOf(cluster, 'n1', 'n2').length > 0)
      await eventually('another leader', async () => (await cluster.leader()) !== 'n2')
      const leader = await cluster.leader()
      const silent = leader === 'n1' ? 'n3' : 'n1'
      await cluster.crash(silent)
      // n2 does not know which members the leader can reach, so it forwards the write.
      await eventually('a refusal through n2', () => isFull(cluster, 'n2'))
      await eventually('a refusal by the leader', () => isFull(cluster, leader))
      await cluster.start(silent)
      await eventually('free space', async () => !(await isFull(cluster, 'n2')))
    }),
  )
})

describe('the file that reserves disk space for emergencies', () => {
  it(
    'is allocated only on nodes that have enough free space (rule 27)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 5, free: { n2: 310 * MiB } })
      const has = async (id: string) => (await cluster.disk(id).list('/data')).includes('reserve')
      await eventually('the reserves', async () => (await has('n1')) && (await has('n3')))
      expect(await has('n2')).toBe(false)
      expect(cluster.disk('n1').contents('/data/reserve')).toHaveLength(4096)
    }),
  )
})
