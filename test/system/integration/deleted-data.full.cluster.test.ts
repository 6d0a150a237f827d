// Replaces the data directory of a running node, or only its state (rule 1).

import { cp, rename, rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { startProcessCluster } from '../../support/process-cluster.ts'

it('a node whose directory is replaced by a link to a copy acknowledges nothing more (rule 1)', async () => {
  await using cluster = await startProcessCluster({ nodes: 1 })
  const { data } = cluster.node('n1')
  // The copy fails if the node removes a file meanwhile.
  await eventually(async () => expect(await cp(data, `${data}.copy`, { recursive: true })).toBeUndefined())
  await symlink(`${data}.copy`, `${data}.link`)
  await rename(data, `${data}.old`)
  await rename(`${data}.link`, data)
  await eventually(async () =>
    expect(await cluster.tryFetchClusterStatus('n1')).toMatchObject({ findings: [{ problem: 'data-gone' }] }),
  )
  const response = await cluster.fetch('n1', '/v1/stores/default/keys/late', { method: 'PUT', body: 'x' })
  expect(response.status).toBe(503)
})

it('a node whose state is replaced by an older copy acknowledges nothing more, and loses nothing (rule 1)', async () => {
  await using cluster = await startProcessCluster({ nodes: 1 })
  const { data } = cluster.node('n1')
  const state = join(data, 'state-0')
  const request = { method: 'PUT', body: 'v'.repeat(2 ** 20) }
  const put = async (key: string) =>
    (await cluster.fetch('n1', `/v1/stores/default/keys/${key}`, request)).status
  await eventually(async () => expect(await cp(state, `${data}.copy`, { recursive: true })).toBeUndefined())
  expect(await put('early')).toBe(201)
  // A backup flushes the state, so the value is in an open file afterwards.
  const backUp = (name: string) =>
    trivet(['backup', `${data}.${name}`, '--consistency', 'stale', '--endpoint', cluster.urls[0] ?? ''], {
      env: { TRIVET_TOKEN: cluster.token },
    })
  await backUp('before')
  await rename(state, `${data}.old`)
  await symlink(`${data}.copy`, state)
  await rm(`${data}.old`, { recursive: true })
  await eventually(async () =>
    expect(await cluster.tryFetchClusterStatus('n1')).toMatchObject({ findings: [{ problem: 'data-gone' }] }),
  )
  expect(await put('late')).toBe(503)
  const { stdout, stderr } = await backUp('after')
  expect(`${stdout}${stderr}`).toMatch(/^1 key as of/)
  await cluster.stop('n1')
  await cluster.start('n1')
  await eventually(async () =>
    expect(await (await cluster.fetch('n1', '/v1/stores/default/keys/early')).text()).toHaveLength(2 ** 20),
  )
})
