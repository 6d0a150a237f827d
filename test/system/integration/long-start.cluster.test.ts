// Tests a node process whose start is long. A sparse file makes its state large, and `held-disk.ts` keeps the
// start in one step for as long as the test needs.

import { existsSync } from 'node:fs'
import { readFile, truncate, writeFile } from 'node:fs/promises'
import https from 'node:https'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { probeReadiness } from '../../../src/cli/readiness-probe.ts'
import { isReachable } from '../../../src/cli/server/ports.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { clientOf, defaultThreads, logOf, startProcessCluster } from '../../support/process-cluster.ts'
import { fileOf } from '../../support/tls-node.ts'

it('a long start reports its progress, stops on SIGTERM, and answers liveness at once only on Kubernetes', async () => {
  await using cluster = await startProcessCluster({ nodes: 1, threads: 0 })
  const { data } = cluster.node('n1')
  let url = cluster.url('n1')
  const hold = (pathPart: string) => writeFile(join(data, 'held'), pathPart)
  const untilReadiness = (expected: object) =>
    eventually(
      async () =>
        expect(await probeReadiness(url, { timeoutMs: 10_000, verifiesCertificate: false })).toMatchObject(
          expected,
        ),
      { seconds: 60 },
    )
  const beginLongStart = async (...flags: readonly string[]) => {
    const unlistedFile = join(data, 'state-0/999999.values')
    await writeFile(unlistedFile, '')
    await truncate(unlistedFile, 256 * 1024 * 1024)
    await hold('state-0')
    cluster.start('n1', ...flags)
  }
  const untilOpening = () => untilReadiness({ isReady: false, progress: { step: 'opening' } })
  await using client = clientOf(cluster, { timeout: 60_000 })
  await client.store('default').increment('count')
  await cluster.kill('n1')
  cluster.nodeFlags = [`--import=${new URL('held-disk.ts', import.meta.url)}`]

  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('KUBERNETES_SERVICE_HOST', undefined)
  await beginLongStart()
  await eventually(async () => expect(await logOf(cluster, 'n1')).toMatch('is checking its'), { seconds: 60 })
  expect(await isReachable(url)).toBe(false)
  const count = client.store('default').increment('count')
  expect(await cluster.process('n1').end('SIGTERM')).toMatchObject({ code: 0 })
  expect(await logOf(cluster, 'n1')).toMatch(/n1 is checking its \d+ MB.*stopped during the start/s)
  expect(existsSync(join(data, 'trivet.pid'))).toBe(false)

  vi.stubEnv('KUBERNETES_SERVICE_HOST', '127.0.0.1')
  await beginLongStart()
  await untilOpening()
  await hold('nothing')
  expect(await count).toBe(2n)
  await client.close()
  await cluster.kill('n1')

  const config = JSON.parse((await readFile(cluster.configPath, 'utf8')).replace('http://', 'https://'))
  const tls = { cert: fileOf('first', 'crt'), key: fileOf('first', 'key') }
  await writeFile(cluster.configPath, JSON.stringify({ ...config, tls }))
  url = url.replace('http', 'https')
  await beginLongStart('--threads', String(defaultThreads))
  await untilOpening()
  expect(await livenessAt(url)).toBe(200)
  await hold('frozen')
  await untilReadiness({ isReady: false, progress: { step: 'verifying' } })
  expect(await livenessAt(url)).toBe(200)
  await hold('nothing')
  await untilReadiness({ isReady: true })
})

function livenessAt(url: string): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    https
      .get(`${url}/livez`, { rejectUnauthorized: false, agent: false }, (response) =>
        resolve(response.resume().statusCode),
      )
      .on('error', reject)
  })
}
