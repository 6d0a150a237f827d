// Tests a real node whose `limits.valueBytes` is changed after the cluster's first start.

import { readFile, writeFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { trivet } from '../../support/cli-process.ts'
import { clientOf, logOf, startProcessCluster } from '../../support/process-cluster.ts'

it('a node starts with a raised limit on values, warns, and reports the limit that holds', async () => {
  await using cluster = await startProcessCluster({ nodes: 1, settings: { limits: { valueBytes: 10_000 } } })
  const config = JSON.parse(await readFile(cluster.configPath, 'utf8'))
  const reportedLimitWith = async (valueBytes: number) => {
    await cluster.kill('n1')
    await writeFile(cluster.configPath, JSON.stringify({ ...config, limits: { valueBytes } }))
    cluster.start('n1')
    await cluster.ready()
    await using client = clientOf(cluster)
    return (await client.stores())[0]?.maxValueBytes
  }

  expect([await reportedLimitWith(9_000), await reportedLimitWith(10_000)]).toEqual([9_000, 10_000])
  expect(await logOf(cluster, 'n1')).not.toContain('limits.valueBytes')
  expect(await reportedLimitWith(20_000)).toBe(10_000)
  expect(await logOf(cluster, 'n1')).toMatch(/limits\.valueBytes is 20000, but .* 10000/)

  const env = { TRIVET_ENDPOINTS: cluster.url('n1'), TRIVET_TOKEN: cluster.token }
  const creation = await trivet(['store', 'create', 'large', '--max-value-bytes', '10001'], { env })
  expect(creation.stderr).toContain('at most 10000, the limit of the cluster')
  const input = JSON.stringify({ key: 'large', value: Buffer.alloc(10_001).toString('base64') })
  const dryRun = await trivet(['import', '-', '--dry-run'], { env, input })
  expect(dryRun.stderr).toContain('must have at most 10000')
})
