// A token deletes a prefix and overwrites a key. Then the leader dies and is replaced, and an operator undoes
// the changes with the real `trivet` command.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { type Client, connect, type Store } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { shell, temporaryDirectory } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'
import { type Served, serveRest } from '../../support/serve-node.ts'

const token = 'admin-secret-of-the-tests-0123456789'
const large = Buffer.alloc(1024 * 1024, Buffer.of(0, 255, 10))
const limits = { keyBytes: 4096, valueBytes: large.length }

let nodes: RestCluster
/** The new member, with a client thread. All commands go to it. */
let replacement: Served
let admin: Client
let cwd: string
let good: { readonly revision: number; readonly contents: unknown }

const environment = () => ({ TRIVET_ENDPOINTS: replacement.address.url, TRIVET_TOKEN: token })

async function sh(line: string) {
  const result = await shell(line, { cwd, env: environment() })
  return { ...result, stdout: result.stdout.toString() }
}

function contentsOf(store: Store) {
  return Array.fromAsync(store.entries({ prefix: 'cart/' }), ({ revision: _, value, ...entry }) => ({
    ...entry,
    value: Buffer.from(value).toString('base64'),
  }))
}

beforeAll(async () => {
  cwd = await temporaryDirectory()
  const tokens = [{ name: 'admin', hash: hashOf(token), principal: { type: 'admin' } }] as const
  nodes = await startRestCluster({
    seed: 5,
    bootstrapRecord: { stores: [{ name: 'default' }], tokens, valueBytes: large.length },
    api: { threads: 0 },
  })
  const { cluster, apis } = nodes
  const leader = await cluster.leader()
  const endpoints = apis.filter((_, at) => cluster.ids[at] !== leader).map(({ address }) => address.url)
  admin = connect({ endpoints, token, timeout: '60s' })
  await admin.updateStore('default', { history: '1h' })
  const store = admin.store('default')
  await store.setMany(
    Array.from({ length: 1000 }, (_, at) => ({ key: `cart/${at}`, value: `${at}`, ttl: '1d' })),
  )
  await store.set('cart/large', large, { contentType: 'image/png' })
  good = { ...(await store.set('config', 'a: 1\nb: 2\n')), contents: await contentsOf(store) }
  const { secret } = await admin.mintToken({ name: 'cleanup', stores: ['default'] })
  await using cleanup = connect({ endpoints, token: secret, timeout: '60s' })
  await cleanup.store('default').deleteRange({ prefix: 'cart/' })
  await cleanup.store('default').set('config', 'a: 1\nb: 0\n')

  await cluster.crash(leader)
  await store.exists('config')
  const peer = `12D3KooW${'4'.repeat(44)}`
  await cluster.build(leader, peer)
  await cluster.start(leader)
  const { http, p2p } = cluster.address(leader)
  await admin.addMember({ id: leader, http, p2p, peer, replaces: leader })
  await eventually(
    'the new member to be ready',
    () => cluster.node(leader).notReadyReasons().length === 0 || undefined,
    60,
  )
  replacement = await serveRest(cluster.node(leader), { limits, threads: 1, closeTimeoutMs: 200 })
}, 180_000)

afterAll(async () => {
  await admin.close()
  await replacement.close()
  await nodes[Symbol.asyncDispose]()
})

it('history names the token that made each change, and --at reads the earlier values', async () => {
  expect((await sh('trivet history --limit 2')).stdout).toMatch(
    /^\d+ {2}\S+Z {2}set +cleanup +config\n.*-b: 2\n +\+b: 0\n\d+ .* delete +cleanup +cart\//s,
  )
  const at = `--at ${good.revision} --timeout 60s`
  const { stdout } = await sh(
    `trivet get config ${at}; trivet keys ${at} | wc -l; trivet export - ${at} | tail -1`,
  )
  expect(stdout).toBe(`a: 1\nb: 2\n1002\n{"end":true,"revision":${good.revision},"count":1002}\n`)
})

it('trivet revert asks for confirmation, and skips a key that changed while the prompt was shown', async () => {
  const store = admin.store('default')
  const args = ['revert', '--all', '--by', 'cleanup', '--to', String(good.revision)]
  expect(await sh(`trivet ${args.join(' ')}`)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('--yes'),
  })
  const child = spawn(process.execPath, [mainFile, ...args], { env: { ...process.env, ...environment() } })
  onTestFinished(() => void child.kill())
  const ended = Promise.all([text(child.stdout), once(child, 'exit')])
  let plan = ''
  child.stderr.on('data', (chunk) => {
    plan += chunk
  })
  await eventually(() => expect(plan).toContain('[y/N]'), { seconds: 60 })
  expect(plan).toContain('would create 1001 keys, would overwrite 1 key')
  await store.set('config', 'repaired')
  child.stdin.write('y\n')
  expect(await ended).toEqual([
    expect.stringMatching(/^skip +config .*by admin\)\ncreated 1001 keys; skipped 1 key/),
    [4, null],
  ])
  expect([await contentsOf(store), await store.getText('config')]).toEqual([good.contents, 'repaired'])
})

it('trivet purge removes the earlier values of a key from the history, and keeps the current value', async () => {
  const { stdout } = await sh('trivet purge config --yes; trivet history config')
  expect(stdout).toMatch(/^purged 2 earlier values; the current value stays\n.*-\(purged\)\n +\+repaired/s)
  expect(stdout).not.toContain('a: 1')
})

it("trivet purge --app --bot removes the earlier values of a key that a Mattermost app's bot has stored", async () => {
  const { secret } = await admin.mintToken({ name: 'todo', app: 'todo', bot: 'b1' })
  await admin.updateApp('todo', { history: '1h' })
  const url = `${replacement.address.url}/plugins/com.mattermost.apps/api/v1/kv/oa/token`
  for (const body of ['"leaked"', '"rotated"'])
    await fetch(url, { method: 'POST', headers: { authorization: `Bearer ${secret}` }, body }).then(
      (response) => response.text(),
    )
  for (const flags of ['--app todo', '--bot b1', '--app todo --bot b1 --store default'])
    expect((await sh(`trivet purge oa/token ${flags} --yes`)).status).toBe(2)
  expect((await sh('trivet purge oa/token --app todo --bot b1 --yes')).stdout).toBe(
    'purged 1 earlier value; a current value stays\n',
  )
})

it('trivet restore copies a prefix from a piped backup into a new store, unless the backup is truncated', async () => {
  const restore = 'trivet restore - --store default --prefix cart/ --into copy'
  expect(await sh(`trivet backup b; head -c -1 b | ${restore}`)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('corrupt'),
  })
  expect(await sh(`mkdir -m 555 closed; TMPDIR=closed ${restore} < b`)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining(
      'copied to closed, which failed with EACCES: set TMPDIR to a writable directory',
    ),
  })
  expect((await sh('trivet restore b --dry-run')).status).toBe(2)
  expect((await sh(`${restore} --dry-run < b | tail -1`)).stdout).toBe('copy: would create 1001 keys\n')
  expect(await admin.stores()).toHaveLength(1)
  expect(await sh(`cat b | ${restore}`)).toMatchObject({ status: 0, stdout: 'copy: created 1001 keys\n' })
  expect(await contentsOf(admin.store('copy'))).toEqual(good.contents)
})
