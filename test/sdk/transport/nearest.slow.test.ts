// Stale reads, which any node serves from its own state, go to the nearest node. All times are virtual.

import { expect, it } from 'vitest'
import { connect, type Store } from '../../../src/sdk/index.ts'
import { Endpoints } from '../../../src/sdk/transport/endpoints.ts'
import { NearestNodes } from '../../../src/sdk/transport/nearest.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { simulate } from '../../../src/testing/index.ts'

it('sends stale reads to the nearest read replica, except while that replica is down', async () => {
  await simulate({ nodes: 1, readReplicas: 2, seed: 1, faults: false }, async (cluster) => {
    const { endpoints, token } = cluster
    const served: string[] = []
    const recording: typeof fetch = async (input, init) => {
      const response = await fetch(input, init)
      if (String(input).includes('/keys')) served.push(response.headers.get('trivet-node') ?? '')
      return response
    }
    await using client = connect({
      endpoints: endpoints.slice(0, 1),
      token,
      discover: true,
      fetch: recording,
    })
    const store = client.store('default')
    const server = async (options: Parameters<Store['getText']>[1]) => {
      for (let count = 0; count < 15; count++) expect(await store.getText('k', options)).toBe('v')
      return served.at(-1)
    }
    cluster.delay('n1', 40)
    cluster.delay('r1', 15)
    await store.set('k', 'v')
    expect(await server({})).toBe('n1')
    expect(await server({ maxStale: '1s' })).toBe('r2')
    expect(await server({ consistency: 'stale' })).toBe('r2')
    expect(await server({})).toBe('n1')
    await using atReplica = connect({ endpoints: endpoints.slice(2), token })
    const events = atReplica.store('default').watch({ key: 'watched', snapshot: true })
    for await (const { type } of events) {
      if (type === 'set') break
      await atReplica.store('default').set('watched', 'forwarded')
    }
    await cluster.kill('r2')
    expect(await server({ maxStale: '1s' })).toBe('r1')
    await cluster.restart('r2')
    await cluster.advance('6s')
    expect(await server({ maxStale: '1s' })).toBe('r2')
    await cluster.kill('r1')
    await cluster.kill('r2')
    expect([await cluster.leader(), await server({ maxStale: '1s' })]).toEqual(['n1', 'n1'])
  })
})

it('picks at random among equally near nodes, and leaves out those that are not ready', async () => {
  const addresses = ['a', 'b', 'unready']
  for (const [ranks, expected] of [
    [
      [0.2, 0.7, 0],
      ['a', 'b'],
    ],
    [
      [0.7, 0.2, 0],
      ['b', 'a'],
    ],
  ] as const) {
    const draws = [...ranks]
    const nearest = new NearestNodes({
      probe: async (address) => address !== 'unready',
      now: () => 0,
      random: () => draws.shift() ?? 0,
    })
    await eventually(() => expect(nearest.addressesNearestFirst(addresses, 0)).toEqual(expected), {
      pauseMs: 1,
    })
  }
})

it('tries a discovered read replica only after all other endpoints have failed', () => {
  const endpoints = new Endpoints(
    ['http://n2'],
    () => 0,
    async () => true,
  )
  endpoints.setMembers([{ http: 'http://n1' }, { http: 'http://n2' }, { http: 'http://r1', readOnly: true }])
  expect(endpoints.endpointsBestFirst(0, 'key-read')).toEqual(['http://n2', 'http://n1', 'http://r1'])
})
