// Tests that a client thread behaves like the node's own thread: it trusts no outdated copy of the grants,
// and leaves no stream open.

import { setImmediate as turn } from 'node:timers/promises'
import { MessagePort } from 'node:worker_threads'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createApi } from '../../src/api/server.ts'
import type { WaitOptions } from '../../src/node/node-api.ts'
import { createService } from '../../src/service/service.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { transaction } from '../store/random-logs/logs.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode, hashOf } from '../support/fake-node.ts'
import { ask, listeningLogger, RawClient } from '../support/http-client.ts'
import { serveOverPort } from '../support/node-over-port.ts'
import { bytes, set, TestStates, tokens } from '../support/state-fixtures.ts'

const token = hashOf(secrets.admin)

async function setUp() {
  const former = { name: 'former', hash: hashOf('former'), principal: { type: 'admin' } } as const
  const node = await FakeNode.start({ ...bootstrapRecord, tokens: [...bootstrapRecord.tokens, former] })
  const { node: remote, close } = await serveOverPort(node)
  const api = await createApi({
    service: createService({ node: remote, limits: { keyBytes: 4096, valueBytes: 1024 } }),
    logger: listeningLogger(),
    closeTimeoutMs: 200,
  })
  await api.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(async () => {
    await api.close()
    await close()
    await node.close()
  })
  return {
    node,
    remote,
    ...api.address,
    revoke: () => node.apply({ type: 'revokeToken', token, name: 'former' }),
  }
}

describe('a revoked admin token', () => {
  const newMember = {
    id: 'n3',
    http: 'http://127.0.0.1:7003',
    p2p: '/ip4/127.0.0.1/tcp/7103',
    peer: `12D3KooW${'a'.repeat(44)}`,
  }

  it.each([
    ['POST', '/v1/cluster/leader', { to: 'n2' }],
    ['POST', '/v1/cluster/members', newMember],
    ['POST', '/v1/cluster/members/n2/promote', undefined],
    ['DELETE', '/v1/cluster/members/n2?force=true', undefined],
  ])(
    'a node refuses a cluster change by a revoked admin token, even before it has applied the revocation: %s %s',
    async (method, path, body) => {
      const { node, url, revoke } = await setUp()
      await ask(url, 'GET', '/v1/me', { token: 'former' })
      node.behind = revoke
      const json = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
      expect((await ask(url, method, path, { token: 'former', ...json })).status).toBe(401)
      expect([node.leader, node.members.length]).toEqual(['n1', 2])
    },
  )

  it("refuses a leader transfer if the token is revoked between the request's headers and its body", async () => {
    const { port, revoke } = await setUp()
    const client = await RawClient.connect(port)
    onTestFinished(() => client.close())
    client.say('POST /v1/cluster/leader HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer former\r\n')
    client.say('Content-Type: application/json\r\nContent-Length: 11\r\nExpect: 100-continue\r\n\r\n')
    await client.until(({ answers }) => answers.length === 1)
    await revoke()
    client.say('{"to":"n2"}')
    await client.until(({ answers }) => answers.length === 2)
    expect(client.answers.map(({ status }) => status)).toEqual([100, 401])
  })

  it("a client-serving thread learns of the revocation even if it rejects all of the token's requests itself as invalid", async () => {
    const { url, revoke } = await setUp()
    const put = async () =>
      (await ask(url, 'PUT', '/v1/stores/default/keys/k?ttl=x', { token: 'former' })).status
    expect(await put()).toBe(400)
    await revoke()
    await eventually(async () => expect(await put()).toBe(401))
  })
})

it('a client-serving thread sees the stores again after the node has rebuilt its lost database from the log', async () => {
  const { node, remote } = await setUp()
  await using testStates = new TestStates()
  await node.apply(set('k', 'v', { token }))
  const replayed = await testStates.open(new MemoryState())
  node.state.setMachine(replayed.state)
  await remote.report('health')
  expect(() => remote.state.store('default')).toThrow('no state')
  await replayed.run(set('k', 'v'))
  await remote.report('health')
  expect(remote.state.store('default')).toMatchObject({ keys: 1 })
})

it.each([3, 1100])(
  'a client-serving thread learns of all stores that were created or dropped since its last update: %i stores',
  async (count) => {
    const { node, remote } = await setUp()
    await node.apply({ type: 'createStore', token, definition: { name: 'old' } })
    await remote.report('health')
    await node.apply({ type: 'dropStore', token, name: 'old' })
    const names = Array.from({ length: count - 1 }, (_, n) => `new${n}`)
    await Promise.all(names.map((name) => node.apply({ type: 'createStore', token, definition: { name } })))
    await remote.report('health')
    expect(['old', ...names].filter((name) => remote.state.store(name) !== undefined)).toEqual(names)
  },
)

it('a client-serving thread does not accept a revoked token from its cache while a long update of the store list is arriving', async () => {
  const { node, remote, revoke } = await setUp()
  await remote.prefetch?.({ tokenHash: token })
  await remote.prefetch?.({ tokenHash: hashOf('former') })
  const names = Array.from({ length: 1600 }, (_, n) => `new${n}`)
  await Promise.all(names.map((name) => node.apply({ type: 'createStore', token, definition: { name } })))
  await revoke()
  const known = () => names.filter((name) => remote.state.store(name) !== undefined).length
  const answered = remote.report('health').then(known)
  while (known() === 0) await turn()
  expect(known()).toBeLessThan(names.length)
  expect(remote.time).toBeLessThan(Number.POSITIVE_INFINITY)
  expect(remote.state.token(hashOf('former'))).toBeUndefined()
  await remote.prefetch?.({ tokenHash: token, mayUseCachedCatalog: true })
  expect([known(), await answered]).toEqual([names.length, names.length])
})

it("a client-serving thread learns of all stores after the node's database was replaced", async () => {
  const { node, remote } = await setUp()
  await using testStates = new TestStates()
  await node.apply({ type: 'createStore', token, definition: { name: 'old' } })
  await remote.report('health')
  const installed = await testStates.open(new MemoryState())
  await installed.run(set('k', 'v'), set('k', 'v'))
  await installed.run({ type: 'createStore', token: tokens.admin.hash, definition: { name: 'new' } })
  node.state.setMachine(installed.state)
  await remote.report('health')
  expect(['old', 'new'].filter((name) => remote.state.store(name) !== undefined)).toEqual(['new'])
})

it('sends large values that transactions have read to a client-serving thread without mixing them up', async () => {
  const node = await FakeNode.start({ ...bootstrapRecord, valueBytes: 2 ** 20 })
  const { node: remote, close } = await serveOverPort(node)
  onTestFinished(() => close().then(() => node.close()))
  for (const key of 'abc') await node.apply(set(key, key.repeat(2 ** 20), { token }))
  await node.apply(set('0', '', { token }))
  const read = (keys: string) => {
    const gets = [...keys].map((key) => ({ type: 'get', store: 'default', key: bytes(key) }) as const)
    return { ...transaction([], gets), token }
  }
  const settled = await remote.executeMany([read('ab0-c'), set('a', 'x', { token }), read('cabb')], {
    deadline: performance.now() + 60_000,
  })
  const found = settled.map((one) =>
    'value' in one && one.value.outcome.type === 'transaction'
      ? one.value.outcome.results.map((result) => {
          const value = result.type === 'get' ? result.item?.value : undefined
          return value && `${String.fromCharCode(...value.subarray(-1))}${value.length}`
        })
      : undefined,
  )
  const [a, b, c] = [...'abc'].map((key) => `${key}${2 ** 20}`)
  expect(found).toEqual([[a, b, '0', undefined, c], undefined, [c, 'x1', b, b]])
})

it('returns a page or a read of many keys complete and in order, although it comes in several messages', async () => {
  const { node, remote } = await setUp()
  const keys = Array.from({ length: 4001 }, (_, n) => String(n).padStart(4, '0'))
  for (const key of keys) await node.apply(set(key, key, { token }))
  const posts = vi.spyOn(MessagePort.prototype, 'postMessage')
  onTestFinished(() => posts.mockRestore())
  const page = await remote.state.list({ store: 'default', limit: 10_000, maxBytes: 2 ** 20 })
  expect(page.items.map(({ key }) => Buffer.from(key).toString())).toEqual(keys)
  // The four messages are one request and three parts of the result.
  expect(posts).toHaveBeenCalledTimes(4)
  const items = await remote.state.getAll(
    'default',
    keys.flatMap((key) => [bytes(key), bytes(`no ${key}`)]),
  )
  expect(items.map((item) => item?.value && Buffer.from(item.value).toString())).toEqual(
    keys.flatMap((key) => [key, undefined]),
  )
  expect(posts).toHaveBeenCalledTimes(8)
})

it('passes commands between threads as bytes, and a small command does not keep a large message in memory', async () => {
  const { node, remote } = await setUp()
  const executed = vi.spyOn(node, 'executeEncoded')
  const values = ['small', 'refused', 'x'.repeat(1_000_000)]
  const commands = values.map((value) => ({
    ...set('k', value, { token }),
    ...(value === 'refused' && { ttl: -1 }),
  }))
  const results = await remote.executeMany(commands, { deadline: performance.now() + 60_000 })
  const { revision } = node.state
  expect(results).toMatchObject([
    { value: { outcome: { revision: revision - 1 }, revision: revision - 1 } },
    { error: { code: 'invalid-request' } },
    { value: { outcome: { revision }, revision } },
  ])
  const options = { deadline: performance.now() + 60_000 }
  await Promise.all([
    remote.executeMany(commands, options),
    remote.executeMany(commands.slice(0, 1), options),
  ])
  const [small] = executed.mock.lastCall?.[0] ?? []
  expect(small instanceof Uint8Array && small.buffer.byteLength).toBeLessThan(100_000)
})

it("passes a write's key count, team and order to the node's thread", async () => {
  const { node, remote } = await setUp()
  const executed = vi.spyOn(node, 'executeEncoded')
  const options = { keyCount: 50, team: 'shop', isOrdered: true }
  await remote.executeMany([set('k', 'v', { token })], { deadline: performance.now() + 60_000, ...options })
  expect(executed.mock.lastCall).toMatchObject([expect.anything(), options])
})

it("creates an abort signal on the node's thread only for a bulk write, and drops it after the write", async () => {
  const node = await FakeNode.start(bootstrapRecord)
  onTestFinished(() => node.close())
  const { node: remote, close } = await serveOverPort(node)
  const signals: WaitOptions['signal'][] = []
  node.executeEncoded = async (...params: unknown[]) => {
    signals.push((params[1] as WaitOptions).signal)
    return []
  }
  const wait = { deadline: performance.now() + 60_000, signal: new AbortController().signal }
  const half = set('k', 'v'.repeat(3200))
  await remote.executeMany([set('k', 'v')], { ...wait, keyCount: 49 })
  await remote.executeMany([half], wait)
  await remote.executeMany([half, half], wait)
  // This aborts every signal that the host still has.
  await close()
  expect(signals.map((signal) => signal?.aborted)).toEqual([undefined, undefined, false])
})

it('a watch delivers every change after the revision in its response header, even a write made while the watch was opening', async () => {
  const { node, remote, port } = await setUp()
  const watch = remote.watch.bind(remote)
  remote.watch = async (...query) => {
    await node.apply(set('meanwhile', 'v', { token }))
    return watch(...query)
  }
  const client = await RawClient.connect(port)
  onTestFinished(() => client.close())
  client.say('GET /v1/stores/default/watch HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer former\r\n\r\n')
  await client.until(({ heard }) => heard.includes('progress'))
  expect(client.heard).toMatch(/trivet-revision: 0\r.*"key":"meanwhile"/is)
})

describe('a client that disconnects', () => {
  it("a client's disconnect ends its watch, even if it has not read all initial keys", async () => {
    const { node, remote } = await setUp()
    await node.apply(set('k', 'v', { token }))
    const gone = new AbortController()
    const stream = await remote.watch(
      { token, store: 'default', prefixes: [], keys: [], start: { type: 'snapshot' }, values: true },
      gone,
    )
    await stream[Symbol.asyncIterator]().next()
    expect(node.hub.size).toBe(1)
    gone.abort()
    await eventually(() => expect(node.hub.size).toBe(0))
  })

  it.each([
    ['an undecoded request', 'waitForBulkRoom', 0, 'v'],
    ['many keys', 'executeEncoded', 50, 'v'],
    ['a large value, which counts for a user with a quota', 'executeEncoded', 1, 'v'.repeat(6400)],
  ] as const)(
    "a client's disconnect ends the wait of its bulk write: %s",
    async (_, method, keyCount, value) => {
      const { node, remote } = await setUp()
      const reached = Promise.withResolvers<WaitOptions>()
      node[method] = (...params: unknown[]) => {
        reached.resolve(params.at(-1) as WaitOptions)
        return new Promise<never>(() => {})
      }
      const gone = new AbortController()
      const wait = { deadline: performance.now() + 60_000, signal: gone.signal, keyCount }
      const waiting =
        method === 'waitForBulkRoom'
          ? remote.waitForBulkRoom(wait)
          : remote.executeMany([set('k', value)], wait)
      const { signal } = await reached.promise
      expect(signal?.aborted).toBe(false)
      gone.abort()
      await expect(waiting).rejects.toThrow('abort')
      await eventually(() => expect(signal?.aborted).toBe(true))
    },
  )

  it("a client's disconnect ends no other client's bulk write, and the end of their thread ends all", async () => {
    const node = await FakeNode.start(bootstrapRecord)
    onTestFinished(() => node.close())
    const { node: remote, close } = await serveOverPort(node)
    const waits: WaitOptions[] = []
    node.waitForBulkRoom = (...params: unknown[]) => new Promise(() => waits.push(params[0] as WaitOptions))
    const gone = new AbortController()
    const deadline = performance.now() + 60_000
    const leaving = remote.waitForBulkRoom({ deadline, team: 'a', signal: gone.signal })
    void remote.waitForBulkRoom({ deadline, team: 'b' })
    const abortedTeams = async () => {
      // The host answers this call after it has read the earlier ones.
      await remote.realTime()
      return waits.filter(({ signal }) => signal?.aborted).map(({ team }) => team)
    }
    expect(await abortedTeams()).toEqual([])
    gone.abort()
    await expect(leaving).rejects.toThrow('abort')
    expect(await abortedTeams()).toEqual(['a'])
    await close()
    expect(waits.map(({ signal }) => signal?.aborted)).toEqual([true, true])
  })

  it("a client's disconnect ends its wait for a revision", async () => {
    const { node, remote } = await setUp()
    const gone = new AbortController()
    const waiting = remote.waitForRevision(99, { deadline: performance.now() + 60_000, signal: gone.signal })
    await eventually(() => expect(node.waiting).toBe(1))
    gone.abort()
    await expect(waiting).rejects.toThrow('abort')
    await eventually(() => expect(node.waiting).toBe(0))
  })
})
