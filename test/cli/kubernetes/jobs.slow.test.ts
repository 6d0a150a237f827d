// Tests the commands that the jobs of the Helm chart run.

import { randomUUID } from 'node:crypto'
import { copyFile, readdir, readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { activateTokenSecret } from '../../../src/cli/kubernetes/job-tokens.ts'
import { connectRemote } from '../../../src/sdk/client.ts'
import { connect } from '../../../src/sdk/index.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'

const admin = 'admin-secret-of-the-tests-0123456789'

function start(seed: number, size = {}, secret = admin): Promise<RestCluster> {
  const tokens = [{ name: 'admin', hash: hashOf(secret), principal: { type: 'admin' } }] as const
  return startRestCluster({
    seed,
    ...size,
    bootstrapRecord: { stores: [{ name: 'default' }], tokens, valueBytes: 4096 },
  })
}

async function job(at: RestCluster, token: string, ...args: readonly string[]): Promise<string> {
  const env = { TRIVET_ENDPOINTS: at.next(), TRIVET_TOKEN: token }
  const { status, stdout, stderr } = await trivet(['kubernetes', ...args], { env })
  return `${status} ${stdout}${stderr}`
}

const dated = (year: number) => `trivet-${year}0101T000000Z.backup`

/** Runs the backup job as if the clock gave this name. Resolves with its output. */
async function backUpAs(
  at: RestCluster,
  directory: string,
  name: string,
  ...flags: string[]
): Promise<string> {
  const output = await job(at, admin, 'backup', directory, ...flags)
  await rename(join(directory, /^0 .*wrote (\S+),/s.exec(output)?.[1] ?? output), join(directory, name))
  return output
}

async function setKey(at: RestCluster, key: string): Promise<void> {
  await using client = connect({ endpoints: [at.next()], token: admin })
  await client.store('default').set(key, '')
}

const oneNode = { nodes: 1, api: { threads: 0 } }

it('after a loss of all volumes, the backups of the empty cluster are not restored, and replace no good one', async () => {
  await using lost = await start(6, oneNode)
  await using empty = await start(7, oneNode)
  await using fresh = await start(8, oneNode)
  await using later = await start(9, oneNode)
  const directory = await temporaryDirectory()
  await setKey(lost, 'kept')
  await backUpAs(lost, directory, dated(2001))
  await backUpAs(empty, directory, dated(2002), '--keep', '1')
  const restore = (at: RestCluster, path: string) => job(at, admin, 'setup', '--restore', path)
  expect(await restore(fresh, directory)).toMatch(/^1 .*different clusters.*restore\.file/)
  // It does not help the new cluster to overtake the revision of the lost one.
  for (const key of ['a', 'b', 'c']) await setKey(empty, key)
  expect(await backUpAs(empty, directory, dated(2003), '--keep', '1')).toContain(
    `kept ${dated(2001)}, because it is of another cluster`,
  )
  expect(await restore(fresh, directory)).toMatch(/^1 .*different clusters/)
  expect(await restore(fresh, join(directory, dated(2001)))).toMatch(/^0 restored 1 key/)
  await backUpAs(fresh, directory, dated(2004), '--keep', '1')
  expect((await readdir(directory)).sort()).toEqual([2001, 2003, 2004].map(dated))
  // The restored cluster is lost too, and another empty one follows it.
  await copyFile(join(directory, dated(2003)), join(directory, dated(2005)))
  expect(await restore(later, directory)).toMatch(/^1 .*different clusters/)
  await rename(join(directory, dated(2005)), join(directory, 'aside'))
  expect(await restore(later, directory)).toContain(`the backup was ${join(directory, dated(2004))}`)
})

it('the jobs go by revisions under a wrong clock, and neither delete nor pass over a backup that they cannot read', async () => {
  await using lost = await start(6, oneNode)
  await using fresh = await start(7, oneNode)
  const directory = await temporaryDirectory()
  await writeFile(join(directory, dated(2000)), '')
  for (const year of [2999, 2998, 2001]) {
    await setKey(lost, String(year))
    await backUpAs(lost, directory, dated(year), '--keep', '2')
  }
  expect((await readdir(directory)).sort()).toEqual([2000, 2001, 2998].map(dated))
  expect(await job(fresh, admin, 'setup', '--restore', directory)).toMatch(/^1 .*2000.* cannot be read/)
  await rename(join(directory, dated(2000)), join(directory, 'aside'))
  expect(await job(fresh, admin, 'setup', '--restore', directory)).toMatch(/^0 restored 3 keys/)
})

it('the backup job keeps the newest backups, and the setup job restores the latest into a new cluster', async () => {
  await using lost = await start(1)
  await using fresh = await start(2)
  const directory = await temporaryDirectory()
  const file = join(directory, 'token')
  const first = 'a'.repeat(32)
  const second = 'b'.repeat(32)
  const restore = ['setup', '--restore', directory, '--backup-token-file', file]
  await writeFile(file, first)
  expect(await job(lost, admin, ...restore)).toMatch(/^1 .* has no scheduled backup/)
  expect(await job(lost, admin, 'setup', '--backup-token-file', file)).toBe('0 created the token backup\n')
  expect(await job(lost, admin, 'setup', '--backup-token-file', file)).toBe('0 ')

  await using client = connect({ endpoints: [lost.next()], token: admin })
  await client.store('default').set('kept', 'yes')
  await backUpAs(lost, directory, dated(2001))
  for (const name of [dated(2002), `${dated(2003)}.partial`, 'trivet-mine.backup'])
    await copyFile(join(directory, dated(2001)), join(directory, name))
  expect(await job(lost, second, 'backup', directory, '--keep', '1')).not.toMatch(/^0/)
  expect(await readdir(directory)).toHaveLength(5)
  const [, written] =
    /^0 .*wrote (\S+),/s.exec(await job(lost, first, 'backup', directory, '--keep', '2')) ?? []
  expect((await readdir(directory)).sort()).toEqual(['token', dated(2002), written, 'trivet-mine.backup'])

  await writeFile(file, second)
  expect(await job(fresh, admin, ...restore)).toMatch(/^0 restored 1 key.*created the token backup/s)
  expect(await job(fresh, second, 'backup', directory)).toMatch(/^0 1 key/)
  // The restore is also skipped when the cluster has no keys and the backup is gone.
  await using restored = connect({ endpoints: [fresh.next()], token: admin })
  await restored.store('default').delete('kept')
  expect(await job(fresh, admin, 'setup', '--restore', join(directory, 'gone'))).toMatch(
    /^0 skipped the restore/,
  )
  expect(await job(lost, admin, ...restore)).toMatch(/^4 .*condition-failed/s)
})

it("the rotation command in docs/kubernetes.md can be repeated, and replaces the Helm chart's admin secret even after a restore", async () => {
  const inSecret = 'admin-secret-of-the-new-installation'
  await using lost = await start(4, oneNode)
  await using fresh = await start(5, oneNode, inSecret)
  const directory = await temporaryDirectory()
  expect(await job(lost, admin, 'backup', directory)).toMatch(/^0 /)
  expect(await job(fresh, inSecret, 'setup', '--restore', directory)).toMatch(/^0 /)
  const statusOf = async (secret: string): Promise<number> =>
    (await fetch(`${fresh.next()}/v1/me`, { headers: { authorization: `Bearer ${secret}` } })).status
  const env = { TRIVET_ENDPOINTS: fresh.next(), TRIVET_TOKEN: inSecret }
  for (const unclear of [[], ['admin', '--self']])
    expect(await trivet(['token', 'rotate', ...unclear], { env })).toMatchObject({ status: 2 })

  const manual = await readFile(join(import.meta.dirname, '../../../docs/kubernetes.md'), 'utf8')
  const [, recipe = ''] = /\$TRIVET_ADMIN_TOKEN trivet (token rotate [^']+)'/.exec(manual) ?? []
  const rotate = async (command: string) => String((await trivet(command.split(' '), { env })).stdout).trim()
  // The first response is lost, so the operator repeats the command with the old secret.
  await rotate(recipe)
  expect(await statusOf(await rotate(recipe))).toBe(200)

  const afterLeak = await rotate(recipe.replace(/ --overlap \S+/, ''))
  expect(await statusOf(inSecret)).toBe(401)
  expect(await statusOf(afterLeak)).toBe(200)
  // The restore has left out the backup's admin.
  expect(await statusOf(admin)).toBe(401)
})

describe("the Kubernetes setup job, which installs the backup token's secret", () => {
  const leaked = 'l'.repeat(32)
  const other = 'o'.repeat(32)
  const refused = /^The key "backup" of the Secret may hold a rotated or revoked secret/

  async function setUp() {
    const cluster = await start(3, { nodes: 1, api: { threads: 0 } })
    const access = { endpoints: [cluster.next()], token: admin, timeout: '20s' }
    const client = connectRemote(access, { usesIdempotencyKeysInsteadOfSession: false })
    onTestFinished(async () => {
      await client.close()
      await cluster[Symbol.asyncDispose]()
    })
    const isValid = async (secret: string) =>
      (await fetch(`${cluster.next()}/v1/me`, { headers: { authorization: `Bearer ${secret}` } })).ok
    /**
     * Calls `activateTokenSecret`, and checks that the secret is valid exactly if it was not refused.
     * Resolves with the refusal, or with `valid`.
     */
    const provide = async (secret: string) => {
      const refusal = await activateTokenSecret(client, access, { name: 'backup', secret })
      expect(await isValid(secret)).toBe(refusal === undefined)
      return refusal ?? 'valid'
    }
    /** Fills the admin's share of the audit log, so that the earlier entries are evicted. */
    const evictAudit = async () => {
      const [last] = (await client.audit()).entries
      const stores = [{ store: 'default', prefix: 'p'.repeat(500) }]
      while ((await client.audit({ before: (last?.id ?? 0) + 1 })).entries.length > 0)
        await Promise.all(Array.from({ length: 100 }, () => client.mintToken({ name: randomUUID(), stores })))
    }
    return { cluster, client, isValid, provide, evictAudit }
  }

  it.for(['rotateToken', 'revokeToken'] as const)(
    'refuses to install the secret again after the token was rotated or revoked: %s',
    async (end) => {
      const { client, provide } = await setUp()
      expect(await provide(leaked)).toBe('valid')
      await client[end]('backup')
      expect(await provide(leaked)).toMatch(refused)
      expect(await provide(other)).toBe('valid')
      // The old secret returns to the Secret, as it would after a commit is reverted.
      expect(await provide(leaked)).toMatch(refused)
      expect(await provide(other)).toBe('valid')
    },
  )

  it.for(['rotateToken', 'revokeToken'] as const)(
    'refuses a rotated or revoked secret, even if an admin created that secret and no job has ever seen it: %s',
    async (end) => {
      const { client, provide } = await setUp()
      // Create the token without a marker, as the job of 0.3.0 did.
      await client.mintToken({ name: 'backup', backup: true, secret: leaked })
      await client.rotateToken('backup')
      expect(await provide(leaked)).toMatch(refused)
      expect(await provide((await client.rotateToken('backup')).secret)).toBe('valid')
      const unseen = await client.rotateToken('backup')
      await client[end]('backup')
      expect(await provide(unseen.secret)).toMatch(refused)
    },
  )

  it('refuses a revoked secret even after the revocation has dropped out of the audit log', async () => {
    const { client, provide, evictAudit } = await setUp()
    await provide(leaked)
    const unseen = await client.rotateToken('backup')
    await client.revokeToken('backup')
    await evictAudit()
    for (const secret of [leaked, unseen.secret])
      expect(await provide(secret)).toMatch(/token create backup --backup/)
    expect(await provide((await client.mintToken({ name: 'backup', backup: true })).secret)).toBe('valid')
  })

  it('refuses a revoked secret in a new cluster that is restored from a backup taken after the revocation', async () => {
    const lost = await setUp()
    const fresh = await setUp()
    const file = join(await temporaryDirectory(), 'monday.backup')
    await lost.provide(leaked)
    await lost.client.revokeToken('backup')
    const headers = { authorization: `Bearer ${admin}` }
    await writeFile(file, await (await fetch(`${lost.cluster.next()}/v1/backup`, { headers })).bytes())
    await writeFile(`${file}.token`, leaked)
    expect(
      await job(fresh.cluster, admin, 'setup', '--restore', file, '--backup-token-file', `${file}.token`),
    ).toMatch(/^1 restored 0 keys.*may hold a rotated or revoked secret/s)
    expect(await fresh.isValid(leaked)).toBe(false)
  })

  it('does not replace an unrelated token that happens to be named backup', async () => {
    const { client, isValid, provide } = await setUp()
    const { secret } = await client.mintToken({ name: 'backup', stores: ['default'] })
    expect(await provide(other)).toMatch(/^The token "backup" is not a backup token/)
    expect(await isValid(secret)).toBe(true)
  })
})
