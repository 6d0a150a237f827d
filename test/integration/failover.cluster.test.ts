// Kills the leader again and again under load. No acknowledged write may be lost, and the replicas must stay equal.
// `test/sdk/deadlines.cpu.test.ts` checks in virtual time how soon writes succeed again.

import { expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { RealCluster } from '../support/real-cluster.ts'
import { lost, median, Writers } from './load.ts'

it('loses no acknowledged write when the leader is killed ten times under 64 writers', async () => {
  await using cluster = await RealCluster.start()
  // Each client begins with another node, so that every node gets writes.
  const clients = cluster.urls.map((url) =>
    cluster.client({ endpoints: [url, ...cluster.urls.filter((other) => other !== url)] }),
  )
  const writers = await Writers.start(clients, 64, () => cluster.pace())
  const gaps: number[] = []
  for (let kill = 0; kill < 10; kill++) {
    const before = writers.acknowledged.length
    await eventually(
      'writes to go on',
      () => (writers.acknowledged.length > before + 1500 ? true : undefined),
      60,
    )
    const leader = await cluster.leader()
    const moment = performance.now()
    cluster.signal(leader, 'SIGKILL')
    gaps.push(await writers.gapAfter(moment))
    await cluster.ended(leader)
    cluster.spawn(leader)
    await cluster.ready([leader])
  }
  await writers.stop()
  process.stdout.write(
    `gaps after ten kills, ms: ${gaps.map((gap) => gap.toFixed(0)).join(' ')}; median ${median(gaps).toFixed(0)}; ` +
      `${writers.acknowledged.length} acknowledged; failures ${JSON.stringify([...writers.failures])}\n`,
  )

  await eventually('all nodes to have applied the same', async () => {
    const { members } = await cluster.cluster(await cluster.leader())
    return new Set(members.map((member) => member.lastApplied)).size === 1 ? true : undefined
  })
  const dumps = await Promise.all(cluster.ids.map((id) => cluster.dump(id)))
  const [first] = dumps
  if (first === undefined) throw new Error('no dump')
  expect(lost(writers.acknowledged, first)).toEqual([])
  for (const dump of dumps) expect(dump).toEqual(first)
  for (const client of clients) await client.close()
})
