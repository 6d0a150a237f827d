// A node that was down for longer than the log is retained must catch up through a snapshot.

import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { xorshift } from '../../../src/testing/simulator/storage/memory-state.ts'
import { InProcessCluster } from '../../support/in-process-cluster.ts'

const MiB = 1024 * 1024

/** A different random value for every key, so that neither LevelDB nor the network can compress the data. */
function valueOfKey(key: number): string {
  const random = xorshift(key + 1)
  return Array.from({ length: 256 }, () => random().toString(36).slice(2, 10)).join('')
}

it('a lagging node catches up through a snapshot during writes, and ends with every key (rule 26)', async () => {
  await using cluster = await InProcessCluster.start()
  const away = cluster.running.find(({ status }) => status?.role === 'follower')?.id ?? 'none'
  const [there = 'none'] = cluster.running.map(({ id }) => id).filter((id) => id !== away)
  await cluster.stop(away)

  const count = 2000
  const numbers = Array.from({ length: count }, (_, key) => key).values()
  await Promise.all(
    Array.from({ length: 64 }, async () => {
      for (const key of numbers) await cluster.write(there, `key-${key}`, valueOfKey(key))
    }),
  )
  // The leader retains the log for an absent node for a minute. After that it may compact the log.
  cluster.pass(61_000)
  await eventually('the log to be compacted', async () => {
    for (const node of cluster.running) {
      // Writes enough to start a new segment, because a log is compacted only then.
      await cluster.write(there, 'bulk', 'x'.repeat(MiB / 8))
      if ((node.internals?.wal.base.index ?? 0) === 0) return undefined
    }
    return true
  })

  await cluster.start(away)
  let round = 0
  const coming = cluster.ready(away)
  let back = false
  const writing = (async () => {
    for (; !back; round++) await cluster.write(there, `turn-${round}`, String(round))
  })()
  await coming.finally(() => {
    back = true
  })
  await writing

  expect(cluster.said(away, 'installed a snapshot')).toHaveLength(1)
  expect(cluster.said(away, 'receiving a snapshot')).toEqual([
    expect.objectContaining({ files: expect.any(Number) }),
  ])
  expect(cluster.said(away, 'the files of this member are unusable')).toEqual([])
  for (let key = 0; key < count; key++) {
    if (key % 40 === 0) expect(await cluster.read(away, `key-${key}`)).toBe(valueOfKey(key))
  }
  for (let at = 0; at < round; at++) expect(await cluster.read(away, `turn-${at}`)).toBe(String(at))
  // Verifies every row of each node against its digest.
  const states = await Promise.all(
    cluster.running.map(async (node) => (await node.internals?.machine?.verifyRows())?.rows ?? 0),
  )
  expect(Math.min(...states)).toBeGreaterThan(count)
  expect(cluster.failures).toEqual([])
})
