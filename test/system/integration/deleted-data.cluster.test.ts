// Deletes the data directories of running nodes (rule 1).

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { clientOf, startProcessCluster } from '../../support/process-cluster.ts'

it('a node whose files are deleted acknowledges nothing more, keeps running, and gives a backup (rule 1)', async () => {
  await using cluster = await startProcessCluster({ nodes: 3 })
  await using client = clientOf(cluster)
  const store = client.store('default')
  const deleteFiles = async (id: string) => {
    await rm(cluster.node(id).data, { recursive: true, maxRetries: 5 })
    await eventually(async () => expect(await cluster.statusCodeOf(id, '/readyz')).toBe(503))
  }
  const put = async (id: string) => {
    const request = { method: 'PUT', body: 'x', headers: { 'trivet-timeout': '1s' } }
    return (await cluster.fetch(id, '/v1/stores/default/keys/late', request)).status
  }
  const expectFindings = (at: string, ids: readonly string[]) =>
    eventually(async () => {
      const findings = ids.map((id) => ({ problem: 'data-gone', members: [id] }))
      expect(await cluster.tryFetchClusterStatus(at)).toMatchObject({ findings })
    })
  await store.set('large', 'v'.repeat(2 ** 20))
  const first = await cluster.leader()
  const [second = '', third = ''] = cluster.ids.filter((id) => id !== first)

  await deleteFiles(first)
  expect(await put(first)).toBe(503)
  await store.set('small', 'v')
  await expectFindings(third, [first])

  await deleteFiles(second)
  expect(await put(third)).toBeGreaterThan(500)
  await expectFindings(third, [first, second].sort())
  expect(await cluster.statusCodeOf(second, '/livez')).toBe(200)

  const file = join(cluster.node(third).data, '..', 'last.backup')
  const args = [
    'backup',
    file,
    '--consistency',
    'stale',
    '--endpoint',
    cluster.urls[cluster.ids.indexOf(second)] ?? '',
  ]
  const { stdout, stderr } = await trivet(args, { env: { TRIVET_TOKEN: cluster.token } })
  expect(`${stdout}${stderr}`).toMatch(/^2 keys as of/)
  await cluster.stop(second)
})
