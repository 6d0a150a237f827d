// The commands that the jobs of the Helm chart run.

import { readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connect } from '../../src/sdk/index.ts'
import { hashOf } from '../api/memory-node.ts'
import { type ServedCluster, startServedCluster } from '../support/served-cluster.ts'
import { temporaryDirectory, trivet } from './run.ts'

const admin = 'admin-secret-of-the-tests-0123456789'

function start(seed: number): Promise<ServedCluster> {
  const tokens = [{ name: 'admin', hash: hashOf(admin), principal: { type: 'admin' } }] as const
  return startServedCluster({ seed, founding: { stores: [{ name: 'default' }], tokens, valueBytes: 4096 } })
}

async function job(at: ServedCluster, token: string, ...args: readonly string[]): Promise<string> {
  const env = { TRIVET_ENDPOINTS: at.next(), TRIVET_TOKEN: token }
  const { status, stdout, stderr } = await trivet(['kubernetes', ...args], { env })
  return `${status} ${stdout}${stderr}`
}

it('keeps the newest backups, and restores the last into a cluster with other secrets', async () => {
  await using lost = await start(1)
  await using fresh = await start(2)
  const directory = await temporaryDirectory()
  const [file, first, second] = [join(directory, 'token'), 'a'.repeat(32), 'b'.repeat(32)]
  const restore = ['setup', '--restore', directory, '--backup-token-file', file]
  await writeFile(file, first)
  expect(await job(lost, admin, ...restore)).toMatch(/^1 .* has no scheduled backup/)
  expect(await job(lost, admin, 'setup', '--backup-token-file', file)).toBe('0 created the token backup\n')
  expect(await job(lost, admin, 'setup', '--backup-token-file', file)).toBe('0 ')

  await using client = connect({ endpoints: [lost.next()], token: admin })
  await client.store('default').set('kept', 'yes')
  const dated = (year: number) => `trivet-${year}0101T000000Z.backup`
  for (const name of [dated(2001), dated(2002), `${dated(2003)}.partial`, 'trivet-mine.backup'])
    await writeFile(join(directory, name), '')
  expect(await job(lost, second, 'backup', directory, '--keep', '1')).not.toMatch(/^0/)
  expect(await readdir(directory)).toHaveLength(5)
  const [, written] =
    /^0 .*wrote (\S+),/s.exec(await job(lost, first, 'backup', directory, '--keep', '2')) ?? []
  expect((await readdir(directory)).sort()).toEqual(['token', dated(2002), written, 'trivet-mine.backup'])

  await writeFile(file, second)
  expect(await job(fresh, admin, ...restore)).toMatch(/^0 restored 1 key.*created the token backup/s)
  expect(await job(fresh, second, 'backup', directory)).toMatch(/^0 1 key/)
  expect(await job(fresh, admin, ...restore)).toMatch(/^4 .*condition-failed/s)
})
