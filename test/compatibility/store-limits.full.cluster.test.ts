// The names of dropped stores and raised limits on values, during and after an upgrade from 0.8.0.

import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../support/cli-process.ts'
import { clientOf, createProcessCluster, startProcessCluster } from '../support/process-cluster.ts'
import { bundleRelease, checkOutRelease } from './release.ts'
import { digests } from './replicas.ts'

async function backupWithDroppedStore(): Promise<string> {
  await using source = await startProcessCluster({ nodes: 1, threads: 0 })
  await using client = clientOf(source)
  await client.createStore({ name: 'former' })
  await client.mintToken({ name: 'former-customer', stores: ['former'] })
  await client.dropStore('former')
  const file = join(await temporaryDirectory(), 'backup')
  const env = { TRIVET_ENDPOINTS: source.url('n1'), TRIVET_TOKEN: source.token }
  expect(await trivet(['backup', file], { env })).toMatchObject({ status: 0 })
  return file
}

it('a held cluster keeps the old rules and refuses the new fields, until its upgrade has finished', async () => {
  await using release = await checkOutRelease('0.8.0')
  const oldExecutable = { main: await bundleRelease(release), threads: 0 }
  const backup = await backupWithDroppedStore()
  const settings = { limits: { valueBytes: 1000 }, stores: { default: {}, shop: {} } }
  await using cluster = await createProcessCluster({ nodes: 2, threads: 2, settings })
  const run = async (id: string, ...args: string[]) => {
    const env = { TRIVET_ENDPOINTS: cluster.url(id), TRIVET_TOKEN: cluster.token }
    const { status, stderr } = await trivet([...args, '--timeout', '5s'], { env })
    return status === 0 ? 'done' : stderr
  }
  const restart = async (id: string, ...flags: string[]) => {
    await cluster.stop(id)
    cluster.start(id, ...flags)
    await cluster.ready()
  }
  cluster.useExecutable('n1', oldExecutable)
  cluster.start('n1')
  cluster.start('n2', '--hold-upgrade')
  await cluster.ready()
  await using client = clientOf(cluster, { timeout: 30_000 })
  const limit = async () => (await client.stores())[0]?.maxValueBytes

  await client.mintToken({ name: 'customer', stores: ['shop'] })
  for (const id of cluster.ids) {
    const refusal = id === 'n1' ? /keepGrants|maxValueBytes/ : /all members must be upgraded/
    await client.dropStore('shop')
    expect(await run(id, 'store', 'create', 'shop', '--keep-grants')).toMatch(refusal)
    expect(await run(id, 'store', 'create', 'shop', '--max-value-bytes', '10')).toBe('done')
    expect(await run(id, 'store', 'update', 'shop', '--max-value-bytes', '20')).toMatch(refusal)
    expect(await run(id, 'restore', backup, '--with-admins')).toContain('grants on dropped stores')
  }

  // Every member has the higher setting, and only the hold keeps the limit.
  const config = JSON.parse(await readFile(cluster.configPath, 'utf8'))
  await writeFile(cluster.configPath, JSON.stringify({ ...config, limits: { valueBytes: 2000 } }))
  cluster.useExecutable('n1')
  for (const id of cluster.ids) await restart(id, '--hold-upgrade')
  await client.dropStore('shop')
  expect(await run('n1', 'store', 'update', 'default', '--max-value-bytes', '2000')).toContain('at most 1000')
  cluster.useExecutable('n1', oldExecutable)
  await restart('n1')
  expect(new Set(await digests(cluster, client)).size).toBe(1)
  expect(await limit()).toBe(1000)

  cluster.useExecutable('n1')
  for (const id of cluster.ids) await restart(id)
  await eventually(async () => expect(await limit()).toBe(2000), { seconds: 90 })
  await client.store('default').delete('on')
  expect(await run('n1', 'restore', backup)).toBe('done')
  expect(await run('n2', 'store', 'create', 'former')).toContain('The grants of former-customer')
  expect(new Set(await digests(cluster, client)).size).toBe(1)
}, 420_000)
