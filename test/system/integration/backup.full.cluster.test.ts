// Copies a hundred thousand keys with binary values from one real cluster to another through files, and
// compares the clusters. Also restores a lost cluster while its clients keep running.

import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, test } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { clientOf, type ProcessCluster, startProcessCluster } from '../../support/process-cluster.ts'
import { dayInAYear } from '../../support/times.ts'

const count = 100_000
const firstExpiry = Date.parse(dayInAYear())

/**
 * The lines to import, in the export format: binary values of 0 to 300 bytes with content types. Every third
 * key has an expiry.
 */
function lines(): string {
  const all: string[] = []
  for (let n = 0; n < count; n++) {
    const noise = createHash('sha512').update(String(n)).digest()
    const value = Buffer.concat(Array.from({ length: 5 }, () => noise)).subarray(0, n % 301)
    const expires = n % 3 === 0 ? { expires: new Date(firstExpiry + n * 1001).toISOString() } : {}
    const row = {
      key: `k/${noise.toString('hex', 0, 4)}/${n}`,
      value: value.toString('base64'),
      contentType: `x/y${n % 9}`,
    }
    all.push(JSON.stringify({ ...row, ...expires }))
  }
  return `${all.join('\n')}\n`
}

/** A digest of the lines of an export, with or without revisions, and the number of lines. */
async function digestOf(file: string, { revisions }: { readonly revisions: boolean }) {
  const hash = createHash('sha256')
  let rows = 0
  for await (const line of createInterface({ input: createReadStream(file) })) {
    const { key, value, contentType, expires, revision, end } = JSON.parse(line) as Record<string, unknown>
    if (end === true) continue
    rows += 1
    hash.update(JSON.stringify([key, value, contentType, expires, revisions ? revision : 0]))
  }
  return { rows, digest: hash.digest('hex') }
}

test.concurrent('backup and restore, and export and import, preserve every key exactly', {
  timeout: 600_000,
}, async () => {
  const cwd = await temporaryDirectory()
  await writeFile(join(cwd, 'made'), lines())
  await using source = await startProcessCluster()
  await using target = await startProcessCluster({ nodes: 1 })
  const at = async (cluster: ProcessCluster, ...args: readonly string[]) => {
    const env = { TRIVET_ENDPOINTS: cluster.urls.join(','), TRIVET_TOKEN: cluster.token }
    const { status, stdout, stderr } = await trivet(args, { cwd, env })
    expect({ args, status, stderr: status === 0 ? '' : stderr }).toEqual({ args, status: 0, stderr: '' })
    return stdout.toString()
  }

  expect(await at(source, 'import', 'made')).toBe(`set ${count} keys in default\n`)
  await at(source, 'backup', 'saved')
  await at(target, 'restore', 'saved')
  await at(source, 'export', 'before')
  await at(target, 'export', 'after')
  const before = await digestOf(join(cwd, 'before'), { revisions: true })
  expect(before.rows).toBe(count)
  expect(await digestOf(join(cwd, 'after'), { revisions: true })).toEqual(before)

  await at(target, 'store', 'create', 'second')
  await at(target, 'import', 'before', '--store', 'second')
  await at(target, 'export', 'again', '--store', 'second')
  expect(await digestOf(join(cwd, 'again'), { revisions: false })).toEqual(
    await digestOf(join(cwd, 'before'), { revisions: false }),
  )
})

test.concurrent("after the same backup is restored twice, no lock's fencing token is reused, and open watches start over (rule 24)", async ({
  expect,
}) => {
  await using cluster = await startProcessCluster({ nodes: 1 })
  const store = clientOf(cluster).store('default')
  const stop = new AbortController()
  const { signal } = stop
  const mirror = new Set<string>()
  const mirroring = (async () => {
    for await (const event of store.watch({ prefix: 'flag/', snapshot: true, signal })) {
      if (event.type === 'reset') mirror.clear()
      if (event.type === 'set') mirror.add(event.key)
    }
  })().catch((error: unknown) => mirror.add(String(error)))
  await store.set('flag/saved', '')
  const body = await (await cluster.fetch('n1', '/v1/backup')).arrayBuffer()
  let holder = await store.lock('job', { ttl: '1m' })
  const errors: unknown[] = []
  await using flags = await store.mirror({ prefix: 'flag/', onError: (error) => errors.push(error) })
  for (let round = 0; round < 2; round++) {
    const waiter = store.lock('job', { ttl: '1m', wait: '90s', signal })
    await eventually(async () =>
      expect(await (await cluster.fetch('n1', '/v1/stores/default')).json()).toMatchObject({ keys: 3 }),
    )
    const { revision: lost } = await store.set('flag/lost', '')
    await eventually(() => expect([...mirror]).toContain('flag/lost'))
    await flags.waitFor(lost)

    await cluster.kill('n1')
    const { data } = cluster.node('n1')
    for (const name of await readdir(data))
      if (name !== 'peer.key') await rm(join(data, name), { recursive: true })
    await rm(`${cluster.configPath}.bootstrapped`)
    cluster.start('n1')
    await cluster.ready()
    // Waits until both clients have reconnected to the empty cluster.
    await eventually(() => expect([...mirror]).toEqual([]))
    // Unlike the watch, a mirror refuses to go back to the empty store, and reports an error.
    await eventually(() => expect(errors.join()).toContain('restore it'))
    errors.length = 0
    expect([...flags.snapshot().keys()].sort()).toEqual(['lost', 'saved'])
    await eventually(async () =>
      expect(await (await cluster.fetch('n1', '/metrics')).text()).toMatch(/queue="revisions".*} 1$/m),
    )

    const headers = { 'content-type': 'application/octet-stream' }
    expect(await cluster.fetch('n1', '/v1/restore', { method: 'POST', headers, body })).toMatchObject({
      status: 200,
    })
    await holder.release()
    holder = await waiter
    expect(holder.token).toBeGreaterThan(lost)
    await eventually(() => expect([...mirror]).toEqual(['flag/saved']))
    await eventually(() => expect([...flags.snapshot().keys()]).toEqual(['saved']))
    const resumed = store.watch({ from: String(lost), signal })[Symbol.asyncIterator]()
    expect((await resumed.next()).value).toEqual({ type: 'reset' })
  }
  await holder.release()
  stop.abort()
  await mirroring
})
