// Runs the store scenarios over REST, against a cluster of three nodes. Each handle uses a different node.

import { createHash } from 'node:crypto'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { type Client, check, connect, op } from '../../../src/sdk/index.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'
import { scenarios } from './scenarios.ts'

const secret = 'the-secret-of-the-admin-0123456789'

describe.each([
  ['with', {}],
  ['without', { threads: 0 }],
])('a store over REST, on nodes %s worker threads for client requests,', (_, api) => {
  let nodes: RestCluster
  let clients: readonly Client[]

  beforeAll(async () => {
    const hash = createHash('sha256').update(secret).digest('base64url')
    nodes = await startRestCluster({
      seed: 7,
      api,
      bootstrapRecord: {
        valueBytes: 1024 * 1024,
        stores: [{ name: 'default' }],
        tokens: [{ name: 'admin', hash, principal: { type: 'admin' } }],
      },
    })
    clients = [1, 2].map(() => connect({ endpoints: [nodes.next()], token: secret, timeout: '15s' }))
  })

  beforeEach(async () => {
    await (await clients[0]?.open('default'))?.deleteRange({ all: true })
  })

  afterAll(async () => {
    await Promise.all(clients.map((client) => client.close()))
    await nodes[Symbol.asyncDispose]()
  })

  for (const [name, run] of Object.entries(scenarios)) {
    it(`passes the store scenario: ${name}`, async () => {
      const [client, another] = clients
      if (client === undefined || another === undefined) throw new Error('two clients were connected')
      const store = await client.open('default')
      const other = await another.open('default')
      await run({
        store,
        other,
        transaction: () => client.transaction(),
        transact: (body) => client.transact(body),
      })
    })
  }

  it('names the branch that ran when a repeated transaction has lost its reads', async () => {
    await using client = connect({ endpoints: [nodes.next()], token: secret, timeout: '15s' })
    await client.store('default').set('a', 'old')
    const read = op.get('default', 'a')
    for (const [branch, key] of [
      ['onFailure', 'a'],
      ['onSuccess', 'b'],
    ] as const) {
      const transaction = () => client.transaction().if(check.absent('default', key))
      const commit = () =>
        transaction()
          .onSuccess(read, op.set('default', key, 'new'))
          .onFailure(read)
          .commit({ idempotencyKey: key })
      await commit()
      const message = expect.stringContaining(`The transaction ran ${branch},`)
      await expect(commit()).rejects.toMatchObject({ code: 'outcome-unknown', message })
    }
  })

  it("incrementDetailed() increments only once, and still returns the key's expiry, when its first response is lost", async () => {
    let asked = 0
    const losing = async (url: string, init?: RequestInit): Promise<Response> => {
      const response = await fetch(url, init)
      if (!url.endsWith('/v1/transactions')) return response
      asked += 1
      if (asked === 1) throw new TypeError('the connection broke')
      return response
    }
    await using client = connect({ endpoints: [nodes.next()], token: secret, timeout: '15s', fetch: losing })
    const store = client.store('default')
    const { value, expires } = await store.incrementDetailed('n', 1, { ttl: '1h' })
    expect([asked, value]).toEqual([2, 1n])
    expect(expires).toEqual((await store.getEntry('n'))?.expires)
  })
})
