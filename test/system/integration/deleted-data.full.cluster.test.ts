// Replaces the data directory of a running node (rule 1).

import { cp, rename, symlink } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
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
