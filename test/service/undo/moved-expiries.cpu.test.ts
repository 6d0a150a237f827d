// Elections move every `expires` by a few milliseconds (rule 23). That is no change of a key for a partial restore.

import { expect, it } from 'vitest'
import { simulate } from '../../../src/testing/index.ts'

it('a partial restore leaves a key alone whose expiry only the elections have moved (rule 38)', () =>
  simulate({ seed: 1, nodes: 3 }, async (cluster) => {
    const admin = cluster.client('admin')
    const store = admin.store('default')
    const expires = new Date(Date.now() + 3_600_000)
    for (const key of ['same', 'touched']) await store.set(key, 'value', { expires })
    const response = await fetch(`${cluster.endpoints[0]}/v1/backup`, {
      headers: { authorization: `Bearer ${cluster.token}` },
    })
    const backup = await response.bytes()

    for (const node of cluster.nodes) cluster.delay(node, '20ms')
    for (const node of [...cluster.nodes, ...cluster.nodes]) {
      await admin.transferLeadership(node)
      await cluster.advance('2s')
    }
    await cluster.advance('61s')
    const moved = await store.getEntry('same')
    expect(Number(moved?.expires)).toBeGreaterThan(Number(expires))

    await store.touch('touched', { expires: new Date(Number(moved?.expires) + 1) })
    expect(await store.restore(backup)).toMatchObject({ unchanged: 1, overwritten: 1 })
    expect(await store.getEntry('same')).toMatchObject({ revision: moved?.revision })
  }))
