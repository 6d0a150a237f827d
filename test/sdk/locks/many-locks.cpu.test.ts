// A client with many locks releases them in waves when it is closed.

import { expect, it } from 'vitest'
import { simulate } from '../../../src/testing/index.ts'

it('a caller that waits for a lock does not get it once its client is closed', () =>
  simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    const client = cluster.client()
    const store = client.store('default')
    await store.lock('wanted', { ttl: '1h' })
    await Promise.all(Array.from({ length: 1000 }, () => client.lease('1h')))
    const outcome = store.lock('wanted', { ttl: '1h' }).then(
      () => 'acquired',
      (error) => error.code,
    )
    await cluster.advance('1s')
    await client.close()
    expect(await outcome).toBe('invalid-store')
    await cluster.client('rival').store('default').lock('wanted', { wait: 0 })
  }))

it('the locks and leases of later waves are renewed until their turn', () =>
  simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    const client = cluster.client('app')
    await Promise.all(Array.from({ length: 2000 }, () => client.lease('1h')))
    const held = [await client.lease('3s'), await client.store('default').lock('last', { ttl: '3s' })]
    cluster.delay('app', '400ms')
    const closedAt = cluster.now()
    await client.close()
    expect(cluster.now() - closedAt).toBeGreaterThan(3000)
    expect(held.map(({ signal }) => signal.reason.code)).toEqual(['invalid-store', 'invalid-store'])
    expect(await cluster.client('rival').leases()).toEqual([])
  }))
