// An operator takes a token out of cluster.yml at one follower.

import { readFile, writeFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { shell } from '../../support/cli-process.ts'
import { ask } from '../../support/http-client.ts'
import { startProcessCluster } from '../../support/process-cluster.ts'

const secret = 'c'.repeat(40)
const admin = { name: 'admin', admin: true, secret: `\${TRIVET_ADMIN_TOKEN}` }
const contractor = { name: 'contractor', stores: ['default'], secret }

it('trivet status names a token that has left cluster.yml, until its line is back or it is revoked', async () => {
  await using cluster = await startProcessCluster({
    nodes: 2,
    threads: 2,
    settings: { tokens: [admin, contractor] },
  })
  const follower = (await cluster.leader()) === 'n1' ? 'n2' : 'n1'
  const run = async (line: string) => {
    const env = { TRIVET_ENDPOINTS: cluster.urls.join(' '), TRIVET_TOKEN: cluster.token }
    return (await shell(line, { env })).stdout.toString()
  }
  const viewOf = async (token: string) =>
    (await ask(cluster.url(follower), 'GET', '/v1/cluster', { token })).text
  const untilReported = (isReported: boolean) =>
    eventually(async () => expect((await viewOf(cluster.token)).includes('tokens-differ')).toBe(isReported))
  const reloadWith = async (tokens: readonly object[]) => {
    const config = JSON.parse(await readFile(cluster.configPath, 'utf8'))
    await writeFile(cluster.configPath, JSON.stringify({ ...config, tokens }))
    process.kill(cluster.process(follower).pid, 'SIGHUP')
  }

  await reloadWith([admin])
  await untilReported(true)
  await reloadWith([admin, { ...contractor, secret: `\${UNSET_TOKEN}` }])
  await untilReported(false)

  await reloadWith([admin])
  await untilReported(true)
  const status = await run('trivet status')
  expect(status).toContain('The token contractor still works')
  expect(status).toContain(`the file of ${follower}`)
  expect(status).not.toContain('All is well')
  expect(await viewOf(secret)).toMatch(/^(?!.*contractor).*"members"/)
  await eventually(() => expect(cluster.output(follower)).toContain('trivet token revoke contractor'), {
    seconds: 30,
  })

  await run(/\$ (trivet token revoke .*)/.exec(status)?.[1] ?? 'false')
  await untilReported(false)
  expect(await viewOf(secret)).toContain('unauthenticated')
}, 180_000)
