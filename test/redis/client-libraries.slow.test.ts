// Tests the Redis protocol through the client libraries that applications use.

import { createConnection } from 'node:net'
import { Redis } from 'ioredis'
import { createClient } from 'redis'
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { TrivetError } from '../../src/protocol/errors.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode } from '../support/fake-node.ts'
import { type ServedRedis, serveRedis } from '../support/serve-node.ts'

describe.each(['on this thread', 'on another thread'])('a Redis server whose node runs %s', (where) => {
  let node: FakeNode
  let server: ServedRedis
  let client: Redis
  let close: () => Promise<void> = async () => undefined

  beforeAll(async () => {
    node = await FakeNode.start(bootstrapRecord)
    const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
    server = await serveRedis(node, where === 'on this thread' ? { limits, threads: 0 } : { limits })
    client = connect()
    close = async () => {
      client.disconnect()
      await server.close()
      await node.close()
    }
  })
  afterAll(() => close())
  beforeEach(async () => {
    await client.flushdb()
  })

  function connect(user = 'default', password: string = secrets.admin): Redis {
    return new Redis({
      port: server.port,
      username: user,
      password,
      maxRetriesPerRequest: 1,
      retryStrategy: () => null,
    })
  }

  it('accepts a TTL of more than 3,650 days', async () => {
    const seconds = 3653 * 86_400
    await client.set('a', 'v', 'EX', seconds)
    await client.setex('b', seconds, 'v')
    for (const key of ['a', 'b']) expect(await client.ttl(key)).toBeCloseTo(seconds, -3)
  })

  it('stores text and bytes, and returns null for a missing key', async () => {
    expect(await client.set('k', 'Grüße')).toBe('OK')
    expect(await client.get('k')).toBe('Grüße')
    const bytes = Buffer.from([0, 255, 13, 10, 36])
    await client.set('b', bytes)
    expect(await client.getBuffer('b')).toEqual(bytes)
    expect(await client.get('absent')).toBe(null)
    expect(await client.mget('k', 'absent', 'k')).toEqual(['Grüße', null, 'Grüße'])
    expect([
      await client.exists('k', 'k', 'absent'),
      await client.strlen('b'),
      await client.type('k'),
    ]).toEqual([2, 5, 'string'])
    expect(await client.dbsize()).toBe(2)
  })

  it('answers an MGET of 700 keys in the order of the keys, including duplicates and missing keys', async () => {
    const keys = Array.from({ length: 700 }, (_, n) => `k${n % 690}`)
    const values = keys.map((key, n) => (n % 3 === 0 ? key : null))
    await client.mset(keys.flatMap((key, n) => (values[n] === null ? [] : [key, key])))
    expect(await client.mget(keys)).toEqual(values)
    expect(await client.exists(keys)).toBe(234)
    expect(await client.call('KEYS', keys)).toEqual(keys.flatMap((key, n) => [key, values[n]]))
    await expect(client.mget([...keys, 'k'.repeat(4097)])).rejects.toThrow('at most 4096 bytes')
    await client.watch(keys)
    await client.set('k689', 'changed')
    expect(await client.multi().get('k0').exec()).toBe(null)
  })

  it('supports conditional SET, and commands that return the old value', async () => {
    expect(await client.set('k', '1', 'XX')).toBe(null)
    expect(await client.set('k', '1', 'NX')).toBe('OK')
    expect(await client.set('k', '2', 'NX')).toBe(null)
    expect(await client.set('k', '2', 'GET')).toBe('1')
    expect(await client.call('SET', 'k', '3', 'IFEQ', '1')).toBe(null)
    expect(await client.call('SET', 'k', '3', 'IFEQ', '2')).toBe('OK')
    expect([await client.setnx('k', '4'), await client.setnx('n', '4')]).toEqual([0, 1])
    expect([await client.msetnx('n', '1', 'm', '1'), await client.exists('m')]).toEqual([0, 0])
    expect([await client.getset('k', '5'), await client.getdel('k'), await client.get('k')]).toEqual([
      '3',
      '5',
      null,
    ])
  })

  it('increments integers and floats', async () => {
    expect([
      await client.incr('n'),
      await client.incrby('n', 41),
      await client.decr('n'),
      await client.decrby('n', 1),
    ]).toEqual([1, 42, 41, 40])
    expect(await client.incrbyfloat('f', 0.1)).toBe('0.1')
    expect(await client.incrbyfloat('f', 0.2)).toBe('0.3')
    await client.set('t', 'ten')
    await expect(client.incr('t')).rejects.toThrow('ERR value is not an integer or out of range')
    await client.set('m', '9223372036854775807')
    await expect(client.incr('m')).rejects.toThrow('overflow')
    expect(await client.append('t', 'th')).toBe(5)
    expect(await client.getrange('t', -2, -1)).toBe('th')
  })

  it('expires keys after their TTL', async () => {
    await client.set('k', 'v', 'EX', 100)
    expect(await client.ttl('k')).toBe(100)
    expect(await client.expire('k', 50, 'GT')).toBe(0)
    expect(await client.expire('k', 200, 'GT')).toBe(1)
    await client.set('k', 'w', 'KEEPTTL')
    expect(await client.ttl('k')).toBe(200)
    const expiresAt = Math.floor(Date.now() / 1000) + 1000
    expect([await client.expireat('k', expiresAt), await client.expiretime('k')]).toEqual([1, expiresAt])
    expect([await client.persist('k'), await client.persist('k'), await client.ttl('k')]).toEqual([1, 0, -1])
    expect([await client.ttl('absent'), await client.expire('absent', 1)]).toEqual([-2, 0])
    expect([await client.pexpire('k', -1), await client.exists('k')]).toEqual([1, 0])
    await client.set('short', 'v', 'PX', 30)
    await eventually(async () => expect(await client.get('short')).toBe(null))
    await expect(client.set('k', 'v', 'EX', 0)).rejects.toThrow("ERR invalid expire time in 'set' command")
  })

  it('runs MULTI atomically, and aborts it after a watched key has changed', async () => {
    expect(await client.multi().set('a', '1').incr('a').get('a').exec()).toEqual([
      [null, 'OK'],
      [null, 2],
      [null, '2'],
    ])
    const mixed = await client.multi().set('t', 'text').incr('t').set('after', '1').exec()
    expect(mixed?.map(([error, reply]) => error?.message ?? reply)).toEqual([
      'OK',
      'ERR value is not an integer or out of range',
      'OK',
    ])
    expect(await client.get('after')).toBe('1')
    const other = connect()
    onTestFinished(() => other.disconnect())
    await other.watch('a')
    await client.set('a', 'meanwhile')
    expect(await other.multi().set('a', 'lost').exec()).toBe(null)
    expect(await client.get('a')).toBe('meanwhile')
    await other.watch('a')
    expect(await other.multi().set('a', 'won').exec()).toEqual([[null, 'OK']])
    await expect(client.multi().call('NONSENSE').set('a', 'x').exec()).rejects.toThrow('EXECABORT')
    expect(await client.get('a')).toBe('won')
  })

  it('answers a mixed pipeline in order', async () => {
    const pipeline = client.pipeline()
    for (let n = 0; n < 500; n++)
      pipeline
        .set(`k${n % 50}`, String(n))
        .get(`k${n % 50}`)
        .incr('sum')
    const replies = await pipeline.exec()
    expect(replies?.filter(([error]) => error !== null)).toEqual([])
    expect(replies?.filter((_, at) => at % 3 === 1).map(([, reply]) => reply)).toEqual(
      Array.from({ length: 500 }, (_, n) => String(n)),
    )
    expect(await client.get('sum')).toBe('500')
  })

  it('gives each command of a pipeline its own reply or error', async () => {
    const replies = await client
      .pipeline()
      .set('a', '1')
      .set('b', '1')
      .del('a', 'b')
      .set('b', '2')
      .get('b')
      .get('x'.repeat(4097))
      .get('a')
      .set('t', 'text')
      .incr('t')
      .get('t')
      .set('x'.repeat(4097), 'x')
      .incr('n')
      .exec()
    expect(replies?.map(([error, reply]) => error?.message.slice(0, 11) ?? reply)).toEqual([
      ...['OK', 'OK', 2, 'OK', '2', 'UNSUPPORTED', null],
      ...['OK', 'ERR value i', 'text', 'UNSUPPORTED', 1],
    ])
    const tenant = connect('carts', secrets.tenant)
    onTestFinished(() => tenant.disconnect())
    const allowed = await tenant
      .pipeline()
      .set('tenant/ä1', '1')
      .set('no', '1')
      .get('tenant/ä1')
      .incr('tenant/ä1')
      .exec()
    expect(allowed?.map(([error, reply]) => error?.message.slice(0, 6) ?? reply)).toEqual([
      'OK',
      'NOPERM',
      '1',
      2,
    ])
  })

  it('finds keys by glob patterns with KEYS and SCAN', async () => {
    await client.mset('user:1', 'a', 'user:2', 'b', 'user:10', 'c', 'x*y', 'd')
    expect((await client.keys('user:?')).sort()).toEqual(['user:1', 'user:2'])
    expect(await client.keys('x\\*y')).toEqual(['x*y'])
    expect((await client.keys('user:[12]*')).sort()).toEqual(['user:1', 'user:10', 'user:2'])
    const found: string[] = []
    for await (const keys of client.scanStream({ match: '*', count: 2 })) found.push(...(keys as string[]))
    expect(found.sort()).toEqual(['user:1', 'user:10', 'user:2', 'x*y'])
    expect([
      await client.rename('user:1', 'u'),
      await client.get('u'),
      await client.copy('u', 'user:2'),
    ]).toEqual(['OK', 'a', 0])
  })

  it('selects the store by the user name, and enforces the grants of the token', async () => {
    const reader = connect('carts', secrets.reader)
    onTestFinished(() => reader.disconnect())
    expect(await reader.get('k')).toBe(null)
    await expect(reader.set('k', 'v')).rejects.toThrow('NOPERM')
    await expect(reader.multi().set('k', 'v').exec()).rejects.toThrow('NOPERM')
    const unauthorized = connect('carts', 'nobody')
    unauthorized.on('error', () => undefined)
    onTestFinished(() => unauthorized.disconnect())
    await expect(unauthorized.get('k')).rejects.toThrow()
    const wrongStore = connect('small', secrets.reader)
    wrongStore.on('error', () => undefined)
    onTestFinished(() => wrongStore.disconnect())
    await expect(wrongStore.get('k')).rejects.toThrow()
  })

  it('speaks RESP3 with the `redis` client', async () => {
    const other = createClient({ url: `redis://default:${secrets.admin}@127.0.0.1:${server.port}`, RESP: 3 })
    await other.connect()
    onTestFinished(() => other.destroy())
    expect(await other.set('k', 'v', { expiration: { type: 'EX', value: 10 } })).toBe('OK')
    expect([await other.get('k'), await other.get('absent')]).toEqual(['v', null])
    expect(await other.multi().incr('n').get('n').exec()).toEqual([1, '1'])
    const found: string[] = []
    for await (const keys of other.scanIterator()) found.push(...keys)
    expect(found.sort()).toEqual(['k', 'n'])
  })

  it('aborts EXEC when a watched key was created and deleted again', async () => {
    const own = connect()
    onTestFinished(() => own.disconnect())
    const change = async (meanwhile: () => Promise<unknown>) => {
      await own.watch('a')
      const seen = await meanwhile()
      await client.del('a')
      return [seen, await own.multi().set('b', String(seen)).exec()]
    }
    const byOthers = async () => {
      await client.set('a', 'theirs')
      return own.get('a')
    }
    expect(await change(byOthers)).toEqual(['theirs', null])
    expect(await change(() => own.set('a', 'mine'))).toEqual(['OK', null])
    expect(await client.get('b')).toBe(null)
    expect(await change(() => own.get('a'))).toEqual([null, [[null, 'OK']]])
  })

  it("accepts the nonstandard commands of Spin's Redis client: KEYS as a multi-get, and UNWATCH with a key", async () => {
    await client.mset('a', '1', 'b', '2')
    expect(await client.call('KEYS', 'a', 'b', 'none')).toEqual(['a', '1', 'b', '2', 'none', null])
    const swap = async (isDisturbed: boolean) => {
      const own = connect()
      onTestFinished(() => own.disconnect())
      await own.watch('a')
      if (isDisturbed) await client.set('a', 'other')
      await own.multi().set('a', 'swapped').exec()
      return own.call('UNWATCH', 'a')
    }
    expect(await swap(false)).toBe('OK')
    await expect(swap(true)).rejects.toThrow('nothing was written')
  })

  it('answers AUTH, and the commands pipelined after it, with a LOADING error while the node is not ready', async () => {
    node.faults.refuse = new TrivetError('not-ready', 'This node has no state yet')
    onTestFinished(() => {
      delete node.faults.refuse
    })
    const socket = createConnection(server.port, '127.0.0.1')
    onTestFinished(() => void socket.destroy())
    let received = ''
    socket.on('data', (chunk) => {
      received += chunk
    })
    socket.write(`AUTH ${secrets.admin}\r\nGET k\r\n`)
    await eventually(() => expect(received).toBe('-LOADING This node has no state yet\r\n'.repeat(2)))
  })

  it('closes the connection after a LOADING error, but not after a CLUSTERDOWN error', async () => {
    onTestFinished(() => {
      delete node.faults.refuse
    })
    const socket = createConnection(server.port, '127.0.0.1')
    onTestFinished(() => void socket.destroy())
    let received = ''
    socket.on('data', (chunk) => {
      received += chunk
    })
    socket.write(`AUTH ${secrets.admin}\r\n`)
    await eventually(() => expect(received).toBe('+OK\r\n'))
    node.faults.refuse = new TrivetError('no-leader', 'none')
    socket.write('SET k v\r\n')
    await eventually(() => expect(received).toContain('CLUSTERDOWN'))
    node.faults.refuse = new TrivetError('not-ready', 'removed')
    socket.write('SET k v\r\nGET k\r\n')
    await eventually(() => expect(socket.readableEnded).toBe(true))
    expect(received).toBe('+OK\r\n-CLUSTERDOWN none\r\n-LOADING removed\r\n-LOADING removed\r\n')
  })

  it('rejects unsupported or invalid commands in one sentence', async () => {
    await expect(client.lpush('l', 'x')).rejects.toThrow('LPUSH is for lists')
    await expect(client.get('x'.repeat(4097))).rejects.toThrow('A key must have at most 4096 bytes')
    await expect(client.call('GET')).rejects.toThrow("wrong number of arguments for 'get' command")
    await expect(client.move('k', 1)).rejects.toThrow('within one database')
    await expect(client.select(1)).rejects.toThrow('the store default-1')
    await client.select(0)
  })

  it('answers NOAUTH until the client authenticates, and answers all earlier commands before it closes on a protocol error', async () => {
    const socket = createConnection(server.port, '127.0.0.1')
    onTestFinished(() => void socket.destroy())
    let received = ''
    socket.on('data', (chunk) => {
      received += chunk
    })
    socket.write(
      `PING\r\nINFO\r\nAUTH ${secrets.admin}\r\nPING\r\n*2\r\n$4\r\nECHO\r\n$2\r\nhi\r\n*1\r\n!\r\n`,
    )
    await new Promise((resolve) => socket.once('close', resolve))
    const unauthorized = '-NOAUTH Authentication required.\r\n'
    expect(received).toBe(
      `${unauthorized}${unauthorized}+OK\r\n+PONG\r\n$2\r\nhi\r\n-ERR Protocol error: expected '$'\r\n`,
    )
  })
})
