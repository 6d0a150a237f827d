// The real REST API on top of a fake node, behind proxies that inject faults. Each proxy plays one node of a
// cluster.

import { afterAll, beforeEach, expect, onTestFinished } from 'vitest'
import { type Api, createApi } from '../../src/api/server.ts'
import { connectRemote } from '../../src/sdk/client.ts'
import { type Client, type ConnectOptions, connect, type Store } from '../../src/sdk/index.ts'
import { createService } from '../../src/service/service.ts'
import { FakeNode, hashOf } from './fake-node.ts'
import { FaultProxy, operationsOf, type SeenRequest } from './fault-proxy.ts'
import { listeningLogger } from './http-client.ts'

const limits = { keyBytes: 4096, valueBytes: 4 * 1024 * 1024 }

/**
 * A fake node with the real API. The token `secret` is an admin token, and `narrow` can access only the
 * stores `default` and `gone`.
 */
export class FakeApi {
  readonly node: FakeNode
  /** A client that bypasses the proxies and opens no session. `store` is its store `default`. */
  readonly client: Client
  readonly store: Store
  /**
   * The session header of each write that reached the API. Sessions are renamed to `session-1`, `session-2`
   * and so on.
   */
  readonly numbers: string[] = []
  /** The ids of all sessions whose writes have passed a proxy. */
  readonly sessions: string[] = []
  readonly #api: Api
  readonly #proxies: FaultProxy[] = []
  #expiredSessions = 0

  private constructor(node: FakeNode, api: Api) {
    this.node = node
    this.#api = api
    this.client = connectRemote(
      { endpoints: [this.url], token: 'secret' },
      { usesIdempotencyKeysInsteadOfSession: true },
    )
    this.store = this.client.store('default')
  }

  static async start(...stores: readonly string[]): Promise<FakeApi> {
    const grants = ['default', 'gone'].map((store) => ({ store, access: 'read-write' as const }))
    const node = await FakeNode.start({
      stores: ['default', ...stores].map((name) => ({ name })),
      tokens: [
        { name: 'admin', hash: hashOf('secret'), principal: { type: 'admin' } },
        { name: 'narrow', hash: hashOf('narrow'), principal: { type: 'component', grants } },
      ],
      valueBytes: limits.valueBytes,
    })
    const api = await createApi({
      service: createService({ node, limits }),
      logger: listeningLogger(),
      closeTimeoutMs: 1,
    })
    await api.listen({ host: '127.0.0.1', port: 0 })
    return new FakeApi(node, api)
  }

  get url(): string {
    return this.#api.address.url
  }

  /** The node's revision. Each write that takes effect increments it. */
  get revision(): number {
    return this.node.state.revision
  }

  /** Makes the node forget all current sessions, as it would after ten idle minutes. */
  expireSessions(): void {
    this.#expiredSessions = this.sessions.length
  }

  /** The keys of the store `default`, oldest first. */
  async keys(): Promise<string[]> {
    const entries = []
    for await (const entry of this.store.entries()) entries.push(entry)
    return entries.sort((one, other) => one.revision - other.revision).map(({ key }) => key)
  }

  async proxy(): Promise<FaultProxy> {
    const proxy = await FaultProxy.start({ url: this.url, forward: (request) => this.#forward(request) })
    this.#proxies.push(proxy)
    return proxy
  }

  async close(): Promise<void> {
    await this.client.close()
    await Promise.all(this.#proxies.map((proxy) => proxy.stop()))
    await this.#api.close()
    await this.node.close()
  }

  #forward(request: SeenRequest): SeenRequest['headers'] {
    const { headers } = request
    const [, id, rest] = /^([\w-]+)(;.*)$/.exec(String(headers['trivet-session'])) ?? []
    if (id === undefined) return headers
    if (!this.sessions.includes(id)) this.sessions.push(id)
    const number = this.sessions.indexOf(id) + 1
    const writes = operationsOf(request)?.map(({ seq }) => `; seq=${seq}`) ?? ['']
    this.numbers.push(...writes.map((seq) => `session-${number}${seq}${rest}`))
    return number > this.#expiredSessions
      ? headers
      : { ...headers, 'trivet-session': 'A'.repeat(id.length) + rest }
  }
}

export type FakeCluster = {
  readonly api: FakeApi
  readonly client: Client
  readonly store: Store
  /** The proxy that the client uses first. */
  readonly first: FaultProxy
  readonly others: readonly FaultProxy[]
}

/**
 * Creates a fake cluster for one test: `size` new proxies, and a store that is opened through a client that
 * knows all of them.
 */
export async function fakeCluster(size: number, options: Partial<ConnectOptions> = {}): Promise<FakeCluster> {
  const api = await FakeApi.start()
  const proxies = await Promise.all(Array.from({ length: size }, () => api.proxy()))
  const client = connect({
    endpoints: proxies.map(({ url }) => url),
    token: 'secret',
    timeout: '1m',
    ...options,
  })
  onTestFinished(async () => {
    await client.close()
    await api.close()
  })
  const store = await client.open('default')
  const first = proxies.find(({ seen }) => seen.length === 1)
  if (first === undefined) throw new Error('no proxy got the request')
  first.seen.length = 0
  return { api, client, store, first, others: proxies.filter((proxy) => proxy !== first) }
}

/**
 * Creates one API and one proxy for all tests of a file. The stores and the proxy's recorded requests are
 * cleared before each test.
 */
export async function fakeStore(...names: readonly string[]) {
  const api = await FakeApi.start(...names)
  const server = await api.proxy()
  const client = connect({ endpoints: [server.url], token: 'secret' })
  beforeEach(async () => {
    for (const name of ['default', ...names]) {
      const store = api.client.store(name)
      const { sparedLocks } = await store.deleteRange({ all: true })
      if (sparedLocks) await store.deleteMany(await Array.fromAsync(store.getKeys()), { atomic: false })
    }
    for (const list of [server.seen, server.faults, server.batches]) list.length = 0
  })
  afterAll(async () => {
    await client.close()
    await api.close()
  })
  return { api, server, client, store: await client.open('default') }
}

/** A matcher for the expiry of a key that was just written with a TTL of this many hours. */
export function inHours(hours: number): unknown {
  return expect.toSatisfy((date: Date) => Math.abs(date.getTime() - Date.now() - hours * 3_600_000) < 120_000)
}
