// Tests REST and Redis on one small memory budget: which requests wait, which are refused, and that all
// memory is freed.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import { Redis } from 'ioredis'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { type ApiOptions, createApi } from '../../src/api/server.ts'
import { Budget, type BudgetOptions } from '../../src/budget/budget.ts'
import { maxConnections } from '../../src/budget/connection-limit.ts'
import { type RedisOptions, RedisServer } from '../../src/redis/server.ts'
import { createService } from '../../src/service/service.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode, hashOf } from '../support/fake-node.ts'
import { type Asked, ask, listeningLogger, RawClient } from '../support/http-client.ts'
import { serveOverPort } from '../support/node-over-port.ts'

const MiB = 1024 * 1024
const keys = '/v1/stores/carts/keys'
const value = Buffer.alloc(99_999, 'abc')
const base64 = value.toString('base64')

type Options = Pick<BudgetOptions, 'limits'> &
  Pick<ApiOptions, 'clientTimeouts' | 'tls'> &
  Pick<RedisOptions, 'authTimeoutMs'> & { readonly usesClientThread?: boolean }

async function serve({ limits = {}, usesClientThread = true, ...more }: Options = {}) {
  const fakeNode = await FakeNode.start(bootstrapRecord)
  const remote = usesClientThread ? await serveOverPort(fakeNode) : undefined
  const budget = new Budget({ limits })
  const logger = listeningLogger()
  const options = {
    ...more,
    node: remote?.node ?? fakeNode,
    budget,
    logger,
    limits: { keyBytes: 4096, valueBytes: 4 * MiB },
  }
  const service = createService(options)
  const api = await createApi({ ...options, service, closeTimeoutMs: 0 })
  const server = await RedisServer.create({ ...options, service })
  for (const one of [api, server]) await one.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(async () => {
    await Promise.all([api.close(), server.close()])
    await eventually(() => expect(budget.queueLevels.filter(({ size }) => size !== 0)).toEqual([]), {
      pauseMs: 5,
    })
    await remote?.close()
    await fakeNode.close()
    expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
  })
  const ports = { http: api.address.port, redis: server.port }
  const token = hashOf(secrets.admin)
  return {
    budget,
    ports,
    node: fakeNode,
    set: (key: string, bytes: Uint8Array) =>
      fakeNode.apply({
        type: 'set',
        token,
        store: 'carts',
        key: Buffer.from(key),
        value: bytes,
        contentType: 'a/b',
        conditions: [],
      }),
    revoke: () => fakeNode.apply({ type: 'revokeToken', token, name: 'cart' }),
    as: (method: string, path: string, asked?: Asked) =>
      ask(api.address.url, method, path, { token: secrets.cart, ...asked }),
    level: (name: string) => budget.queueLevels.find(({ queue }) => queue === name)?.size,
    raw: async (port: keyof typeof ports, text = '') => {
      const client = await RawClient.connect(ports[port])
      onTestFinished(() => client.close())
      client.say(text)
      return client
    },
    redis: () => {
      const client = new Redis({ port: ports.redis, username: 'carts', password: secrets.cart })
      onTestFinished(() => client.disconnect())
      return client
    },
    /**
     * Reserves nearly all of the token's share of a pool, and the overdraft. `queued` resolves once a request
     * is waiting behind these reservations.
     */
    occupy: async (name: 'answers' | 'bodies') => {
      const pool = budget[name]
      const reservation = () => pool.reservation(hashOf(secrets.cart))
      const max = reservation()
      const overdraft = reservation()
      const probe = reservation()
      const min = pool.limits.free + 1
      max.forceResize(pool.limits.share - min)
      await overdraft.resize(pool.limits.overdraft, { deadline: Number.POSITIVE_INFINITY })
      const isFirst = () => probe.tryResize(min) && probe.tryResize(0)
      return {
        queued: () => eventually(() => expect(isFirst()).toBe(false), { pauseMs: 5 }),
        release: () => {
          max.close()
          overdraft.close()
        },
      }
    },
  }
}

function request(line: string, { headers = '', body = '' } = {}): string {
  const length = body === '' ? '' : `Content-Length: ${body.length}\r\n`
  return `${line} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.cart}\r\nTrivet-Timeout: 60s\r\n${headers}${length}\r\n${body}`
}

const auth = `AUTH carts ${secrets.cart}\r\n`
const get = '[{"op":"get","store":"carts","key":"k"}]'
const watch = 'GET /v1/stores/carts/watch?values=true'
const hasEnded = ({ socket }: RawClient) => socket.readableEnded || socket.destroyed
const hasValue = ({ heard }: RawClient) => heard.includes(base64) || heard.includes(String(value))

describe.each([
  ['a GET', 'http', request(`GET ${keys}/k`)],
  ['a batch', 'http', request('POST /v1/batch', { body: `{"operations":${get}}` })],
  ['a transaction', 'http', request('POST /v1/transactions', { body: `{"then":${get}}` })],
  ['a page', 'http', request(`GET ${keys}?values=true`)],
  [
    'a stream of keys',
    'http',
    request(`GET ${keys}?values=true`, { headers: 'Accept: application/x-ndjson\r\n' }),
  ],
  ['the snapshot of a watch', 'http', request(`${watch}&snapshot=true`)],
  ['the history of a watch', 'http', request(`${watch}&from=0`)],
  ['MGET', 'redis', `${auth}MGET k k other\r\n`],
] as const)('a read of large values: %s', (_, port, text) => {
  async function waiting(usesClientThread = true) {
    const fixture = await serve({ usesClientThread })
    await fixture.set('k', value)
    const { queued, release } = await fixture.occupy('answers')
    const client = await fixture.raw(port, text)
    await queued()
    return { ...fixture, client, release }
  }

  test.each([true, false])(
    'waits if its token has no memory budget left, while other tokens are served (on a worker thread: %s)',
    async (usesClientThread) => {
      const { as, client, release, level } = await waiting(usesClientThread)
      expect((await as('GET', `${keys}/k`, { token: secrets.reader })).text).toBe(String(value))
      expect(hasValue(client)).toBe(false)
      release()
      await client.until(hasValue)
      await eventually(() => expect(level('answers')).toBe(0), { pauseMs: 5 })
    },
  )

  test('returns no data to a token that was revoked while its read waited for memory', async () => {
    const { revoke, client, release } = await waiting()
    await revoke()
    release()
    await client.until(({ heard }) => /unauthenticated|revoked|NOAUTH/.test(heard))
    expect(hasValue(client)).toBe(false)
  })
})

describe.each(['tokens', 'stores'] as const)('a request for a long list of %s', (list) => {
  async function waiting(usesClientThread = true) {
    const fixture = await serve({ usesClientThread })
    const token = hashOf(secrets.admin)
    const cart = hashOf(secrets.cart)
    const principal = { type: 'component', grants: [{ store: 'carts', access: 'read' }], mint: true } as const
    await fixture.node.apply({ type: 'updateToken', token, name: 'cart', principal })
    for (let n = 0; n < 30; n++) {
      const minted = { name: `carts-${n}`, hash: hashOf(`${n}`), principal }
      const store = { type: 'createStore', token, definition: { name: minted.name } } as const
      await fixture.node.apply(list === 'stores' ? store : { type: 'mintToken', token: cart, minted })
    }
    const { queued, release } = await fixture.occupy('answers')
    const client = await fixture.raw('http', request(`GET /v1/${list}`))
    await queued()
    return { ...fixture, client, release }
  }

  test.each([true, false])(
    'waits if its token has no memory budget left, while other tokens get the list (on a worker thread: %s)',
    async (usesClientThread) => {
      const { as, client, release } = await waiting(usesClientThread)
      expect((await as('GET', `/v1/${list}`, { token: secrets.admin })).text).toContain('carts-29')
      expect(client.heard).toBe('')
      release()
      await client.until(({ heard }) => heard.includes(`{"${list}":[{"name":"carts`))
    },
  )

  test('fails as unauthenticated if its token is revoked while the request waits for memory', async () => {
    const { revoke, client, release } = await waiting()
    await revoke()
    release()
    await client.until(({ heard }) => heard.includes('unauthenticated'))
  })

  test('leaves the queue for memory when its client disconnects', async () => {
    const { budget, client, release } = await waiting()
    client.close()
    const next = budget.answers.reservation(hashOf(secrets.cart))
    await eventually(() => expect(next.tryResize(budget.answers.limits.free + 1)).toBe(true), { pauseMs: 5 })
    next.close()
    release()
  })

  test('returns only what the token may still see if its grants shrink while the request waits for memory (rule 20)', async () => {
    const { node, client, release } = await waiting()
    const principal = { type: 'component', grants: [{ store: 'carts-7', access: 'read' }] } as const
    await node.apply({ type: 'updateToken', token: hashOf(secrets.admin), name: 'cart', principal })
    release()
    await client.until(({ answers }) => answers.length > 0)
    expect(client.heard).toContain(list === 'stores' ? '{"stores":[{"name":"carts-7"' : 'access-denied')
  })

  test('fails as overloaded if it gets no memory before its timeout', async () => {
    const { as, release } = await waiting()
    const { text } = await as('GET', `/v1/${list}`, { headers: { 'trivet-timeout': '200ms' } })
    expect(text).toContain('overloaded')
    release()
  })

  test('keeps its memory reserved while it is still running, even if its client has disconnected (rule 25)', async () => {
    const { node, level, client, release } = await waiting(false)
    const asked = Promise.withResolvers<void>()
    const read = Promise.withResolvers<void>()
    const report = node.report.bind(node)
    node.report = async (name) => {
      asked.resolve()
      await read.promise
      return report(name)
    }
    release()
    await asked.promise
    client.socket.resetAndDestroy()
    await eventually(() => expect(level('connections')).toBe(0), { pauseMs: 5 })
    const reserved = level('answers')
    read.resolve()
    expect(reserved).toBeGreaterThan(0)
  })
})

test('delivers a large value to a watcher only once the memory pool has space for it', async () => {
  const { raw, set, occupy } = await serve()
  const client = await raw('http', request(watch))
  await client.until(({ heard }) => heard.includes('progress'))
  const { queued, release } = await occupy('answers')
  await set('k', value)
  await queued()
  release()
  await client.until(hasValue)
})

test("sends keep-alive comments while a watch's snapshot waits for memory", async () => {
  const { raw, set, occupy } = await serve()
  await set('k', value)
  const { release } = await occupy('answers')
  const client = await raw('http', request(`${watch}&snapshot=true`))
  // The first keep-alive comment comes at once, and the next after 4 s.
  await client.until(({ heard }) => heard.endsWith(`\r\n${'3\r\n:\n\n\r\n'.repeat(2)}`))
  release()
  await client.until(hasValue)
})

test('logs no error if a client disconnects before its backup download begins', async () => {
  const { raw, node, level } = await serve({ usesClientThread: false })
  const begun = Promise.withResolvers<void>()
  const gone = Promise.withResolvers<void>()
  node.backup = async function* () {
    begun.resolve()
    await gone.promise
    yield Buffer.of(0)
  }
  const client = await raw('http', request('GET /v1/backup').replace(secrets.cart, secrets.admin))
  await begun.promise
  client.close()
  await eventually(() => expect(level('connections')).toBe(0))
  gone.resolve()
})

test('a node still serves small values and metadata while its memory budget for large values is exhausted', async () => {
  const { as, set, occupy, redis } = await serve()
  await set('k', value)
  const full = [await occupy('answers'), await occupy('bodies')]
  expect((await as('PUT', `${keys}/small`, { body: 'v' })).status).toBe(201)
  expect((await as('GET', `${keys}/small`)).text).toBe('v')
  expect((await as('HEAD', `${keys}/k`)).headers['content-length']).toBe(String(value.length))
  expect((await as('GET', `${keys}/k`, { headers: { 'if-none-match': '"1"' } })).status).toBe(304)
  expect((await as('GET', keys)).json['keys']).toMatchObject([{ size: value.length }, { size: 1 }])
  expect(await redis().del('k', 'small')).toBe(2)
  for (const { release } of full) release()
})

test.each([
  ['of known length', 'http', request(`PUT ${keys}/k`, { body: String(value) }), '201 Created'],
  [
    'in chunks',
    'http',
    `${request(`PUT ${keys}/k`, { headers: 'Transfer-Encoding: chunked\r\n' })}${value.length.toString(16)}\r\n${value}\r\n0\r\n\r\n`,
    '201 Created',
  ],
  [
    'pipelined after AUTH',
    'redis',
    `${auth}*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$${value.length}\r\n${value}\r\n`,
    '+OK\r\n+OK',
  ],
] as const)(
  'makes a large upload wait until the memory pool has space, and then stores it: %s',
  async (_, port, text, reply) => {
    const { as, raw, occupy } = await serve()
    const { queued, release } = await occupy('bodies')
    const client = await raw(port, text)
    await queued()
    release()
    await client.until(({ heard }) => heard.includes(reply))
    expect((await as('GET', `${keys}/k`)).text).toBe(String(value))
  },
)

test.each([
  ['http', request(`GET ${keys}/k`).repeat(20)],
  ['redis', auth + 'GET k\r\n'.repeat(20)],
] as const)(
  'disconnects a client that does not read its responses once another request needs that memory: %s',
  async (port, text) => {
    const { raw, set, budget, level } = await serve({ limits: { answers: { share: 5 * MiB, stallMs: 0 } } })
    await set('k', Buffer.alloc(4 * MiB))
    const client = await raw(port, text)
    client.socket.pause()
    await eventually(() => expect(level('answers')).toBe(4 * MiB))
    // Retry, because the socket buffers of the operating system may absorb the first responses.
    const reservation = budget.answers.reservation(hashOf(secrets.cart))
    const connectionsAfterWait = async () => {
      await reservation.resize(4 * MiB, { deadline: Number.POSITIVE_INFINITY })
      reservation.forceResize(0)
      return level('connections')
    }
    await eventually(async () => expect(await connectionsAfterWait()).toBe(0))
  },
)

describe('Redis', () => {
  test('frees the memory of a refused Redis command at once, while its client stays connected', async () => {
    const { raw, level } = await serve()
    const client = await raw('redis', `${auth}*3\r\n$4\r\nMSET\r\n$${MiB}\r\n`)
    await eventually(() => expect(level('bodies')).toBeGreaterThan(MiB))
    client.say(`${'x'.repeat(MiB)}\r\n$${8 * MiB}\r\n`)
    await client.until(({ heard }) => heard.includes('A command must have at most'))
    expect(level('bodies')).toBe(0)
  })

  test('counts the queued commands of a MULTI against the memory budget, and aborts a MULTI that grows too large', async () => {
    const { redis, level } = await serve()
    const client = redis()
    const large = Buffer.alloc(4 * MiB)
    await client.multi({ pipeline: false })
    for (let n = 0; n < 15; n++) await client.set('k', large)
    expect(level('bodies')).toBeGreaterThan(60 * MiB)
    await expect(client.set('k', large)).rejects.toThrow('MULTI must have at most')
    expect(level('bodies')).toBe(0)
    await expect(client.exec()).rejects.toThrow('EXECABORT')
  })

  test('answers a Redis pipeline that reads several large values, in order', async () => {
    const { redis, set } = await serve()
    const names = ['a', 'b', 'c']
    for (const name of names) await set(name, Buffer.alloc(3 * MiB, name))
    const replies = await redis()
      .pipeline(names.map((name) => ['getrange', name, 0, 0]))
      .exec()
    expect(replies).toEqual(names.map((name) => [null, name]))
  })

  test.each(['copy', 'append'])(
    'refuses a MULTI whose commands would exceed the memory limit by copying a large value many times: %s',
    async (how) => {
      const { redis, set, node } = await serve()
      await set('k', Buffer.alloc(3 * MiB))
      const multi = redis().multi()
      for (let n = 0; n < 50; n++) {
        if (how === 'copy') multi.copy('k', `k${n}`)
        else multi.append('k', 'x').get('k')
      }
      await expect(multi.exec()).rejects.toThrow('at most 134217728 bytes')
      expect(node.executed.filter(({ type }) => type !== 'evaluate')).toEqual([])
    },
  )

  test("refuses Redis commands such as WATCH and SUBSCRIBE that would exceed the connection's memory limit", async () => {
    const client = (await serve({ limits: { sessions: { share: 10_000 } } })).redis()
    const names = Array.from({ length: 100 }, (_, n) => `__keyspace@0__:${n}`)
    await expect(client.watch(names)).rejects.toThrow('OOM')
    expect(await client.multi().set('k', 'v').exec()).toBeNull()
    await expect(client.client('SETNAME', 'x'.repeat(5000))).rejects.toThrow('at most')
    await expect(client.keys('?'.repeat(20_000))).rejects.toThrow('at most')
    await expect(client.subscribe(...names)).rejects.toThrow('OOM')
  })

  test('closes a Redis connection that times out in the middle of a command, unless the client is waiting for a reply', async () => {
    const { set, occupy, raw } = await serve()
    const accepted = Promise.withResolvers<Socket>()
    const onSocket = (message: unknown) => accepted.resolve((message as { socket: Socket }).socket)
    subscribe('net.server.socket', onSocket)
    onTestFinished(() => void unsubscribe('net.server.socket', onSocket))
    await set('k', value)
    const { queued, release } = await occupy('answers')
    const client = await raw('redis', `${auth}MGET k k\r\n*1\r\n`)
    const socket = await accepted.promise
    await queued()
    // A socket's timeout fires only once, unless it is set again.
    const setAgain = vi.spyOn(socket, 'setTimeout')
    socket.emit('timeout')
    expect(setAgain).toHaveBeenCalledOnce()
    release()
    await client.until(hasValue)
    await eventually(() => expect(socket.emit('timeout') && socket.destroyed).toBe(true), { pauseMs: 5 })
  })

  test('closes a Redis connection that stalls in the middle of a reply', async () => {
    const { set, raw } = await serve()
    const accepted = Promise.withResolvers<Socket>()
    const onSocket = (message: unknown) => accepted.resolve((message as { socket: Socket }).socket)
    subscribe('net.server.socket', onSocket)
    onTestFinished(() => void unsubscribe('net.server.socket', onSocket))
    await set('k', Buffer.alloc(4 * MiB))
    const client = await raw('redis', auth + 'GET k\r\n'.repeat(16))
    client.socket.pause()
    const socket = await accepted.promise
    await eventually(() => expect(socket.writableLength).toBeGreaterThan(0), { pauseMs: 5 })
    socket.emit('timeout')
    expect(socket.destroyed).toBe(true)
  })

  test('assigns unique client ids across all threads', () => {
    const memory = Budget.allocateMemory(2)
    expect([0, 1].map((thread) => new Budget({ memory, thread }).nextClientId())).toEqual([1, 2])
  })
})

describe('a connection without a token', () => {
  test('refuses a long Redis command before AUTH', async () => {
    const client = await (await serve()).raw('redis', '*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$20000\r\n')
    await client.until(hasEnded)
    expect(client.heard).toContain('at most 16384 bytes before AUTH')
  })

  test('closes a connection that has not authenticated by its deadline', async () => {
    const { raw } = await serve({ authTimeoutMs: 1, clientTimeouts: { authenticationMs: 0 } })
    const redis = await raw('redis')
    const http = await raw('http', `GET ${keys}/k HTTP/1.1\r\nHost: x\r\n\r\n`)
    for (const client of [redis, http]) await client.until(hasEnded)
    expect(redis.heard).toContain('NOAUTH')
    expect(http.answers).toMatchObject([{ status: 401, headers: { connection: 'close' } }])
  })

  test('drops the oldest unauthenticated connection when incomplete HTTP headers take too much memory', async () => {
    const { raw, level } = await serve({ limits: { unauthenticated: { capacity: 30_000 } } })
    const head = `GET / HTTP/1.1\r\nX: ${'x'.repeat(20_000)}`
    const first = await raw('http', head)
    await eventually(() => expect(level('unauthenticated input')).toBe(head.length))
    await raw('http', head)
    await first.until(hasEnded)
  })

  test('at the connection limit, which REST and Redis share, a new connection evicts an unauthenticated one', async () => {
    const { raw, level } = await serve({ limits: { connections: { capacity: 2 } } })
    const idle = await raw('redis')
    await (await raw('redis', auth)).until(({ heard }) => heard === '+OK\r\n')
    await (await raw('http', request('GET /v1/me'))).until(({ answers }) => answers[0]?.status === 200)
    await idle.until(hasEnded)
    await (await raw('redis')).until(({ heard }) => heard.includes('max number of clients'))
    await (await raw('http')).until(({ answers }) => answers[0]?.status === 429)
    expect(level('connections')).toBe(2)
  })

  test.each(['http', 'redis'] as const)(
    'counts a connection against the connection limit even before its TLS handshake: %s',
    async (port) => {
      const file = (name: string) => join(import.meta.dirname, '../support/tls', name)
      const tls = { cert: file('first.crt'), key: file('first.key') }
      const { raw, ports, level } = await serve({ tls, limits: { connections: { capacity: 1 } } })
      const silent = await raw(port)
      const socket = connectTls({ host: '127.0.0.1', port: ports[port], rejectUnauthorized: false })
      socket.write(port === 'http' ? request('GET /v1/me') : auth)
      expect(String(await once(socket, 'data'))).toContain('OK')
      await silent.until(hasEnded)
      expect(level('authenticated connections')).toBe(1)
      socket.destroy()
    },
  )
})

test('sets the connection limit so that file descriptors stay free for storage', () => {
  expect([1024, 20_000, 65_536].map((limit) => maxConnections(limit))).toEqual([512, 15_904, 24_000])
})

test('parses fewer than ten pipelined HTTP requests ahead of the responses that it has sent (rule 25)', async () => {
  const { raw } = await serve()
  let open = 0
  let max = 0
  const count = (_: unknown, name: string | symbol): void => {
    open += name === 'http.server.request.start' ? 1 : -1
    max = Math.max(max, open)
  }
  for (const name of ['http.server.request.start', 'http.server.response.finish']) {
    subscribe(name, count)
    onTestFinished(() => void unsubscribe(name, count))
  }
  const client = await raw('http', request(`GET ${keys}/k`).repeat(300))
  await client.until(({ heard }) => heard.split('HTTP/1.1 404').length > 300)
  expect(max).toBeGreaterThan(0)
  expect(max).toBeLessThan(10)
})
