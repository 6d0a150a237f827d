// Kills all nodes of a released version under writes, and starts the current version on their data.
//
// The release runs only once. Each way to continue begins from a copy of the directories that it has left.

import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { startCluster } from '../../src/testing/index.ts'
import { mainFile } from '../support/executable.ts'
import { ask } from '../support/http-client.ts'
import { clientOf, createProcessCluster, type ProcessCluster } from '../support/process-cluster.ts'
import { type Acknowledged, lost, Writers } from '../system/integration/load.ts'
import { seconds } from '../system/integration/rollout.ts'
import { metaOf } from './packed-directory.ts'
import type { Executable } from './release.ts'
import { expectUpgraded, LargeValues, pace, settings } from './replicas.ts'

/** What a cluster has acknowledged at some moment. */
type Written = { readonly acknowledged: readonly Acknowledged[]; readonly large: LargeValues }

export async function expectUpgradeAfterKill(released: Executable): Promise<void> {
  await using cluster = await createProcessCluster({ settings })
  await start(cluster, cluster.ids, released)
  await using client = clientOf(cluster, { timeout: seconds * 1000 })
  const large = new LargeValues()
  await large.write(client)
  const writers = await Writers.start([client], 6, () => pace(cluster))
  await eventually('writes', () => writers.acknowledged.length > 50, seconds)
  // Otherwise the new version would only replay the log, and read no state of the release.
  const hasState = async () =>
    expect((await metaOf(join(cluster.node('n1').data, 'state-0')))?.revision).toBeGreaterThan(0)
  await eventually(hasState, { seconds, pauseMs: 500 })
  const inBackup = [...writers.acknowledged]
  const backup = Buffer.from(await (await cluster.fetch('n1', '/v1/backup')).arrayBuffer())
  const leader = await cluster.leader()
  await writers.gapAfter(performance.now(), seconds)
  await cluster.kill(...cluster.ids)
  const written = { acknowledged: [...writers.acknowledged], large }
  for (const { data } of cluster.ids.map((id) => cluster.node(id)))
    await cp(data, `${data}.killed`, { recursive: true })

  // The writers go on, so the new version also gets the retries of what the kill has interrupted.
  await start(cluster, cluster.ids)
  await writers.gapAfter(performance.now(), seconds)
  await writers.stop()
  await expectWhole(cluster, { acknowledged: writers.acknowledged, large })

  // The leader is left out, because it may have entries that no other node has.
  await serveWithout(cluster, leader)
  await start(cluster, [leader], withoutThreads)
  await expectWhole(cluster, written)

  await serveWithout(cluster, leader)
  await cluster.removeNode(leader)
  await using admin = clientOf(cluster, { timeout: seconds * 1000 })
  await admin.removeMember(leader)
  await expectWhole(cluster, written)

  await expectRestore(backup, { acknowledged: inBackup, large })
}

/** Starts faster. */
const withoutThreads = { main: mainFile, threads: 0 }

function start(cluster: ProcessCluster, ids: readonly string[], executable?: Executable): Promise<void> {
  for (const id of ids) {
    cluster.useExecutable(id, executable)
    cluster.start(id)
  }
  return cluster.ready(ids, seconds)
}

/** Puts the killed release's directories back, and starts all other nodes. They must take a write. */
async function serveWithout(cluster: ProcessCluster, absent: string): Promise<void> {
  await cluster.kill(...cluster.ids)
  for (const { data } of cluster.ids.map((id) => cluster.node(id))) {
    await rm(data, { recursive: true })
    await cp(`${data}.killed`, data, { recursive: true })
  }
  const others = cluster.ids.filter((id) => id !== absent)
  await start(cluster, others, withoutThreads)
  await using client = clientOf(cluster, { endpoints: others.map((id) => cluster.url(id)), timeout: 20_000 })
  expect(await client.store('default').increment('without')).toBe(1n)
}

async function expectWhole(cluster: ProcessCluster, { acknowledged, large }: Written): Promise<void> {
  await expectUpgraded(cluster, acknowledged)
  await large.check(cluster)
}

async function expectRestore(body: Buffer, { acknowledged, large }: Written): Promise<void> {
  await using cluster = await startCluster({ nodes: 1 })
  const { status, text } = await ask(cluster.endpoints[0] ?? '', 'POST', '/v1/restore', {
    token: cluster.token,
    body,
  })
  expect(status, text).toBe(200)
  const found = new Map<string, string>()
  for await (const entry of cluster.client().store('default').entries())
    found.set(entry.key, `${entry.revision}:${entry.text()}`)
  expect(lost(acknowledged, found)).toEqual([])
  await large.checkThrough(cluster.client(), 'the restored cluster')
}
