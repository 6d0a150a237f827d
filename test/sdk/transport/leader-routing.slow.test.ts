// Writes go straight to the leader. Reads stay on their node unless the leader is faster. Correctness never
// depends on the client's guess of the leader.

import { setTimeout } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { RemoteClient } from '../../../src/sdk/client.ts'
import type { Store } from '../../../src/sdk/store.ts'
import { createFetchExchange } from '../../../src/sdk/transport/exchange.ts'
import { Requester } from '../../../src/sdk/transport/requester.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const endpoints = ['http://one:1', 'http://two:2', 'http://three:3']

/** Three nodes, each with its own endpoint. They all name the leader. */
class ThreeNodes {
  leader: string | undefined = 'n3'
  readonly hung = new Set<string>()
  readonly down = new Set<string>()
  /** How long a follower takes to ask the leader before it serves a read, in milliseconds. */
  followerDelayMs = 0
  readonly #requests: string[] = []

  readonly fetch = async (url: string, init: RequestInit): Promise<Response> => {
    const { origin, pathname } = new URL(url)
    const node = `n${endpoints.indexOf(origin) + 1}`
    this.#requests.push(pathname === '/livez' ? `${node} who` : `${node} ${init.method}`)
    if (this.down.has(node)) throw new TypeError('fetch failed')
    if (this.hung.has(node)) await new Promise((_, no) => init.signal?.addEventListener('abort', no))
    if (init.method === 'GET' && node !== this.leader && this.followerDelayMs > 0)
      await setTimeout(this.followerDelayMs)
    const headers = new Headers({ 'Trivet-Node': node, 'Trivet-Revision': '7', ETag: '"7"' })
    if (this.leader !== undefined) headers.set('Trivet-Leader', this.leader)
    if (pathname.endsWith('/default')) return Response.json({ name: 'default' }, { headers })
    if (init.method === 'GET') return new Response('value', { headers })
    return Response.json({ revision: 7, created: false, changed: true }, { headers })
  }

  /** Returns and clears the requests that the nodes have received. */
  takeRequests(): readonly string[] {
    return this.#requests.splice(0)
  }
}

async function client(threeNodes: ThreeNodes) {
  const requester = new Requester({
    endpoints,
    token: 'secret',
    callTimeoutMs: 30_000,
    exchange: createFetchExchange(threeNodes.fetch),
    random: () => 0,
    discover: false,
    usesIdempotencyKeysInsteadOfSession: true,
  })
  const connected = new RemoteClient(requester)
  const store = await connected.open('default')
  return { store, [Symbol.asyncDispose]: () => connected.close() }
}

describe('a client of three endpoints', () => {
  it('probes its other endpoints to find the leader, then sends writes to the leader, and keeps sending reads to its first endpoint', async () => {
    const threeNodes = new ThreeNodes()
    await using connection = await client(threeNodes)
    await connection.store.set('key', 'value')
    expect(threeNodes.takeRequests().filter((asked) => asked.endsWith('who'))).toEqual(['n2 who', 'n3 who'])
    await connection.store.set('key', 'value')
    await connection.store.get('key')
    await connection.store.set('key', 'value')
    expect(threeNodes.takeRequests()).toEqual(['n3 PUT', 'n1 GET', 'n3 PUT'])
  })

  it('asks each endpoint for its node id only once, and only after a response has named a leader', async () => {
    const threeNodes = new ThreeNodes()
    threeNodes.leader = undefined
    await using connection = await client(threeNodes)
    await connection.store.get('key')
    expect(threeNodes.takeRequests().filter((asked) => asked.endsWith('who'))).toEqual([])
    threeNodes.leader = 'n9'
    for (let n = 0; n < 3; n++) await connection.store.get('key')
    expect(threeNodes.takeRequests().filter((asked) => asked.endsWith('who'))).toEqual(['n2 who', 'n3 who'])
  })

  it('sends writes to a new leader, and to another node while the leader is unreachable', async () => {
    const threeNodes = new ThreeNodes()
    await using connection = await client(threeNodes)
    await connection.store.set('key', 'value')
    await connection.store.set('key', 'value')
    threeNodes.leader = 'n2'
    await connection.store.set('key', 'value')
    threeNodes.takeRequests()
    await connection.store.set('key', 'value')
    expect(threeNodes.takeRequests()).toEqual(['n2 PUT'])
    threeNodes.down.add('n2')
    await connection.store.set('key', 'value')
    expect(threeNodes.takeRequests()).toEqual(['n2 PUT', 'n1 PUT'])
    await connection.store.get('key')
    expect(threeNodes.takeRequests()).toEqual(['n1 GET'])
  })

  it(
    'reads from the leader if that is faster, and from another node while the leader is unreachable',
    inVirtualTime(async () => {
      const threeNodes = new ThreeNodes()
      threeNodes.followerDelayMs = 4
      await using connection = await client(threeNodes)
      const read = async () => {
        threeNodes.takeRequests()
        await connection.store.get('key')
        return threeNodes.takeRequests()
      }
      await connection.store.get('key')
      await eventually(
        async () =>
          expect([...(await read()), ...(await read()), ...(await read())]).toEqual([
            'n3 GET',
            'n3 GET',
            'n3 GET',
          ]),
        { seconds: 10, pauseMs: 1 },
      )
      threeNodes.down.add('n3')
      expect(await read()).toEqual(['n3 GET', 'n1 GET'])
      expect(await read()).toEqual(['n1 GET'])
    }),
  )

  it(
    "retries a write at another node if the leader hangs, long before half of the call's timeout has passed",
    inVirtualTime(async () => {
      const threeNodes = new ThreeNodes()
      await using connection = await client(threeNodes)
      await connection.store.set('key', 'value')
      await connection.store.set('key', 'value')
      threeNodes.takeRequests()
      threeNodes.hung.add('n3')
      const begun = performance.now()
      await connection.store.set('key', 'value')
      expect(threeNodes.takeRequests()).toEqual(['n3 PUT', 'n1 PUT'])
      expect(performance.now() - begun).toBeLessThan(5000)
    }),
  )

  it(
    "retries at another node if a follower hangs, before half of the call's timeout has passed",
    inVirtualTime(async () => {
      const ask = async (method: string, run: (store: Store) => Promise<unknown>) => {
        const threeNodes = new ThreeNodes()
        threeNodes.leader = undefined
        await using connection = await client(threeNodes)
        await run(connection.store)
        threeNodes.takeRequests()
        threeNodes.hung.add('n1')
        const begun = performance.now()
        await run(connection.store)
        expect(threeNodes.takeRequests()).toEqual([`n1 ${method}`, `n2 ${method}`])
        expect(performance.now() - begun).toBeLessThan(10_000)
      }
      await Promise.all([
        ask('GET', (store) => store.get('key')),
        ask('PUT', (store) => store.set('key', 'x')),
      ])
    }),
  )
})
