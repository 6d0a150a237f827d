// Tests real nodes whose limits on values change after the cluster's first start.

import { readFile, writeFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import type { Store } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { clientOf, logOf, type ProcessCluster, startProcessCluster } from '../../support/process-cluster.ts'

const MiB = 2 ** 20

async function restartWith(cluster: ProcessCluster, id: string, valueBytes: number): Promise<void> {
  const config = JSON.parse(await readFile(cluster.configPath, 'utf8'))
  await cluster.stop(id)
  await writeFile(cluster.configPath, JSON.stringify({ ...config, limits: { valueBytes } }))
  cluster.start(id)
  await cluster.ready([id])
}

async function limitsAt(cluster: ProcessCluster, id: string): Promise<readonly number[]> {
  await using client = clientOf(cluster, { endpoints: [cluster.url(id)] })
  return (await client.stores()).map(({ maxValueBytes }) => maxValueBytes)
}

it('the limit on values rises when every member has a higher setting, and never falls', async () => {
  const stores = { default: { history: '1h' }, small: { maxValueBytes: 100 } }
  await using cluster = await startProcessCluster({
    threads: 2,
    settings: { limits: { valueBytes: MiB }, stores },
  })
  await using client = clientOf(cluster, { timeout: 60_000 })
  const store = client.store('default')
  const env = { TRIVET_ENDPOINTS: cluster.url('n1'), TRIVET_TOKEN: cluster.token }
  const update = (bytes: number) =>
    trivet(['store', 'update', 'small', '--max-value-bytes', `${bytes}`], { env })

  await restartWith(cluster, 'n1', 16 * MiB)
  await restartWith(cluster, 'n2', 9 * MiB)
  expect(await logOf(cluster, 'n1')).toContain('it rises when every member runs with a higher setting')
  await expect(store.set('large', new Uint8Array(MiB + 1))).rejects.toMatchObject({
    code: 'value-too-large',
    limit: MiB,
  })
  expect((await update(MiB + 1)).stderr).toContain('first raise limits.valueBytes on every node')
  const input = JSON.stringify({ key: 'large', value: Buffer.alloc(MiB + 1).toString('base64') })
  expect((await trivet(['import', '-', '--dry-run'], { env, input })).stderr).toContain(
    `must have at most ${MiB}`,
  )

  await restartWith(cluster, 'n3', 16 * MiB)
  await eventually(async () => expect(await limitsAt(cluster, 'n1')).toEqual([9 * MiB, 100]), { seconds: 60 })
  const value = Buffer.alloc(9 * MiB, 'v')
  await store.set('large', value)
  await expect(store.set('large', new Uint8Array(9 * MiB + 1))).rejects.toMatchObject({ limit: 9 * MiB })
  expect((await update(9 * MiB)).status).toBe(0)

  // A member with a lower setting refuses large writes, but still stores and serves such values.
  await restartWith(cluster, 'n3', MiB)
  await using lower = clientOf(cluster, { endpoints: [cluster.url('n3')], timeout: 60_000 })
  await store.set('later', value)
  expect(value.equals((await lower.store('default').get('later')) ?? Buffer.alloc(0))).toBe(true)
  await expect(lower.store('default').set('large', new Uint8Array(MiB + 1))).rejects.toMatchObject({
    limit: MiB,
  })
  expect(await limitsAt(cluster, 'n1')).toEqual([9 * MiB, 9 * MiB])
}, 420_000)

it("a follower accepts a larger value as soon as the store's limit is raised at the leader", async () => {
  const stores = { default: {}, small: { maxValueBytes: 10 } }
  await using cluster = await startProcessCluster({ threads: 2, settings: { stores } })
  const leader = await cluster.leader()
  const follower = cluster.ids.find((id) => id !== leader) ?? ''
  await using admin = clientOf(cluster, { endpoints: [cluster.url(leader)] })
  await using client = clientOf(cluster, { endpoints: [cluster.url(follower)] })
  const writes: ((store: Store, value: string) => Promise<unknown>)[] = [
    (store, value) => store.set('key', value),
    (store, value) =>
      store.setMany([
        ['a', value],
        ['b', value],
      ]),
    (store, value) => store.setMany([['key', value]], { atomic: true }),
  ]
  let maxValueBytes = 10
  for (const write of [...writes, ...writes, ...writes]) {
    await admin.updateStore('small', { maxValueBytes: ++maxValueBytes })
    await write(client.store('small'), 'v'.repeat(maxValueBytes))
  }
}, 120_000)
