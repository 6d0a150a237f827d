// Tests the fast path, which reads simple requests without `node:http`. Any request must get the same
// response on both paths.

import { Server } from 'node:http'
import type { Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { afterEach, expect, test, vi } from 'vitest'
import { http } from '../../../src/api/http/node-http.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { secrets } from '../../support/bootstrap.ts'
import { type ApiFixture, fastPolling, startApiFixture } from '../api-fixture.ts'

afterEach(() => vi.restoreAllMocks())

const simpleHeaders = `Host: x\r\nAuthorization: Bearer ${secrets.admin}\r\n`
const text = 'Content-Type: text/plain\r\n'

function get(target: string, lines = simpleHeaders): string {
  return `GET ${target} HTTP/1.1\r\n${lines}\r\n`
}

function put(target: string, body: string, lines = simpleHeaders + text): string {
  return `PUT ${target} HTTP/1.1\r\n${lines}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`
}

const path = '/v1/stores/default/keys/k'

/** Counts the requests that `node:http` reads from now on. */
function countParsed(): () => number {
  const spy = vi.spyOn(Server.prototype, 'emit')
  return () => spy.mock.calls.filter(([event]) => String(event) === 'request').length
}

/**
 * Masks the parts of a response that differ between any two responses, such as the date and the request id.
 */
function comparable(heard: string): string {
  return heard
    .replace(/^(Date|Trivet-Request|Server-Timing|Trivet-Expires|Retry-After): .*$/gim, '$1: ...')
    .replace(/^(Trivet-Revision|ETag): .*$/gim, '$1: ...')
    .replace(/"revision":\d+/g, '"revision":0')
    .replace(/^(Content-Length): \d+$/gim, '$1: ...')
}

/**
 * Sends a request on a new connection, and returns the complete response text, with its variable parts
 * masked.
 */
async function exchange(
  { raw }: ApiFixture,
  request: string,
  by: 'either way' | 'node:http',
): Promise<string> {
  const client = await raw()
  if (by === 'node:http') {
    // After one request with an unusual head, `node:http` reads all further requests on the connection.
    client.say(get('/livez', 'Host:x\r\n'))
    await client.until(({ answers }) => answers.length > 0)
    client.heard = ''
  }
  client.say(Buffer.from(request, 'latin1'))
  // The response to a HEAD has a length but no body, so the client's parser never completes it.
  const isAnswered = () => client.answers.length > 0 || (request.startsWith('HEAD') && client.heard !== '')
  await client.until(({ closed, socket }) => isAnswered() || closed || socket.readableEnded)
  // If the server closes the connection, as it does after a refusal, the response is read to the end.
  if (/^Connection: close\r$/im.test(client.heard)) {
    client.socket.end()
    await client.until(({ socket }) => socket.readableEnded)
  }
  client.close()
  // The response of /v1/me has the time, which differs between two servers.
  return comparable(client.heard).replace(/"time":"[^"]*"/g, '"time":""')
}

/**
 * Sends the same request to two servers, and expects the same response. The second server is forced to read
 * it with `node:http`. `mask` hides further parts of both responses.
 */
async function expectSameResponse(
  fastServer: ApiFixture,
  nodeHttpServer: ApiFixture,
  request: string,
  mask = (response: string) => response,
): Promise<void> {
  const [one, other] = await Promise.all([
    exchange(fastServer, request, 'either way'),
    exchange(nodeHttpServer, request, 'node:http'),
  ])
  expect(mask(one), JSON.stringify(request.slice(0, 500))).toBe(mask(other))
}

/** For concurrent requests, because each server applies the writes among them at its own pace. */
function maskIndex(response: string): string {
  return response.replace(/^Trivet-Index: \d+$/gm, 'Trivet-Index: ...')
}

test('the fast path, which bypasses node:http, answers a GET and a PUT with the same bytes as node:http', async () => {
  const origins = ['https://app.example.com']
  const fastServer = await startApiFixture({ origins })
  const nodeHttpServer = await startApiFixture({ origins })
  const requests = [
    get(path),
    put(path, 'one'),
    get(path),
    get(path, `${simpleHeaders}Connection: keep-alive\r\nAccept: */*\r\n`),
    get(path, `${simpleHeaders}Origin: https://app.example.com\r\n`),
    get(path, `${simpleHeaders}If-None-Match: "1", "2", "3", "4", "5"\r\n`),
    get(`${path}?consistency=stale`),
    get(`${path}?minRevision=x`),
    get(`${path}/%zz`),
    get(path, 'Host: x\r\n'),
    get('/v1/stores/none/keys/k'),
    put(path, ''),
    put(path, 'x'.repeat(5000)),
    get(path),
    put(path, 'two', `${simpleHeaders}${text}If-Match: "1"\r\n`),
    put(path, 'two', `${simpleHeaders}${text}Content-Encoding: gzip\r\n`),
    put(`${path}?ttl=1h`, 'three', `${simpleHeaders}Idempotency-Key: once\r\n`),
    put(`${path}?ttl=1h`, 'three', `${simpleHeaders}Idempotency-Key: once\r\n`),
    get(path),
  ]
  const parsed = countParsed()
  for (const request of requests) await expectSameResponse(fastServer, nodeHttpServer, request)
  expect(parsed()).toBe(2 * requests.length)
})

function batch(operations: readonly object[], { query = '', lines = simpleHeaders } = {}): string {
  const body = JSON.stringify({ operations })
  return `POST /v1/batch${query} HTTP/1.1\r\n${lines}Content-Length: ${body.length}\r\n\r\n${body}`
}

const getK = { op: 'get', store: 'default', key: 'k' }
const setK = { ...getK, op: 'set', text: 'x'.repeat(30_000) }

test('the fast path, which bypasses node:http, answers a batch with the same bytes as node:http', async () => {
  const fastServer = await startApiFixture()
  const nodeHttpServer = await startApiFixture()
  const requests = [
    batch([setK, getK, { op: 'none' }]),
    batch([getK], { query: '?consistency=stale' }),
    batch([getK], { query: '?unknown=1' }),
    batch([getK], { lines: 'Host: x\r\n' }),
    batch([getK], { lines: simpleHeaders + text }),
  ]
  const parsed = countParsed()
  for (const request of requests) await expectSameResponse(fastServer, nodeHttpServer, request)
  expect(parsed()).toBe(2 * requests.length)
})

test('the fast path sends a large batch response with chunked encoding, and keeps the connection usable', async () => {
  const fixture = await startApiFixture()
  await exchange(fixture, batch([setK]), 'either way')
  const parsed = countParsed()
  const gone = await fixture.raw()
  const client = await fixture.raw()
  gone.say(batch(new Array(1000).fill(getK)))
  await gone.until(({ heard }) => heard !== '')
  gone.socket.resetAndDestroy()
  client.say(batch(new Array(20).fill(getK)))
  await client.until(({ heard }) => heard.endsWith('\r\n0\r\n\r\n'))
  const chunks = client.heard.slice(client.heard.indexOf('\r\n\r\n') + 4).split('\r\n')
  const bodyChunks = chunks.filter((_, at) => at % 2 === 1)
  expect(bodyChunks.map(({ length }) => length.toString(16))).toEqual(
    chunks.filter((line, at) => at % 2 === 0 && line !== ''),
  )
  const value = Buffer.from(setK.text).toString('base64')
  expect(
    JSON.parse(bodyChunks.join('')).results.map((one: { value: string }) => one.value === value),
  ).toEqual(new Array(20).fill(true))
  client.heard = ''
  client.say(get(path))
  await client.until(({ answers }) => answers.length > 0)
  expect(parsed()).toBe(0)
})

/** Short timeouts for requests that stay incomplete, which Node finds only by a periodic check. */
const clientTimeouts = { headersMs: 1000, requestBodyMs: 1000 }

test('a server with the HTTP fast path answers unusual requests exactly as plain node:http does', async () => {
  const fastServer = await startApiFixture({ clientTimeouts })
  const nodeHttpServer = await startApiFixture({ clientTimeouts })
  const key = simpleHeaders.replace('Host: x\r\n', '')
  const requests = [
    get('/v1/me'),
    get('/livez'),
    get(path, simpleHeaders.replace('Host: ', 'Host:')),
    get(path, simpleHeaders.replace('Host: ', 'Host:  \t')),
    get(path, simpleHeaders.replace('Host', ' Host')),
    get(path, simpleHeaders.replace('Host: x', 'Host : x')),
    get(path, `${simpleHeaders}X-Folded: a\r\n b\r\n`),
    get(path, `${simpleHeaders}X-Name: \xe4\r\n`),
    get(path, `${simpleHeaders}X-Zero: a\0b\r\n`),
    get(path, `${simpleHeaders}Host: y\r\n`),
    get(path, key),
    get(path, `${simpleHeaders}Connection: close\r\n`),
    get(path, `${simpleHeaders}Transfer-Encoding: identity\r\n`),
    get(path, `${simpleHeaders}Content-Length: 0\r\n`),
    get(`${path} x`),
    get(`http://x${path}`),
    get(`${path}\xe4`),
    get(path).replace('HTTP/1.1', 'HTTP/1.0'),
    get(path).replaceAll('\r\n', '\n'),
    get(path).replace('GET', 'get'),
    get(path).replace('GET', 'HEAD'),
    get(path).replace('GET', 'DELETE'),
    `${get(path)}x`,
    put(path, 'one', `${simpleHeaders}Content-Length: 3\r\n`),
    put(path, 'one', `${simpleHeaders}Content-Length: 4\r\n`),
    put(path, 'one').replace('Length: 3', 'Length: 03'),
    put(path, 'one').replace('Length: 3', 'Length: +3'),
    put(path, 'one')
      .replace('Content-Length: 3', 'Transfer-Encoding: chunked')
      .replace('one', '3\r\none\r\n0\r\n\r\n'),
    put(path, 'one', `${simpleHeaders}Transfer-Encoding: chunked\r\n`),
    put(path, 'one', `${simpleHeaders}Upgrade: websocket\r\nConnection: upgrade\r\n`),
    put(path, 'one', `${simpleHeaders}Expect: 200-ok\r\n`),
  ]
  const parsed = countParsed()
  const onDistinctKeys = requests.map((request, n) => request.replace('/keys/k', `/keys/k${n}`))
  await Promise.all(
    onDistinctKeys.map((request) => expectSameResponse(fastServer, nodeHttpServer, request, maskIndex)),
  )
  expect(parsed()).toBeGreaterThan(2 * requests.length)
})

test('a request with one corrupted byte gets the same response from the fast path as from node:http', async () => {
  const fastServer = await startApiFixture({ clientTimeouts })
  const nodeHttpServer = await startApiFixture({ clientTimeouts })
  const random = seeded(13)
  const any = (bound: number): number => Math.floor(random() * bound)
  const changed = (request: string): string => {
    const at = any(request.length)
    const byte =
      random() < 0.5 ? (' \r\n\t:/%?#"\0\x7f\xff,;=+-01'[any(22)] ?? '') : String.fromCharCode(any(256))
    return request.slice(0, at) + (random() < 0.3 ? '' : byte) + request.slice(at + (random() < 0.6 ? 1 : 0))
  }
  const requests = Array.from({ length: 240 }, (_, n) => {
    const request = n % 2 === 0 ? get(`${path}?consistency=stale`) : put(`${path}-${n}`, 'one')
    return changed(request)
  }).values()
  const worker = async (): Promise<void> => {
    for (const request of requests) await expectSameResponse(fastServer, nodeHttpServer, request, maskIndex)
  }
  await Promise.all(Array.from({ length: 16 }, worker))
})

test('pipelined requests are answered in order', async () => {
  const { raw, node } = await startApiFixture()
  const client = await raw()
  const { promise, resolve } = Promise.withResolvers<void>()
  node.faults = { barrier: promise }
  client.say(get(path))
  await eventually(() => expect(node.barriers).toBe(1), fastPolling)
  client.say(put(path, 'one'))
  await delay(5)
  client.say(get(path) + get('/v1/me'))
  await delay(5)
  expect(client.heard).toBe('')
  resolve()
  await client.until(({ answers }) => answers.length === 4)
  expect(client.answers.map(({ status }) => status)).toEqual([404, 201, 200, 200])
})

test('a simple GET or PUT bypasses node:http, even after node:http has served a request on the same connection', async () => {
  const parsed = countParsed()
  const { raw } = await startApiFixture()
  const client = await raw()
  const requests = [put(path, 'one'), get(path), get('/v1/me'), get(path), put(path, 'two'), get('/livez')]
  for (const [at, request] of requests.entries()) {
    client.say(request)
    await client.until(({ answers }) => answers.length === at + 1)
  }
  expect(client.answers.map(({ status }) => status)).toEqual([201, 200, 200, 200, 200, 200])
  expect(parsed()).toBe(2)
})

test('pipelined responses stay in order when node:http serves the first request and the fast path serves the second', async () => {
  const { raw, node } = await startApiFixture()
  const client = await raw()
  const { promise, resolve } = Promise.withResolvers<void>()
  node.faults = { barrier: promise }
  client.say(get('/v1/stores/default/keys'))
  await eventually(() => expect(node.barriers).toBe(1), fastPolling)
  client.say(get(`${path}?consistency=stale`))
  await delay(20)
  expect(client.heard).toBe('')
  resolve()
  await client.until(({ answers }) => answers.length === 2)
  expect(client.answers.map(({ status }) => status)).toEqual([200, 404])
})

test('a PUT body that looks like an HTTP request is stored as a value, and not executed', async () => {
  const { raw, as } = await startApiFixture()
  const client = await raw()
  const value = put(`${path}-within`, 'one')
  const request = put(path, value)
  const body = request.length - value.length
  client.say(request.slice(0, body))
  await delay(20)
  client.say(request.slice(body))
  await client.until(({ answers }) => answers.length === 1)
  await delay(20)
  expect(client.answers.map(({ status }) => status)).toEqual([201])
  expect((await as('GET', path)).text).toBe(value)
  expect(await as('GET', `${path}-within`)).toMatchObject({ status: 404 })
})

test('the body of a refused request is not parsed as a request', async () => {
  const { raw, as } = await startApiFixture()
  const client = await raw()
  const within = put(`${path}-within`, 'one')
  const request = put(path, within, `Host: x\r\n${text}`)
  const body = request.length - within.length
  client.say(request.slice(0, body))
  await client.until(({ answers }) => answers.length === 1)
  client.say(request.slice(body))
  client.say(get('/livez'))
  await client.until(({ answers }) => answers.length === 2)
  expect(client.answers.map(({ status }) => status)).toEqual([401, 200])
  expect(await as('GET', `${path}-within`)).toMatchObject({ status: 404 })
})

test('a closing server finishes a pending fast path request on a connection that node:http has served before', async () => {
  const { raw, node, api } = await startApiFixture({ closeTimeoutMs: 10_000 })
  const client = await raw()
  client.say(get('/livez'))
  await client.until(({ answers }) => answers.length === 1)
  const { promise, resolve } = Promise.withResolvers<void>()
  node.faults = { barrier: promise }
  client.say(get(path))
  await eventually(() => expect(node.barriers).toBe(1), fastPolling)
  const closing = api.close()
  await delay(20)
  resolve()
  await client.until(({ answers }) => answers.length === 2)
  await closing
  expect(client.answers[1]).toMatchObject({ status: 404, headers: { connection: 'close' } })
})

test('randomly split pipelined requests get the same responses from the fast path as from node:http', async () => {
  const fastServer = await startApiFixture()
  const nodeHttpServer = await startApiFixture()
  const random = seeded(7)
  const any = (bound: number): number => Math.floor(random() * bound)
  const batch = JSON.stringify({ operations: [{ op: 'get', store: 'default', key: 'k1' }] })
  const json = 'Content-Type: application/json\r\n'
  const kinds = [
    () => get(`${path}${any(5)}`),
    () => put(`${path}${any(5)}`, 'v'.repeat(any(3000))),
    () => get('/v1/me'),
    () => put('/v1/batch', batch, simpleHeaders + json).replace('PUT', 'POST'),
    () => get(`${path}${any(5)}`).replace('GET', 'DELETE'),
    () =>
      put(path, 'x')
        .replace('Content-Length: 1', 'Transfer-Encoding: chunked')
        .replace(/x$/, '1\r\nx\r\n0\r\n\r\n'),
  ]
  const conversation = async ({ raw }: ApiFixture, chunks: readonly string[], count: number) => {
    const client = await raw()
    for (const chunk of chunks) {
      client.say(chunk)
      if (chunk.length % 2 === 0) await delay(1)
    }
    await client.until(({ answers }) => answers.length === count)
    client.close()
    // The response of /v1/me has the time, which differs between two servers.
    return comparable(client.heard).replace(/"time":"[^"]*"/g, '"time":""')
  }
  for (let round = 0; round < 25; round++) {
    const roundKinds = round % 4 === 0 ? kinds : kinds.slice(0, -1)
    const requests = Array.from({ length: 12 }, () => roundKinds[any(roundKinds.length)]?.() ?? '')
    const chunks: string[] = []
    for (let rest = requests.join(''); rest.length > 0;) {
      const whole = requests.find((request) => rest.startsWith(request))?.length
      const size = whole !== undefined && random() < 0.7 ? whole : 1 + any(2000)
      chunks.push(rest.slice(0, size))
      rest = rest.slice(size)
    }
    const one = await conversation(fastServer, chunks, requests.length)
    const other = await conversation(
      nodeHttpServer,
      [get('/livez', 'Host:x\r\n'), ...chunks],
      requests.length + 1,
    )
    expect(one).toBe(other.slice(other.indexOf('HTTP/1.1', 9)))
  }
})

test('a large value reaches a client that reads slowly', async () => {
  const { raw, as } = await startApiFixture()
  const value = 'v'.repeat(900_000)
  await as('PUT', path, { body: value })
  const client = await raw()
  client.socket.pause()
  client.say(get(path))
  await delay(50)
  client.socket.resume()
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]?.text).toBe(value)
})

test('a new connection that sends nothing gets 408, and an idle keep-alive connection is closed', async () => {
  const silent = await (await startApiFixture({ clientTimeouts: { headersMs: 100 } })).raw()
  await silent.until(({ socket }) => socket.readableEnded)
  expect(silent.heard).toMatch(/^HTTP\/1\.1 408 /)
  const idle = await (await startApiFixture({ clientTimeouts: { idleBetweenRequestsMs: 20 } })).raw()
  idle.say(get(path))
  await idle.until(({ socket }) => socket.readableEnded)
  expect(idle.answers.map(({ status }) => status)).toEqual([404])
})

test('a request is aborted when its client disconnects', async () => {
  const { raw, node, logger } = await startApiFixture()
  const client = await raw()
  node.faults = { barrier: new Promise(() => undefined) }
  client.say(get(path))
  await eventually(() => expect(node.barriers).toBe(1), fastPolling)
  client.close()
  await eventually(() => expect(node.waiting).toBe(0), fastPolling)
  expect(logger.lines).toEqual([])
})

test('a server refuses to start if node:http has changed, because a write could take effect after its 408 (rule 17)', async () => {
  // This mock imitates a Node whose parser reads only from the socket's native handle, without a data
  // listener.
  const { createServer } = http
  vi.spyOn(http, 'createServer').mockImplementation((...args) =>
    createServer(...args).on('connection', (socket: Socket) => socket.removeAllListeners('data')),
  )
  await expect(startApiFixture()).rejects.toThrow(
    /^Trivet needs Node .*the parser is not the one data listener/,
  )
})
