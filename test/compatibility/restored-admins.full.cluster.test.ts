// `trivet restore` in a held cluster whose n1 runs 0.8.0, which always restores the backup's admins.

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { shell, temporaryDirectory, trivet } from '../support/cli-process.ts'
import { ask } from '../support/http-client.ts'
import { clientOf, createProcessCluster, startProcessCluster } from '../support/process-cluster.ts'
import { bundleRelease, checkOutRelease, type Release } from './release.ts'

let release: Release
let oldMain: string
let backupFile: string
let secrets: readonly string[]

beforeAll(async () => {
  release = await checkOutRelease('0.8.0')
  oldMain = await bundleRelease(release)
  await using source = await startProcessCluster({ nodes: 1, threads: 0 })
  await using client = clientOf(source)
  const operator = await client.mintToken({ name: 'operator', admin: true })
  const shop = await client.mintToken({ name: 'shop', stores: ['default'] })
  secrets = [source.token, operator.secret, shop.secret]
  // The node refuses long before the end of this upload.
  for (const key of 'abcdefgh') await client.store('default').set(key, randomBytes(1024 * 1024))
  backupFile = join(await temporaryDirectory(), 'backup')
  const env = { TRIVET_ENDPOINTS: source.url('n1'), TRIVET_TOKEN: source.token }
  expect(await trivet(['backup', backupFile], { env })).toMatchObject({ status: 0 })
}, 180_000)

afterAll(() => release[Symbol.asyncDispose]())

async function startMixedCluster() {
  const cluster = await createProcessCluster({ nodes: 2, threads: 2 })
  cluster.useExecutable('n1', { main: oldMain, threads: 0 })
  cluster.start('n1')
  cluster.start('n2', '--hold-upgrade')
  const statusOf = async (id: string, token: string) =>
    (await ask(cluster.url(id), 'GET', '/v1/stores/default/count', { token })).status
  return {
    ready: () => cluster.ready(),
    restoreAt: (id: string, args: string) =>
      shell(`trivet restore ${args}`, {
        env: { FILE: backupFile, TRIVET_ENDPOINTS: cluster.url(id), TRIVET_TOKEN: cluster.token },
      }),
    /** The HTTP statuses of the new admin, the two old admins, and the service. */
    statusesAt: (id: string) => Promise.all([cluster.token, ...secrets].map((token) => statusOf(id, token))),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  }
}

it("is refused at the old node, and leaves out the backup's admins at the new node", async () => {
  await using cluster = await startMixedCluster()
  await cluster.ready()
  for (const file of ['$FILE', '<(cat $FILE)'])
    expect(await cluster.restoreAt('n1', file)).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/earlier version.*--with-admins/),
    })
  expect(await cluster.restoreAt('n2', '$FILE')).toMatchObject({
    status: 0,
    stderr: expect.stringMatching(/work again.*: shop\. .*were left out: admin, operator\. /s),
  })
  for (const id of ['n1', 'n2']) expect(await cluster.statusesAt(id)).toEqual([200, 401, 401, 200])
}, 180_000)

it.each(['n1', 'n2'])(
  'keeps the admins with --with-admins, from a pipe at %s',
  async (id) => {
    await using cluster = await startMixedCluster()
    await cluster.ready()
    expect(await cluster.restoreAt(id, '<(cat $FILE) --with-admins')).toMatchObject({
      status: 0,
      stderr: expect.stringMatching(/These tokens work again.*: admin, operator, shop\. [^\n]*\n$/),
    })
    expect(await cluster.statusesAt(id)).toEqual([200, 200, 200, 200])
  },
  180_000,
)
