// Tests that the writes of a batch keep their order on each key while simulated nodes crash and are
// partitioned (rule 16).

import { expect, it } from 'vitest'
import { type Cluster, simulate } from '../../../src/testing/index.ts'

type Result = { readonly status: number; readonly revision?: number }

/** Sends a batch, and returns its results. The list is empty if the batch has failed as a whole. */
async function send(
  cluster: Cluster,
  endpoint: string,
  operations: readonly object[],
): Promise<readonly Result[]> {
  const body = await fetch(`${endpoint}/v1/batch`, {
    method: 'POST',
    headers: { authorization: `Bearer ${cluster.token}`, 'content-type': 'application/json' },
    body: JSON.stringify({ operations }),
  })
    .then((response) => response.text())
    .catch(() => '{}')
  return JSON.parse(body).results ?? []
}

const set = { op: 'set', store: 'default', key: 'k', text: 'v' }

it('gives the writes of one key rising revisions under faults', async () => {
  await simulate({ faults: ['kill', 'partition', 'pause'] }, async (cluster) => {
    let complete = 0
    const write = async (endpoint: string) => {
      for (let round = 0; round < 30; round++) {
        const results = await send(cluster, endpoint, [set, set, set])
        const revisions = results.flatMap(({ revision }) => revision ?? [])
        expect(revisions).toEqual(revisions.toSorted((a, b) => a - b))
        if (revisions.length === 3) complete++
        await cluster.advance(200)
      }
    }
    await Promise.all(cluster.endpoints.map(write))
    expect(complete).toBeGreaterThan(0)
  })
})

it('refuses the sets of a batch while disks are full, and the later deletes of their keys', async () => {
  await simulate({}, async (cluster) => {
    const [endpoint = ''] = cluster.endpoints
    await send(cluster, endpoint, [set])
    for (const node of cluster.nodes) await cluster.fillDisk(node)
    const remove = { op: 'delete', store: 'default', key: 'k' }
    expect(await send(cluster, endpoint, [remove, set, remove, { ...remove, key: 'other' }])).toMatchObject([
      { deleted: true },
      { status: 507 },
      { status: 507 },
      { deleted: false },
    ])
  })
})

it("if a session's set is refused, its later delete of the same key is not applied either", async () => {
  await simulate({ nodes: 1 }, async (cluster) => {
    const store = cluster.client().store('default')
    await store.setMany([
      ['k', 'v'],
      ['other', 'v'],
    ])
    await cluster.fillDisk('n1')
    const writes = Promise.allSettled([store.set('k', 'again'), store.delete('k')])
    expect(await store.delete('other')).toMatchObject({ deleted: true })
    expect(await store.exists('k')).toBe(true)
    await writes
  })
})
