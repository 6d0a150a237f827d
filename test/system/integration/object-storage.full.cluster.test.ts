// Runs the Helm chart's jobs with a real rclone and a real S3 server on loopback. The jobs upload backups,
// and restore a lost cluster from them.

import { spawn, spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { copyFile, mkdir, readdir, rename, rm, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { isReachable } from '../../../src/cli/server/ports.ts'
import { connect } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { freePorts } from '../../support/ports.ts'
import { clientOf, startProcessCluster } from '../../support/process-cluster.ts'

const rclone = spawnSync('which', ['rclone'], { encoding: 'utf8' }).stdout.trim()

/**
 * Serves the directories in `root` as S3 buckets. Resolves with the environment variables that define the
 * rclone remote `s3`.
 */
async function serveS3(root: string): Promise<Record<string, string>> {
  const address = `127.0.0.1:${await freePorts(1)}`
  const flags = ['--addr', address, '--auth-key', 'trivet,its-secret', '--dir-cache-time', '0s']
  const server = spawn(rclone, ['serve', 's3', root, ...flags], {
    env: { RCLONE_CONFIG: '/dev/null' },
    stdio: 'ignore',
  })
  onTestFinished(() => void server.kill('SIGKILL'))
  await eventually('the S3 server', () => isReachable(`http://${address}`))
  return {
    RCLONE_CONFIG: '/dev/null',
    RCLONE_CONFIG_S3_TYPE: 's3',
    RCLONE_CONFIG_S3_PROVIDER: 'Other',
    RCLONE_CONFIG_S3_ENDPOINT: `http://${address}`,
    RCLONE_CONFIG_S3_ACCESS_KEY_ID: 'trivet',
    RCLONE_CONFIG_S3_SECRET_ACCESS_KEY: 'its-secret',
    RCLONE_CONFIG_S3_NO_CHECK_BUCKET: 'true',
  }
}

it("a cluster that has lost all its volumes is restored from the backup job's copy in S3", async ({
  skip,
}) => {
  skip(rclone === '', 'no rclone here')
  const root = await temporaryDirectory()
  const tools = await temporaryDirectory()
  const stored = join(root, 'bucket/trivet')
  await mkdir(stored, { recursive: true })
  const remote = await serveS3(root)
  await using cluster = await startProcessCluster({
    nodes: 1,
    threads: 2,
    settings: { stores: { default: { history: '1h' } } },
  })
  const job = async (args: readonly string[], more = {}) => {
    const env = { ...remote, TRIVET_ENDPOINTS: cluster.urls.join(), TRIVET_TOKEN: cluster.token, ...more }
    const { status, stdout, stderr } = await trivet(['kubernetes', ...args, '--rclone'], { env })
    return `${status} ${stdout}${stderr}`
  }
  const backUp = (more = {}) => job(['backup', 's3:bucket/trivet', '--keep', '2'], more)
  const restore = (file = '') => job(['setup', '--restore', `s3:bucket/trivet/${file}`])

  await using admin = clientOf(cluster)
  const { secret: token } = await admin.mintToken({ name: 'api', stores: ['default'] })
  await using service = connect({ endpoints: cluster.urls, token })
  const store = service.store('default')
  await using registration = await store.register('services/api', 'here', { ttl: '3s', onError: () => {} })
  // Together these values need a multipart upload.
  const large = randomBytes(1024 * 1024)
  for (const at of Array(6).keys()) await store.set(`large/${at}`, large)

  const dated = (year: number) => `trivet-${year}0101T000000Z.backup`
  for (const name of [dated(2001), dated(2002), 'other']) await writeFile(join(stored, name), 'no backup')
  const complete = async () => (await readdir(stored)).filter((name) => !name.endsWith('.partial')).sort()
  expect(await backUp({ RCLONE_CONFIG_S3_SECRET_ACCESS_KEY: 'wrong' })).toMatch(
    /^1 .*SignatureDoesNotMatch.*rclone rcat .* ended with status/s,
  )
  expect(await backUp({ PATH: tools })).toBe('1 rclone is not on the PATH: install it.\n')
  // This fake rclone accepts the whole upload, but stores only its beginning.
  const truncating = `#!/bin/sh\n[ $1 = rcat ] || exec ${rclone} "$@"\n{ head -c 100000; cat > /dev/null; } | ${rclone} "$@"`
  await writeFile(join(tools, 'rclone'), truncating, { mode: 0o755 })
  expect(await backUp({ PATH: tools + delimiter + process.env['PATH'] })).toMatch(
    /^1 .*invalid-request: .*backup/s,
  )
  expect(await complete()).toEqual(['other', dated(2001), dated(2002)])
  const [, first = ''] =
    /^0 6 keys .*cannot be read.*wrote (\S+), deleted 0 older/s.exec(await backUp()) ?? []
  await rename(join(stored, first), join(stored, dated(2001)))
  await copyFile(join(stored, dated(2001)), join(stored, dated(2003)))
  const [, written] = /^0 6 keys .*wrote (\S+), deleted 1 older/s.exec(await backUp()) ?? []
  expect((await readdir(stored)).sort()).toEqual(['other', dated(2002), dated(2003), written])
  expect(await restore()).toMatch(/^1 .*cannot be read.*restore\.file/s)
  expect(await restore(written)).toMatch(/^4 .*condition-failed/s)

  await cluster.kill('n1')
  const { data } = cluster.node('n1')
  await rm(data, { recursive: true })
  await rm(`${cluster.configPath}.bootstrapped`)
  await cluster.ensurePeerKey('n1')
  await cluster.writeConfiguration()
  cluster.start('n1')
  expect(await restore('missing')).toMatch(/^1 .*s3:bucket\/trivet\/missing does not exist/s)
  expect(await restore(dated(2002))).toMatch(/^1 .*invalid-request/s)
  await rm(join(stored, dated(2002)))
  expect(await restore()).toMatch(new RegExp(`^0 restored 6 keys.*${written}`, 's'))
  await eventually('the registration', () => store.exists(registration.key))
  expect(large.equals((await store.get('large/5')) ?? Buffer.of())).toBe(true)
})
