// Tests how Redis clients are notified of changes: by SUBSCRIBE, and by CLIENT TRACKING for cached keys.

import { createConnection, type Socket } from 'node:net'
import { Redis } from 'ioredis'
import { BasicClientSideCache, createClient } from 'redis'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { FakeNode, hashOf } from '../../support/fake-node.ts'
import { type ServedRedis, serveRedis } from '../../support/serve-node.ts'

let node: FakeNode
let server: ServedRedis
let writer: Redis
let close: () => Promise<void> = async () => undefined

beforeAll(async () => {
  node = await FakeNode.start(bootstrapRecord)
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  server = await serveRedis(node, { limits })
  node.redis = `127.0.0.1:${server.port}`
  writer = new Redis({ port: server.port, password: secrets.admin })
  close = async () => {
    writer.disconnect()
    await server.close()
    await node.close()
  }
})
afterAll(() => close())

function connect({
  user = 'default',
  password = secrets.admin as string,
  protocol = 2 as 2 | 3,
} = {}): Redis {
  const client = new Redis({
    port: server.port,
    username: user,
    password,
    protocol,
    retryStrategy: () => null,
  })
  client.on('error', () => undefined)
  onTestFinished(() => client.disconnect())
  return client
}

type RawClient = {
  readonly socket: Socket
  readonly send: (line: string) => void
  readonly received: () => string
}

function raw(): RawClient {
  const socket = createConnection(server.port, '127.0.0.1')
  onTestFinished(() => void socket.destroy())
  socket.on('error', () => undefined)
  let received = ''
  socket.on('data', (chunk) => {
    received += chunk
  })
  return { socket, send: (line) => socket.write(`${line}\r\n`), received: () => received }
}

it('SUBSCRIBE with very many repeated channels confirms each of them in order', async () => {
  const channels = Array.from({ length: 600 }, (_, n) => `__keyspace@0__:${n % 400}`)
  const replies = (type: string, count: (n: number) => number) =>
    channels
      .map((name, n) => `*3\r\n$${type.length}\r\n${type}\r\n$${name.length}\r\n${name}\r\n:${count(n)}\r\n`)
      .join('')
  const { send, received } = raw()
  send(`AUTH ${secrets.admin}`)
  await eventually(() => expect(received()).toBe('+OK\r\n'))
  for (const command of ['SUBSCRIBE', 'UNSUBSCRIBE']) send(`${command} ${channels.join(' ')}`)
  const subscribed = replies('subscribe', (n) => Math.min(n + 1, 400))
  await eventually(() =>
    expect(received()).toBe(`+OK\r\n${subscribed}${replies('unsubscribe', (n) => Math.max(399 - n, 0))}`),
  )
})

it.each([2, 3] as const)(
  'sends keyspace and keyevent notifications to RESP%d subscribers',
  async (protocol) => {
    const client = connect({ protocol })
    const received: string[] = []
    client.on('message', (channel, message) => received.push(`${channel} ${message}`))
    client.on('pmessage', (pattern, channel, message) => received.push(`${pattern}: ${channel} ${message}`))
    expect(await client.subscribe('__keyspace@0__:k', '__keyevent@0__:expired', '__keyevent@0__:del')).toBe(3)
    expect(await client.psubscribe('__keyspace@*__:user:*')).toBe(4)
    await writer.set('k', '1')
    await writer.set('other', '1')
    await writer.mset('user:1', 'a', 'k', '2')
    await writer.del('k')
    await writer.set('k', 'short', 'PX', 20)
    await eventually(async () => expect(await writer.get('k')).toBe(null))
    await node.clearExpired()
    await eventually(() =>
      expect(received).toEqual([
        '__keyspace@0__:k set',
        '__keyspace@*__:user:*: __keyspace@0__:user:1 set',
        '__keyspace@0__:k set',
        '__keyspace@0__:k del',
        '__keyevent@0__:del k',
        '__keyspace@0__:k set',
        '__keyspace@0__:k expired',
        '__keyevent@0__:expired k',
      ]),
    )
    expect(await client.unsubscribe('__keyspace@0__:k')).toBe(3)
    expect([await client.unsubscribe(), await client.punsubscribe()]).toEqual([1, 0])
    expect(await client.get('other')).toBe('1')
  },
)

it('rejects a whole SUBSCRIBE command if one of its channels is unsupported', async () => {
  const client = connect()
  await expect(client.subscribe('__keyspace@0__:k', 'news')).rejects.toThrow('There is no channel news')
  await expect(client.psubscribe('*')).rejects.toThrow('a channel must be')
  await expect(client.subscribe('__keyevent@0__:incrby')).rejects.toThrow('are reported as set')
  await expect(client.publish('news', 'hi')).rejects.toThrow('PUBLISH is not supported')
  expect(await client.get('absent')).toBe(null)
  expect(await client.config('GET', 'notify-keyspace-events')).toEqual(['notify-keyspace-events', 'AKE'])
  expect(await client.config('SET', 'notify-keyspace-events', 'Ex')).toBe('OK')
  await expect(client.config('SET', 'notify-keyspace-events', '')).rejects.toThrow('never off')
  const tenant = connect({ user: 'carts', password: secrets.tenant })
  await expect(tenant.subscribe('__keyspace@0__:elsewhere')).rejects.toThrow('NOPERM')
})

it('refuses GET but answers PING on a RESP2 connection that has subscribed to a channel', async () => {
  const { send, received } = raw()
  send(`AUTH ${secrets.admin}`)
  send('SUBSCRIBE __keyspace@0__:k')
  send('GET k')
  send('PING')
  await eventually(() => expect(received()).toContain('*2\r\n$4\r\npong\r\n$0\r\n\r\n'))
  expect(received()).toMatch(/^\+OK\r\n\*3\r\n\$9\r\nsubscribe\r\n.*\r\n:1\r\n-ERR Can't execute 'get'/s)
})

it('ends the connection of a subscriber whose token is revoked', async () => {
  const token = hashOf(secrets.admin)
  const password = 'short-lived-secret-of-the-tests-0123'
  const principal = { type: 'component', grants: [{ store: 'default', access: 'read' }] } as const
  await node.apply({ type: 'mintToken', token, minted: { name: 'short', hash: hashOf(password), principal } })
  const client = connect({ password })
  await client.subscribe('__keyspace@0__:k')
  await node.apply({ type: 'revokeToken', token, name: 'short' })
  await eventually(() => expect(client.status).toBe('end'))
})

it('ends the connection of a subscriber that does not read', async () => {
  const { socket, send, received } = raw()
  send(`AUTH ${secrets.admin}`)
  // Every pattern matches every write, so that a few writes cause many messages.
  send(`PSUBSCRIBE ${Array.from({ length: 100 }, (_, at) => `__keyspace@0__:${'?'.repeat(at)}*`).join(' ')}`)
  await eventually(() => expect(received()).toContain(':100'))
  socket.pause()
  const gone = new Promise((resolve) => socket.once('close', resolve))
  for (let n = 0; n < 60; n++) await writer.set(`${'x'.repeat(4000)}${n}`, '1')
  await eventually(() => expect(node.hub.size).toBe(0))
  socket.resume()
  await gone
})

it('lets the `redis` client cache a key until it changes', async () => {
  const clientSideCache = new BasicClientSideCache()
  const url = `redis://default:${secrets.admin}@127.0.0.1:${server.port}`
  const client = createClient({ url, RESP: 3, clientSideCache })
  await client.connect()
  onTestFinished(() => client.destroy())
  await writer.mset('c', '1', 'd', '1')
  expect([await client.get('c'), await client.get('c'), await client.mGet(['c', 'd'])]).toEqual([
    '1',
    '1',
    ['1', '1'],
  ])
  expect(clientSideCache.stats()).toMatchObject({ hitCount: 1, missCount: 2 })
  for (let n = 2; n < 50; n++) {
    const written = writer.set('c', String(n))
    await client.get('c')
    await written
  }
  await eventually(async () => expect(await client.get('c')).toBe('49'))
  await client.set('c', 'own')
  await eventually(async () => expect(await client.get('c')).toBe('own'))
  expect(await client.get('d')).toBe('1')
  // When the node's watch ends, changes may be missed, so clients must drop their caches.
  node.interrupt()
  await eventually(() => expect(clientSideCache.size()).toBe(0))
  await writer.set('d', '2')
  expect(await client.get('d')).toBe('2')
  await writer.set('d', '3')
  await eventually(async () => expect(await client.get('d')).toBe('3'))
})

it('sends invalidations according to the BCAST, PREFIX, NOLOOP and OPTIN options of CLIENT TRACKING', async () => {
  const url = `redis://default:${secrets.admin}@127.0.0.1:${server.port}`
  const client = createClient({ url, RESP: 3, emitInvalidate: true })
  await client.connect()
  onTestFinished(() => client.destroy())
  const received: string[] = []
  client.on('invalidate', (key: Buffer | null) => received.push(String(key)))
  const track = (...words: string[]) => client.sendCommand(['CLIENT', 'TRACKING', ...words])
  await expect(track('ON', 'PREFIX', 'a')).rejects.toThrow('requires BCAST')
  await expect(track('ON', 'BCAST')).rejects.toThrow('must be turned off')
  await track('OFF')
  await track('ON', 'BCAST', 'PREFIX', 'a:', 'PREFIX', 'b:', 'NOLOOP')
  expect(await client.sendCommand(['CLIENT', 'TRACKINGINFO'])).toEqual({
    flags: ['on', 'bcast', 'noloop'],
    redirect: 0,
    prefixes: ['a:', 'b:'],
  })
  await client.set('a:own', '1')
  await client.multi().set('a:own', '2').get('a:own').exec()
  await writer.mset('a:1', '1', 'c:1', '1', 'b:1', '1')
  await eventually(() => expect(received).toEqual(['a:1', 'b:1']))
  await track('OFF')
  await track('ON', 'OPTIN')
  await client.get('a:1')
  await client.sendCommand(['CLIENT', 'CACHING', 'YES'])
  await client.get('b:1')
  await client.get('c:1')
  await writer.mset('a:1', '2', 'b:1', '2', 'c:1', '2')
  await eventually(() => expect(received).toEqual(['a:1', 'b:1', 'b:1']))
  await expect(connect().client('TRACKING', 'ON')).rejects.toThrow('HELLO 3')
})
