// A client thread behaves like the node's own: it trusts no old copy of the grants, and leaves nothing open.

import { describe, expect, it, onTestFinished } from 'vitest'
import { createApi } from '../../src/api/server.ts'
import { createService } from '../../src/service/service.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { ask, listeningLogger, RawClient } from '../api/client.ts'
import { founding, secrets } from '../api/contract.ts'
import { hashOf, MemoryNode } from '../api/memory-node.ts'
import { set, Workshop } from '../store/fixtures.ts'
import { apart } from './apart.ts'

const token = hashOf(secrets.admin)

async function setUp() {
  const former = { name: 'former', hash: hashOf('former'), principal: { type: 'admin' } } as const
  const node = await MemoryNode.start({ ...founding, tokens: [...founding.tokens, former] })
  const { node: remote, close } = await apart(node)
  const api = await createApi({
    service: createService({ node: remote, limits: { keyBytes: 4096, valueBytes: 1024 } }),
    logger: listeningLogger(),
    closeTimeout: 200,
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
  const newcomer = {
    id: 'n3',
    http: 'http://127.0.0.1:7003',
    p2p: '/ip4/127.0.0.1/tcp/7103',
    peer: `12D3KooW${'a'.repeat(44)}`,
  }

  it.each([
    ['POST', '/v1/cluster/leader', { to: 'n2' }],
    ['POST', '/v1/cluster/members', newcomer],
    ['POST', '/v1/cluster/members/n2/promote', undefined],
    ['DELETE', '/v1/cluster/members/n2?force=true', undefined],
  ])('cannot %s %s at a node that has not applied the revocation', async (method, path, body) => {
    const { node, url, revoke } = await setUp()
    await ask(url, 'GET', '/v1/me', { token: 'former' })
    node.behind = revoke
    const json = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
    expect((await ask(url, method, path, { token: 'former', ...json })).status).toBe(401)
    expect([node.leader, node.members.length]).toEqual(['n1', 2])
  })

  it('cannot finish a request that it began before', async () => {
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

  it('is forgotten by a thread that only sees writes which it refuses itself', async () => {
    const { url, revoke } = await setUp()
    const put = async () =>
      (await ask(url, 'PUT', '/v1/stores/default/keys/k?ttl=x', { token: 'former' })).status
    expect(await put()).toBe(400)
    await revoke()
    await expect.poll(put).toBe(401)
  })
})

it('knows the stores again when a lost state has been replayed', async () => {
  const { node, remote } = await setUp()
  await using workshop = new Workshop()
  await node.apply(set('k', 'v', { token }))
  const replayed = await workshop.open(new MemoryState())
  node.state.show(replayed.state)
  await remote.report('health')
  expect(() => remote.state.store('default')).toThrow('no state')
  await replayed.run(set('k', 'v'))
  await remote.report('health')
  expect(remote.state.store('default')).toMatchObject({ keys: 1 })
})

it('begins a watch at the revision that its response names', async () => {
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

describe('a client that leaves', () => {
  it('ends its watch, although nobody reads the rest of the snapshot', async () => {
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
    await expect.poll(() => node.hub.size).toBe(0)
  })

  it('ends its wait for a revision', async () => {
    const { node, remote } = await setUp()
    const gone = new AbortController()
    const waiting = remote.waitForRevision(99, { deadline: performance.now() + 60_000, signal: gone.signal })
    await expect.poll(() => node.waiting).toBe(1)
    gone.abort()
    await expect(waiting).rejects.toThrow('abort')
    await expect.poll(() => node.waiting).toBe(0)
  })
})
