// Tests range conditions over REST, at a follower with client threads, and while an upgrade is held.

// biome-ignore-all lint/suspicious/noThenProperty: the contract's name for it; a body is never awaited.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type Client, connect } from '../../src/sdk/index.ts'
import { hashSecret } from '../../src/service/tokens.ts'
import { previousCommandVersion } from '../../src/store/model/features.ts'
import { serveRest } from '../support/serve-node.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { secretOf } from './protocols.ts'

const token = secretOf('admin')
const store = 'default'
const empty = { store, prefix: 'empty/', count: 0, maxRevision: 0 }

let url: string
let client: Client

function useCluster({ isHeld }: { readonly isHeld: boolean }): void {
  const resources = new AsyncDisposableStack()
  beforeAll(async () => {
    const tokens = [{ name: 'admin', hash: hashSecret(token), principal: { type: 'admin' } }] as const
    const cluster = resources.use(
      await SimulatedCluster.start({
        seed: 1,
        bootstrapRecord: { tokens, heartbeatMs: 100, electionMs: 2000 },
        ...(isHeld && { commandVersion: previousCommandVersion }),
      }),
    )
    const leader = await cluster.leader()
    const node = cluster.node(cluster.ids.find((id) => id !== leader) ?? '')
    const limits = { keyBytes: 16, valueBytes: 1024, atomicKeys: 1000 }
    const rest = await serveRest(node, { limits, threads: 2 })
    resources.defer(() => rest.close())
    url = rest.address.url
    client = resources.use(connect({ endpoints: [url], token, timeout: '30s' }))
  })
  afterAll(() => resources.disposeAsync())
}

async function post(path: string, body: object, ownHeaders: Record<string, string> = {}): Promise<unknown> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json', ...ownHeaders }
  return (await fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body) })).json()
}

function checking(condition: object, headers?: Record<string, string>): Promise<unknown> {
  return post('/v1/transactions', { if: [condition] }, headers)
}

describe('after the upgrade', () => {
  useCluster({ isHeld: false })

  it('a range condition in a batch sees the earlier writes of that batch (rule 16)', async () => {
    const isEmpty = { op: 'transaction', if: [{ ...empty, prefix: 'b/' }] }
    const insert = { ...isEmpty, then: [{ op: 'set', store, key: 'b/1', text: '' }] }
    expect(await post('/v1/batch', { operations: [isEmpty, insert, insert, isEmpty] })).toMatchObject({
      results: [true, true, false, false].map((succeeded) => ({ succeeded })),
    })
  })

  it.each<[object, string, string]>([
    [{ count: undefined }, 'invalid-request', 'if.0.count'],
    [{ maxRevision: undefined }, 'invalid-request', 'if.0.maxRevision'],
    [{ maxRevision: -1 }, 'invalid-request', 'if.0.maxRevision'],
    [{ prefix: null }, 'invalid-request', 'if.0.prefix'],
    [{ end: 'x'.repeat(17) }, 'invalid-request', 'if.0.end'],
    [{ limit: 1 }, 'invalid-request', 'if.0.limit'],
    [{ key: 'k', exists: true }, 'invalid-request', 'if.0.prefix'],
    [{ store: 'unknown' }, 'no-such-store', 'if.0'],
  ])('refuses a range condition with %o', async (fields, code, field) => {
    expect(await checking({ ...empty, ...fields })).toMatchObject({ code, field })
  })

  it('applies limits.atomicKeys to the counts', async () => {
    expect(await checking({ ...empty, count: 1000 })).toMatchObject({ succeeded: false })
    expect(await checking({ ...empty, count: 1001 })).toMatchObject({
      code: 'request-too-large',
      limit: 1000,
    })
  })

  it('commits a listing whose limit ends at a key of the greatest length', async () => {
    await client.store(store).set('l'.repeat(16), '')
    await client.transact(async (tx) => {
      expect(await tx.getRange(store, { prefix: 'l', limit: 1 })).toHaveLength(1)
      tx.set(store, 'result', '')
    })
  })

  it('needs a grant on the whole prefix, and reports that before a malformed field (rule 20)', async () => {
    const { secret } = await client.mintToken({
      name: 'reader',
      stores: [{ store, access: 'read', prefix: 'empty/' }],
    })
    const asReader = (fields: object) =>
      checking({ ...empty, ...fields }, { authorization: `Bearer ${secret}` })
    expect(await asReader({})).toMatchObject({ succeeded: true })
    for (const fields of [
      { prefix: 'empty' },
      { prefix: undefined, start: 'empty/' },
      { prefix: 'b/', count: -1 },
    ])
      expect(await asReader(fields)).toMatchObject({ code: 'access-denied' })
  })

  it('refuses an idempotency key that is reused with another range condition (rule 18)', async () => {
    const headers = { 'idempotency-key': 'once' }
    for (const fields of [{}, {}])
      expect(await checking({ ...empty, ...fields }, headers)).toMatchObject({ succeeded: true })
    for (const fields of [{ prefix: 'e' }, { start: 'e' }, { end: 'e' }, { count: 1 }, { maxRevision: 1 }])
      expect(await checking({ ...empty, ...fields }, headers)).toMatchObject({
        code: 'idempotency-key-reused',
      })
  })
})

describe('while the upgrade is held', () => {
  useCluster({ isHeld: true })

  it('a transaction that has listed a range is refused with advice, and writes nothing (rule 21)', async () => {
    const attempt = client.transact(async (tx) => {
      await tx.getRange(store, { prefix: 'r/' })
      tx.set(store, 'r/1', '')
    })
    await expect(attempt).rejects.toMatchObject({
      code: 'invalid-request',
      field: 'if',
      detail: expect.stringContaining('finished upgrade'),
    })
    expect(await client.store(store).exists('r/1')).toBe(false)
  })
})
