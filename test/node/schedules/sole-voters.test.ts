// The only voter is restored from an older copy, while its read replica has the later writes (rule 7).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { inspectStoppedNode } from '../../../src/node/storage/recovery.ts'
import type { SimulatedCluster, SimulatedClusterOptions } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  copy,
  readWithRetries,
  recoverFrom,
  soon,
  startScheduleCluster,
  unlessRefused,
  write,
} from './steps.ts'

/**
 * Sets up the only voter n1 and its read replica n2, both stopped. n1 is restored from an older copy, so only
 * n2 has the key `paid`.
 */
async function putBackSoleVoter({
  restarts,
  ...options
}: Partial<SimulatedClusterOptions> & { readonly restarts: number }): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster({ ...options, nodes: 1 })
  await cluster.build('n2')
  await cluster.node('n1').addMember({ ...cluster.address('n2'), readOnly: true }, soon())
  await cluster.start('n2')
  await cluster.ready()
  await write(cluster, 'n1', 'early')
  const putBack = await copy(cluster, 'n1')
  for (let round = 0; round < restarts; round++) {
    await cluster.crash('n1')
    await cluster.start('n1')
    await cluster.ready(['n1'])
  }
  await write(cluster, 'n2', 'paid')
  await cluster.stop('n2')
  await putBack()
  return cluster
}

/**
 * Checks that n1 accepts no write and serves no read, even after a restart, and remembers that n2 has the
 * later data. Stops both nodes.
 */
async function expectWaiting(cluster: SimulatedCluster): Promise<void> {
  await delay(6000)
  for (const id of ['n1', 'n2']) {
    const finding = cluster.node(id).notReadyReport()?.finding
    expect(finding?.problem).toBe('older-copy')
    // What `/readyz` shows needs no token, so only the full diagnosis names the data directory.
    const node = cluster.node(id)
    expect(JSON.stringify([node.notReadyReport(), node.notReadyReasons()])).not.toContain('/data')
    expect(JSON.stringify(node.diagnosis())).toContain('/data')
    expect(finding?.ifLost?.steps.find(({ action }) => action === 'recover')?.members).toEqual(['n2'])
  }
  expect(await unlessRefused(cluster.set('n1', 'after', 'v'))).toBeUndefined()
  expect(cluster.failure('n2')).toBeUndefined()
  await cluster.crash('n1', 'n2')
  await cluster.start('n1')
  expect(await readWithRetries(cluster, 'n1', 'paid', 3000)).toBeUndefined()
  await cluster.crash('n1')
  expect((await inspectStoppedNode(cluster.dataDirectory('n1'))).report.witness).toBe('n2')
}

it.each([
  { restarts: 0, writes: 0 },
  { restarts: 0, writes: 20 },
  { restarts: 1, writes: 0 },
  { restarts: 3, writes: 20 },
])(
  'stops the only voter from serving an old copy of its data once a read replica has later data: $writes writes, $restarts restarts',
  inVirtualTime(async ({ restarts, writes }: { restarts: number; writes: number }) => {
    await using cluster = await putBackSoleVoter({ restarts })
    await cluster.start('n1')
    for (let round = 0; round < writes; round++) await write(cluster, 'n1', 'fork')
    // After a restart, the last configuration of n1 has a higher index than every configuration of n2.
    if (writes > 0) await cluster.crash('n1').then(() => cluster.start('n1'))
    await cluster.ready(['n1'])
    await cluster.start('n2')
    await expectWaiting(cluster)
    await recoverFrom(cluster, 'n2')
    await cluster.start('n2')
    expect(await readWithRetries(cluster, 'n2', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'the only voter, blocked because it runs on an old disk copy, serves that data again after trivet recover',
  inVirtualTime(async () => {
    const lines: string[] = []
    await using cluster = await putBackSoleVoter({ restarts: 1, onLog: (_, line) => lines.push(line) })
    await cluster.start('n1')
    await cluster.start('n2')
    await expectWaiting(cluster)
    await recoverFrom(cluster, 'n1')
    await cluster.start('n1')
    expect(await readWithRetries(cluster, 'n1', 'early')).toEqual({ value: 'v' })
    expect(lines.filter((line) => line.includes('another version'))).toEqual([])
  }),
)
