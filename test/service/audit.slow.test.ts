// Tests the audit log and the load by token, through REST and Redis on a cluster of three nodes.

import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { formatDetails } from '../../src/protocol/audit.ts'
import { RedisServer } from '../../src/redis/server.ts'
import { type AuditOptions, type Client, connect, op } from '../../src/sdk/index.ts'
import { createService } from '../../src/service/service.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { startApiFixture } from '../api/api-fixture.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { hashOf } from '../support/fake-node.ts'
import { ask, listeningLogger } from '../support/http-client.ts'
import { RespClient } from '../support/resp-client.ts'
import { type RestCluster, startRestCluster } from '../support/rest-cluster.ts'
import { type ServedRedis, serveRedis } from '../support/serve-node.ts'

const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }

let servers: RestCluster
let redis: ServedRedis
let admin: Client

beforeAll(async () => {
  servers = await startRestCluster({ seed: 35, bootstrapRecord, electionMs: 2000, api: { threads: 0 } })
  redis = await serveRedis(servers.cluster.node('n2'), { limits, threads: 1 })
  admin = clientOf(secrets.admin)
}, 60_000)

afterAll(async () => {
  await redis.close()
  await servers[Symbol.asyncDispose]()
})

function clientOf(token: string, at = 0): Client {
  return connect({ endpoints: [servers.apis[at]?.address.url ?? ''], token, timeout: '20s' })
}

async function openRedis(secret: string, port = redis.port): Promise<RespClient> {
  const client = new RespClient(port)
  onTestFinished(() => void client.socket.destroy())
  await client.send(['AUTH', 'carts', secret])
  return client
}

async function lines(options: AuditOptions): Promise<string[]> {
  const { entries } = await admin.audit(options)
  return entries.map(({ token, action, details }) => `${token} ${action} ${formatDetails(details)}`).reverse()
}

it("the usage report adds up a token's reads, writes and bytes across REST, Redis and all nodes", async () => {
  const { secret } = await admin.mintToken({ name: 'web', stores: ['carts'] })
  const large = 'x'.repeat(1024 * 1024)
  const small = '"store":"carts","key":"small"'
  // These requests bypass the SDK, because each of its retries on a busy machine would count as load.
  for (const { address } of servers.apis) {
    const request = {
      token: secret,
      headers: { 'content-type': 'application/json', 'trivet-timeout': '20s' },
    }
    await ask(address.url, 'PUT', '/v1/stores/carts/keys/large', { ...request, body: large })
    await ask(address.url, 'GET', '/v1/stores/carts/keys/large', request)
    const body = `{"then":[{"op":"set",${small},"text":"12"},{"op":"get",${small}}]}`
    await ask(address.url, 'POST', '/v1/transactions', { ...request, body })
  }
  const resp = await openRedis(secret)
  for (const command of ['SET small 123', 'MGET small missing']) await resp.send(command)
  await using monitor = clientOf(secrets.monitor, 2)
  const bytes = 3 * large.length + 9
  await eventually(async () =>
    expect(await monitor.usage()).toMatchObject({
      tokens: [{ token: 'web', total: { reads: 8, writes: 7, readBytes: bytes, writtenBytes: bytes } }],
      nodes: ['n1', 'n2', 'n3'],
    }),
  )
})

it('logs each Redis command at level debug with its token, and without its arguments', async () => {
  const logged: object[] = []
  const logger = {
    ...listeningLogger(),
    isLevelEnabled: () => true,
    debug: (fields: object) => void logged.push(fields),
  }
  const server = await RedisServer.create({
    service: createService({ node: servers.cluster.node('n1'), limits }),
    logger,
  })
  onTestFinished(() => server.close())
  await server.listen({ host: '127.0.0.1', port: 0 })
  await (await openRedis(secrets.reader, server.port)).send('SET key value')
  expect(logged.at(-1)).toEqual({
    command: 'SET',
    token: 'reader',
    store: 'carts',
    client: '127.0.0.1',
    failed: true,
  })
})

describe('the audit log (rule 35)', () => {
  it('records the range deletes of every protocol in the audit log, identically on every member', async () => {
    await using cart = clientOf(secrets.cart, 1)
    await cart.store('carts').deleteRange({ start: 'l', end: 'm' }, { atomic: false })
    await cart
      .transaction()
      .onSuccess(op.deletePrefix('carts', 's'))
      .onFailure(op.deletePrefix('carts', 'not taken'))
      .commit()
    const resp = await openRedis(secrets.cart)
    for (const command of ['SET a 1', 'FLUSHDB', 'MSET a 1 b 2', 'MULTI', 'FLUSHALL', 'EXEC'])
      await resp.send(command)
    expect(await lines({ by: 'cart', store: 'carts', since: '1h' })).toEqual([
      'cart range-delete prefix="" start=l end=m deleted=1',
      'cart range-delete prefix=s deleted=1',
      'cart range-delete prefix="" deleted=1',
      'cart bulk-delete listed="" deleted=2',
    ])
    await using other = clientOf(secrets.admin, 2)
    const first = await other.audit({ limit: 2 })
    const rest = await other.audit({ before: first.next })
    expect([...first.entries, ...rest.entries]).toEqual((await admin.audit()).entries)
    expect(await lines({ since: new Date(Date.now() + 3_600_000) })).toEqual([])
  })

  it('records a restore and a purge of history, and is not itself copied by a backup', async () => {
    const source = await startApiFixture()
    const target = await startApiFixture()
    await source.as('PUT', '/v1/stores/default/keys/k', { body: 'v' })
    const { body } = await source.as('GET', '/v1/backup')
    await target.as('POST', '/v1/restore', { body, headers: { 'content-type': 'application/octet-stream' } })
    await target.as('DELETE', '/v1/stores/default/history?key=k')
    expect((await target.as('GET', '/v1/audit')).json['entries']).toMatchObject([
      { token: 'admin', action: 'purge', details: { key: 'k' } },
      { token: 'admin', action: 'restore', details: { keys: 1 } },
    ])
  })

  it('refuses to show the audit log to a token that is not an admin, and refuses malformed queries', async () => {
    const statusOf = async (path: string, token: string) =>
      (await ask(servers.next(), 'GET', path, { token })).status
    for (const token of [secrets.cart, secrets.monitor]) expect(await statusOf('/v1/audit', token)).toBe(403)
    expect(await statusOf('/v1/usage?limit=0', secrets.cart)).toBe(403)
    for (const query of [
      'since=12:00',
      'since=2027-01-31T12:00',
      'since=2027-02-30T12:00Z',
      'action=x',
      'limit=1001',
      'before=1e30',
    ])
      expect(await statusOf(`/v1/audit?${query}`, secrets.admin), query).toBe(400)
  })

  it('records a backup in the audit log while the disks are full', async () => {
    const { cluster } = servers
    const request = async (method: string, path: string) =>
      (await ask(servers.apis[0]?.address.url ?? '', method, path, { token: secrets.admin })).status
    for (const id of cluster.ids) cluster.setFree(id, 1024 * 1024)
    await eventually(async () => expect(await request('PUT', '/v1/stores/default/keys/k')).toBe(507))
    expect(await request('GET', '/v1/backup')).toBe(200)
    await eventually(async () => expect(await lines({ action: 'backup' })).toEqual(['admin backup node=n1']))
    for (const id of cluster.ids) cluster.setFree(id, 2 ** 40)
    await eventually(async () =>
      expect((await admin.cluster()).members.every(({ healthy }) => healthy)).toBe(true),
    )
    // A leader hands over if another disk has room first. A write waits for the end of that transfer.
    await eventually(async () => expect(await request('PUT', '/v1/stores/default/keys/k')).toBeLessThan(300))
  })

  it('records a leader transfer even if its client disconnects, and does not record a refused membership change', async () => {
    const { auth, admin: service } = createService({ node: servers.cluster.node('n1'), limits })
    const gone = new AbortController()
    const to = (await servers.cluster.leader()) === 'n1' ? 'n2' : 'n1'
    const node = servers.cluster.node('n1')
    const transfer = node.transferLeadership.bind(node)
    node.transferLeadership = (...given) => {
      const transferring = transfer(...given)
      gone.abort()
      return transferring
    }
    const call = {
      tokenHash: hashOf(secrets.admin),
      mode: 'read',
      deadline: performance.now() + 20_000,
      signal: gone.signal,
    } as const
    await service.transferLeadership(await auth.authorize(call), to)
    await admin.transferLeadership(to)
    await expect(admin.removeMember('n9')).rejects.toMatchObject({ code: 'not-found' })
    expect(await lines({ action: 'leader-transfer' })).toEqual([expect.stringMatching(`^admin .* to=${to}$`)])
    expect(await lines({ action: 'member-remove' })).toEqual([])
  })

  it('records the addition, promotion and removal of a read replica', async () => {
    const peer = `12D3KooW${'5'.repeat(44)}`
    await admin.addMember({
      id: 'r1',
      peer,
      http: 'http://127.0.0.1:1',
      p2p: '/ip4/127.0.0.1/tcp/1',
      readOnly: true,
    })
    await admin.promoteMember('r1')
    await admin.removeMember('r1')
    expect(await lines({ limit: 3 })).toEqual([
      `admin member-add id=r1 peer=${peer} p2p=/ip4/127.0.0.1/tcp/1 readOnly=true`,
      'admin member-promote id=r1',
      'admin member-remove id=r1',
    ])
  })

  it('records membership changes, including a member that removes itself', async () => {
    const peer = `12D3KooW${'4'.repeat(44)}`
    await admin.addMember({ id: 'n4', peer, http: 'http://127.0.0.1:1', p2p: '/ip4/127.0.0.1/tcp/1' })
    expect((await admin.usage()).missing).toContain('n4')
    await admin.removeMember('n4')
    await using leaving = clientOf(secrets.admin, 2)
    await leaving.removeMember('n3', { force: true })
    expect(await lines({ limit: 3 })).toEqual([
      `admin member-add id=n4 peer=${peer} p2p=/ip4/127.0.0.1/tcp/1`,
      'admin member-remove id=n4',
      'admin member-remove id=n3 force=true outcome=requested',
    ])
  })
})
