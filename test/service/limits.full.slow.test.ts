// Sends one table of inputs at and beyond each limit through every protocol. All protocols must give the same
// result, at the leader and at a follower, with and without client threads.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { NodeBackend } from '../../src/embedded/node-backend.ts'
import { connect, op } from '../../src/sdk/index.ts'
import { TransactionBuilder } from '../../src/sdk/transactions/transaction.ts'
import { createService } from '../../src/service/service.ts'
import { hashSecret } from '../../src/service/tokens.ts'
import type { Principal } from '../../src/store/model/tokens.ts'
import { ask } from '../support/http-client.ts'
import { TestIssuer } from '../support/jwt-issuer.ts'
import { serveRedis, serveRest } from '../support/serve-node.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { embeddedStore, type Input, protocols, type ResultCode, type Server, secretOf } from './protocols.ts'

const MiB = 1024 * 1024

/**
 * These limits are lower than those of the cluster's bootstrap, so only the service enforces them, and not
 * the state machine.
 */
const limits = { keyBytes: 1000, valueBytes: MiB }

const principals: Readonly<Record<string, Principal>> = {
  admin: { type: 'admin' },
  monitor: { type: 'monitor' },
  app: { type: 'app', app: 'hello', holder: { type: 'user', id: 'ann' } },
  reader: { type: 'component', grants: [{ store: 'default', access: 'read' }] },
  tenant: { type: 'component', grants: [{ store: 'default', access: 'read-write', prefix: 'a/' }] },
  web: { type: 'component', grants: [{ store: 'default', access: 'read-write' }], mint: true },
}

const loginGrants = [
  { store: 'default', access: 'read-write', prefix: 'users/{sub}/' },
  { store: 'default', access: 'read', prefix: 'news/' },
] as const

const all = ['get', 'set', 'delete', 'increment'] as const
const writes = ['set', 'delete', 'increment'] as const
const keyOf = (bytes: number, prefix = 'p/'): string => prefix.padEnd(bytes, 'k')
const tenant = { as: 'tenant', store: 'default' }
const reader = { as: 'reader', store: 'default' }

/** By default the inputs use an app token and its own store, because every protocol can reach that store. */
const table: readonly (readonly [string, readonly Input['op'][], Partial<Input>, ResultCode])[] = [
  ['the longest key', all, { key: keyOf(1000) }, 'ok'],
  ['a key one byte over the limit', all, { key: keyOf(1001) }, 'invalid-key'],
  [
    'a key that is too long in bytes but not in characters',
    all,
    { key: `p/${'é'.repeat(500)}` },
    'invalid-key',
  ],
  ["a key beyond the limit of the log's format", all, { key: keyOf(5000) }, 'invalid-key'],
  ['the empty key', all, { key: '' }, 'ok'],
  ['the empty value', ['set'], { key: 'p/value', bytes: 0 }, 'ok'],
  ['the largest value', ['set', 'get'], { key: 'p/value', bytes: MiB }, 'ok'],
  ['a value one byte over the limit', ['set'], { bytes: MiB + 1 }, 'value-too-large'],
  ["a value at a store's own limit", ['set'], { as: 'admin', store: 'small', bytes: 10 }, 'ok'],
  [
    "a value over a store's own limit",
    ['set'],
    { as: 'admin', store: 'small', bytes: 11 },
    'value-too-large',
  ],
  ['a long key with a large value', ['set'], { key: keyOf(1001), bytes: MiB + 1 }, 'invalid-key'],
  ['an unknown token', all, { as: 'nobody' }, 'unauthenticated'],
  ['an unknown token with a long key', all, { as: 'nobody', key: keyOf(1001) }, 'unauthenticated'],
  ['a monitor token', all, { as: 'monitor' }, 'access-denied'],
  ['an unknown store', all, { as: 'admin', store: 'nowhere' }, 'no-such-store'],
  ['an unknown store without a grant', all, { ...tenant, store: 'nowhere' }, 'access-denied'],
  ['a read with a read grant', ['get'], reader, 'ok'],
  ['a write with a read grant', writes, reader, 'access-denied'],
  ['a large write with a read grant', ['set'], { ...reader, bytes: MiB + 1 }, 'access-denied'],
  ['the granted prefix itself', all, { ...tenant, key: 'a/' }, 'ok'],
  ['a key shorter than the granted prefix', all, { ...tenant, key: 'a' }, 'access-denied'],
  ['the empty key with a prefix grant', all, { ...tenant, key: '' }, 'access-denied'],
  ['a long key within the prefix', all, { ...tenant, key: keyOf(1001, 'a/') }, 'invalid-key'],
  ['a long key outside the prefix', all, { ...tenant, key: keyOf(1001) }, 'access-denied'],
]

/** The inputs for the token that `ann` gets by her login. Its minter may write the whole store. */
const loginTable: readonly (readonly [readonly Input['op'][], Partial<Input>, ResultCode])[] = [
  [['get', 'set'], { key: 'users/ann/n' }, 'ok'],
  [['get', 'set'], { key: 'users/anna/n' }, 'access-denied'],
  [['get'], { key: 'news/n' }, 'ok'],
  [['set'], { key: 'news/n' }, 'access-denied'],
  [['get'], { store: 'small', key: 'users/ann/n' }, 'access-denied'],
]

let cluster: SimulatedCluster
let issuer: TestIssuer

beforeAll(async () => {
  issuer = await TestIssuer.start()
  const tokens = Object.entries(principals).map(([name, principal]) => ({
    name,
    hash: hashSecret(secretOf(name)),
    principal,
  }))
  const stores = [{ name: 'default' }, { name: 'small', maxValueBytes: 10 }]
  cluster = await SimulatedCluster.start({
    seed: 1,
    bootstrapRecord: { stores, tokens, valueBytes: 4 * MiB, heartbeatMs: 100, electionMs: 2000 },
  })
})

afterAll(() => {
  issuer[Symbol.dispose]()
  return cluster[Symbol.asyncDispose]()
})

describe.each([
  ['leader', 0],
  ['leader', 2],
  ['follower', 0],
  ['follower', 2],
])('the limits and permissions at the %s with %i worker threads', (role, threads) => {
  let server: Server

  beforeAll(async () => {
    const leader = await cluster.leader()
    const node = cluster.node(cluster.ids.find((id) => (id === leader) === (role === 'leader')) ?? '')
    const logins = [issuer.rule('web', { grants: loginGrants })]
    const options = { limits, threads, logins, mattermost: { strict: false, valueBytes: 2 * MiB } }
    const [rest, redis] = await Promise.all([serveRest(node, options), serveRedis(node, options)])
    server = { url: rest.address.url, redisPort: redis.port, service: createService({ node, limits }) }
    return () => Promise.all([rest.close(), redis.close()])
  })

  async function expectResult(ops: readonly Input['op'][], fields: Partial<Input>, result: ResultCode) {
    const wrong: string[] = []
    for (const op of ops) {
      const input = { op, as: 'app', store: 'self', key: 'p/k', bytes: 1, ...fields }
      for (const [name, send] of Object.entries(protocols)) {
        const got = await send(server, input)
        if (got?.includes(result) === false) wrong.push(`${op} through ${name}: ${got.join(' or ')}`)
      }
    }
    expect(wrong, `expected ${result} for ${fields.key?.slice(0, 20)}`).toEqual([])
  }

  it.each(table)(
    'every protocol gives the same result for the same input: %s',
    (_name, ops, fields, result) => expectResult(ops, fields, result),
  )

  it('a token from a JWT login has the grants of its login rule in every protocol, until the token is revoked', async () => {
    const { json } = await ask(server.url, 'POST', '/v1/login/web', { token: await issuer.sign() })
    const secret = String(json['secret'])
    await using client = connect({ endpoints: [server.url], token: secret, timeout: '30s' })
    const ann = { as: (await client.me()).principal.name, secret, store: 'default' }
    for (const [ops, fields, result] of loginTable) await expectResult(ops, { ...ann, ...fields }, result)
    await using admin = connect({ endpoints: [server.url], token: secretOf('admin'), timeout: '30s' })
    await admin.revokeToken(ann.as)
    await expectResult(['get', 'set'], { ...ann, key: 'users/ann/n' }, 'unauthenticated')
  })

  /** Runs the same calls over the network and on an embedded node, and returns both results or errors. */
  async function remoteAndEmbedded(
    as: string,
    use: (store: ReturnType<typeof embeddedStore>, transaction: TransactionBuilder) => Promise<unknown>,
  ) {
    await using client = connect({ endpoints: [server.url], token: secretOf(as), timeout: '30s' })
    const backend = new NodeBackend(server.service, { tokenName: as, callTimeoutMs: 30_000 })
    const embedded = new TransactionBuilder<[], []>(() => backend, {
      conditions: [],
      onSuccess: [],
      onFailure: [],
    })
    return [
      await use(client.store('default'), client.transaction()).catch((error) => error),
      await use(embeddedStore(server, { as, store: 'default' }), embedded).catch((error) => error),
    ]
  }

  it('a key that begins with U+FEFF keeps that character in listings and watches', async () => {
    const key = '\ufeffid'
    const seen = await remoteAndEmbedded('admin', async (store) => {
      await store.set(key, 'x')
      const listed = []
      for await (const one of store.getKeys({ prefix: '\ufeff' })) listed.push(one)
      for await (const event of store.watch({ key, snapshot: true }))
        if (event.type === 'set') return [...listed, event.key]
      return listed
    })
    expect(seen.flat()).toEqual([key, key, key, key])
  })

  it('an access-denied error names the key and the allowed prefix in every protocol', async () => {
    for (const op of all) {
      const details: string[] = []
      for (const send of Object.values(protocols))
        await send(
          { ...server, onRefusal: (detail) => details.push(detail) },
          { op, ...tenant, key: 'b/é', bytes: 1 },
        )
      const sentence =
        /no grant to \w+ "b\/é" in the store default: it may \w+ only keys that begin with "a\/"/
      // Every protocol but Mattermost gives this message. Mattermost's tokens have no prefixes.
      expect(details).toEqual(
        Object.keys(protocols)
          .slice(1)
          .map(() => expect.stringMatching(sentence)),
      )
    }
  })

  it('the error for a failed condition names the key', async () => {
    const errors = await remoteAndEmbedded('admin', (store) => {
      const options = { ifRevision: 1 }
      const writes = [
        store.set('c/1', '', options),
        store.delete('c/2', options),
        store.incrementDetailed('c/3', 1, options),
      ]
      return Promise.all(writes.map((write) => write.catch(({ detail }) => detail)))
    })
    expect(errors.flat()).toEqual(
      [1, 2, 3, 1, 2, 3].map((n) => `Condition failed: the key "c/${n}" does not exist`),
    )
  })

  it('an access-denied error in a transaction names the position of the denied operation', async () => {
    const denied = { code: 'access-denied', index: 1, field: 'then.1' }
    const gets = [op.get('default', 'a/1'), op.get('default', 'b/1')]
    expect(
      await remoteAndEmbedded('tenant', (_, builder) => builder.onSuccess(...gets).commit()),
    ).toMatchObject([denied, denied])
  })

  it('a transaction accepts 1,000 operations in its success branch and another 1,000 in its failure branch', async () => {
    const reads = Array.from({ length: 1000 }, (_, at) => op.exists('default', `k${at}`))
    const results = await remoteAndEmbedded('admin', (_, builder) =>
      builder
        .onSuccess(...reads)
        .onFailure(...reads)
        .commit(),
    )
    expect(results).toMatchObject([{ succeeded: true }, { succeeded: true }])
  })

  it('an embedded node rejects a too long TTL or key prefix with the same errors as REST', async () => {
    const twice = (result: object) => [result, result]
    const set = (ttl: '3650d' | '3651d') =>
      remoteAndEmbedded('admin', (store) => store.set('k', 'v', { ttl }))
    expect(await set('3650d')).toMatchObject(twice({ revision: expect.any(Number) }))
    expect(await set('3651d')).toMatchObject(twice({ code: 'invalid-request', field: 'ttl' }))
    const prefix = keyOf(1001)
    for (const [as, code] of [
      ['admin', 'invalid-request'],
      ['tenant', 'access-denied'],
    ] as const) {
      const first = (items: AsyncIterable<unknown>) => items[Symbol.asyncIterator]().next()
      expect(await remoteAndEmbedded(as, (store) => store.deleteRange({ prefix }))).toMatchObject(
        twice({ code }),
      )
      expect(await remoteAndEmbedded(as, (store) => first(store.getKeys({ prefix })))).toMatchObject(
        twice({ code }),
      )
      expect(await remoteAndEmbedded(as, (store) => first(store.watch({ prefix })))).toMatchObject(
        twice({ code }),
      )
    }
  })

  it('both refuse a malformed content type, and an unknown store in a branch that would not run', async () => {
    expect(
      await remoteAndEmbedded('admin', (store) => store.set('typed', '1', { contentType: 'json' })),
    ).toMatchObject([{ code: 'invalid-request' }, { code: 'invalid-request' }])
    expect(
      await remoteAndEmbedded('admin', (_, builder) => builder.onFailure(op.get('nowhere', 'k')).commit()),
    ).toMatchObject([{ code: 'no-such-store' }, { code: 'no-such-store' }])
  })
})
