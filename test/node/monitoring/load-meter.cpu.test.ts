// Tests the load and the errors that a whole cluster reports.

import { expect, it } from 'vitest'
import { simulate } from '../../../src/testing/index.ts'

it('counts each key of a stream and of a transaction, and sums the errors of all members', () =>
  simulate({ seed: 1 }, async (cluster) => {
    const client = cluster.client()
    const store = client.store('default')
    const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
    await pause(3000)
    await store.setMany(Array.from({ length: 100 }, (_, n) => [`k${n}`, 'x'] as const))
    await Array.fromAsync(store.entries())
    await pause(1300)
    const { members } = await client.cluster()
    for (const kind of ['reads', 'writes'] as const)
      expect(members.reduce((sum, { load }) => sum + (load?.[kind].perSecond ?? 0), 0)).toBeGreaterThan(40)
    const headers = { authorization: `Bearer ${cluster.token}` }
    for (const url of cluster.endpoints) await fetch(`${url}/v1/stores/default/keys/missing`, { headers })
    await pause(200)
    expect((await client.usage()).lastMinute?.errors).toContainEqual({ name: 'no-such-key', count: 3 })
  }))
