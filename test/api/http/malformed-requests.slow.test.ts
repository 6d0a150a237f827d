// Sends malformed, truncated, oversized, slow or out-of-order bytes on a socket. Each must get the documented
// response, and the node must keep serving.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { ClientTimeouts } from '../../../src/api/http/listener.ts'
import { Budget } from '../../../src/budget/budget.ts'
import { createService } from '../../../src/service/service.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import type { RawClient } from '../../support/http-client.ts'
import { type ApiFixture, fastPolling, startApiFixture } from '../api-fixture.ts'

const path = '/v1/stores/default/keys/x'
const token = `Authorization: Bearer ${secrets.admin}\r\n`

function head(method: string, target: string, lines = ''): string {
  return `${method} ${target} HTTP/1.1\r\nHost: x\r\n${token}${lines}\r\n`
}

/**
 * Starts a second server for the same node with short timeouts, so that only the client under test can run
 * into them.
 */
function serverWithTimeouts(
  { node }: ApiFixture,
  clientTimeouts: Partial<ClientTimeouts>,
): Promise<Pick<ApiFixture, 'api' | 'raw'>> {
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  return startApiFixture({ service: createService({ node, limits }), clientTimeouts })
}

function expectRefusal(client: RawClient, status: number, code: string): void {
  const answer = client.answers.at(-1)
  expect(answer, client.heard).toMatchObject({
    status,
    headers: { 'trivet-error': code, 'trivet-node': 'n1', 'content-type': 'application/problem+json' },
  })
  expect(answer?.headers['trivet-request']).toBeDefined()
  expect(answer?.headers['trivet-revision']).toBeDefined()
  expect(answer?.json).toMatchObject({ code, status })
}

test.each([
  ['bytes that are not HTTP', 'hello\r\n\r\n', 400, 'invalid-request'],
  ['a TLS handshake on a plain port', Buffer.from('160301020001000001fc0303', 'hex'), 400, 'invalid-request'],
  ['an unknown method', head('FETCH', path), 400, 'invalid-request'],
  ['a header with a control character', head('GET', path, 'X: a\x01b\r\n'), 400, 'invalid-request'],
  [
    'two Content-Length headers',
    head('PUT', path, 'Content-Length: 1\r\nContent-Length: 2\r\n'),
    400,
    'invalid-request',
  ],
  [
    'both Content-Length and chunked encoding',
    head('PUT', path, 'Content-Length: 1\r\nTransfer-Encoding: chunked\r\n'),
    400,
    'invalid-request',
  ],
  ['an invalid Content-Length', head('PUT', path, 'Content-Length: 0x1\r\n'), 400, 'invalid-request'],
  [
    'an invalid chunk',
    `${head('PUT', path, 'Transfer-Encoding: chunked\r\n')}zz\r\n`,
    400,
    'invalid-request',
  ],
  ['the method CONNECT', 'CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\n\r\n', 400, 'invalid-request'],
  ['no Host header', `GET ${path} HTTP/1.1\r\n${token}\r\n`, 400, 'invalid-request'],
  ['two Host headers', `GET ${path} HTTP/1.1\r\nHost: a\r\n${token}hOST: a\r\n\r\n`, 400, 'invalid-request'],
  [
    'an unknown Expect value',
    head('PUT', path, 'Expect: miracles\r\nContent-Length: 1\r\n'),
    400,
    'invalid-request',
  ],
  [
    'the transfer coding gzip',
    head('PUT', path, 'Transfer-Encoding: gzip, chunked\r\n'),
    415,
    'unsupported-media-type',
  ],
  ['oversized headers', head('GET', path, `X: ${'x'.repeat(70_000)}\r\n`), 431, 'headers-too-large'],
  [
    'an oversized target',
    head('GET', `/v1/stores/default/keys/${'x'.repeat(70_000)}`),
    431,
    'headers-too-large',
  ],
])(
  'the server refuses a malformed HTTP request, and closes the connection: %s',
  async (_case, bytes, status, code) => {
    const { raw, as } = await startApiFixture()
    const client = await raw()
    client.say(bytes)
    await client.until(({ answers }) => answers.length === 1)
    expectRefusal(client, status, code)
    expect(client.answers[0]?.headers.connection).toBe('close')
    client.socket.end()
    await client.until(({ closed }) => closed)
    expect((await as('GET', '/livez')).status).toBe(200)
  },
)

test.each([
  ['has no body for HEAD', head('HEAD', `/${'x'.repeat(70_000)}`), /\r\n\r\n$/],
  ['has a body after a HEAD', head('HEAD', '/livez') + head('GET', `/${'x'.repeat(70_000)}`), /\}$/],
])('the refusal of an oversized request %s', async (_case, bytes, end) => {
  const client = await (await startApiFixture()).raw()
  client.say(bytes)
  await client.until(({ heard }) => heard.includes('HTTP/1.1 431'))
  client.socket.end()
  await client.until(({ closed }) => closed)
  expect(client.heard).toMatch(end)
})

test.each([
  ['head', `PUT ${path} HTTP/1.1\r\nHost: x\r\n`],
  ['body', `${head('PUT', path, 'Content-Length: 10\r\n')}half`],
  ['chunk', `${head('PUT', path, 'Transfer-Encoding: chunked\r\n')}5\r\nab`],
])(
  'a PUT changes nothing if its client disconnects before the request is complete: in the middle of the %s',
  async (_case, bytes) => {
    const { raw, node, logger } = await startApiFixture()
    const client = await raw()
    client.say(bytes)
    client.socket.end()
    await client.until(({ closed }) => closed)
    expectRefusal(client, 400, 'invalid-request')
    expect(client.answers).toHaveLength(1)
    const resetting = await raw()
    resetting.say(bytes)
    resetting.socket.resetAndDestroy()
    await resetting.until(({ closed }) => closed)
    expect(node.executed).toEqual([])
    expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
  },
)

test.each([
  ['nothing', ''],
  ['half a head', `PUT ${path} HTTP/1.1\r\nHost`],
  ['half a body', `${head('PUT', path, 'Content-Length: 10\r\n')}half`],
])(
  'a client that stops sending before its request is complete gets 408: it has sent %s',
  async (_case, bytes) => {
    const { raw, node } = await startApiFixture({ clientTimeouts: { headersMs: 150, requestBodyMs: 150 } })
    const client = await raw()
    if (bytes !== '') client.say(bytes)
    await client.until(({ answers }) => answers.length === 1)
    expectRefusal(client, 408, 'request-timeout')
    await client.until(({ socket }) => socket.readableEnded)
    expect(node.executed).toEqual([])
  },
)

test.each([
  ['the whole request', 0],
  ['the second half of its head', 20],
  ['the second half of its body', -2],
])(
  'a write has no effect if its remaining bytes arrive after the server has sent 408: %s (rule 17)',
  async (_case, cut) => {
    const { raw, node, as } = await startApiFixture({
      clientTimeouts: { headersMs: 150, requestBodyMs: 150 },
    })
    const request = `${head('PUT', path, 'Content-Length: 4\r\n')}late`
    const client = await raw()
    client.socket.allowHalfOpen = true
    if (cut !== 0) client.say(request.slice(0, cut))
    await client.until(({ answers }) => answers.length === 1)
    expectRefusal(client, 408, 'request-timeout')
    await new Promise((sent) => client.socket.write(request.slice(cut), sent))
    // This request shows that the server has read the late bytes, because it reads them before it serves a new
    // connection.
    await as('GET', path)
    expect(node.executed).toEqual([])
  },
)

test('the upload of a backup may outlast the request timeout, as long as data keeps arriving', async () => {
  const source = await startApiFixture()
  for (let n = 0; n < 20; n++) await source.as('PUT', `/v1/stores/default/keys/k${n}`, { body: 'x' })
  const { body } = await source.as('GET', '/v1/backup')
  const { raw, as } = await startApiFixture({ clientTimeouts: { requestBodyMs: 200 } })
  const client = await raw()
  client.say(head('POST', '/v1/restore', `Content-Length: ${body.length}\r\n`))
  for (let at = 0; at < 30; at++) {
    const step = Math.ceil(body.length / 30)
    client.say(body.subarray(at * step, (at + 1) * step))
    await delay(20)
  }
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]).toMatchObject({
    status: 200,
    json: { revision: expect.toSatisfy((revision: number) => revision > 1e12) },
  })
  expect((await as('GET', '/v1/stores/default')).json).toMatchObject({ keys: 20 })
})

test('the server disconnects a client whose upload of a backup stalls, and restores no keys', async () => {
  const source = await startApiFixture()
  await source.as('PUT', path, { body: 'x' })
  const { body } = await source.as('GET', '/v1/backup')
  const target = await startApiFixture()
  const { raw } = await serverWithTimeouts(target, { requestBodyMs: 100, stalledRequestMs: 300 })
  const client = await raw()
  client.say(head('POST', '/v1/restore', `Content-Length: ${body.length}\r\n`))
  client.say(body.subarray(0, -1))
  await client.until(({ socket }) => socket.readableEnded)
  expect(client.heard).toBe('')
  expect((await target.as('GET', '/v1/stores/default')).json).toMatchObject({ keys: 0 })
})

test('a request without Content-Length is served as having an empty body', async () => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(head('PUT', '/v1/stores/default/keys/x', ''))
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]).toMatchObject({ status: 201, json: { created: true } })
  for (const [at, target] of ['/v1/restore', '/v1/batch', '/v1/transactions'].entries()) {
    client.say(head('POST', target, 'Content-Type: application/json\r\n'))
    await client.until(({ answers }) => answers.length === at + 2)
    expect(client.answers[at + 1]).toMatchObject({ status: 400, json: { code: 'invalid-request' } })
  }
})

test('a PUT that announces too large a body gets 413 instead of 100 Continue', async () => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(head('PUT', '/v1/stores/small/keys/x', 'Content-Length: 11\r\nExpect: 100-continue\r\n'))
  await client.until(({ answers }) => answers.length === 1)
  expectRefusal(client, 413, 'value-too-large')
  expect(client.heard).not.toContain('100 Continue')
})

test('a request with Expect: 100-continue and an acceptable length gets 100 Continue', async () => {
  const { raw, as } = await startApiFixture()
  const client = await raw()
  client.say(head('PUT', path, 'Content-Length: 5\r\nExpect: 100-Continue\r\n'))
  await client.until(({ heard }) => heard.startsWith('HTTP/1.1 100 Continue\r\n\r\n'))
  client.say('hello')
  await client.until(({ heard }) => heard.includes('"created":true'))
  expect(await as('GET', path)).toMatchObject({ text: 'hello' })
})

test('a chunked body is read, and refused as soon as it exceeds the limit', async () => {
  const { raw, node } = await startApiFixture()
  const client = await raw()
  client.say(`${head('PUT', '/v1/stores/small/keys/x', 'Transfer-Encoding: chunked\r\n')}5\r\nhello\r\n`)
  client.say('5\r\nworld\r\n0\r\n\r\n')
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]?.status).toBe(201)
  client.say(
    `${head('PUT', '/v1/stores/small/keys/y', 'Transfer-Encoding: chunked\r\n')}b\r\nhello world\r\n`,
  )
  await client.until(({ answers }) => answers.length === 2)
  expectRefusal(client, 413, 'value-too-large')
  // The server keeps reading what the client still sends, because a TCP reset would destroy the response.
  // Then the connection ends.
  client.say('5\r\nagain\r\n0\r\n\r\n')
  await client.until(({ socket }) => socket.readableEnded)
  expect(node.executed).toHaveLength(1)
})

test('a client that uploads a large body still receives the error response when its request is refused', async () => {
  const { as, node } = await startApiFixture()
  const body = new Uint8Array(6 * 1024 * 1024)
  for (const [target, asked, status] of [
    [path, {}, 413],
    [path, { token: secrets.nobody }, 401],
    ['/v1/stores/none/keys/x', {}, 404],
    [path, { headers: { 'if-match': 'x' } }, 400],
  ] as const) {
    expect((await as('PUT', target, { ...asked, body })).status).toBe(status)
  }
  expect(node.executed).toEqual([])
})

test('the server closes the connection if a client keeps sending a huge body that was refused', async () => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(head('PUT', path, 'Content-Length: 1000000000\r\n'))
  const megabyte = new Uint8Array(1024 * 1024)
  for (let sent = 0; sent < 64 && client.socket.writable; sent += 1) client.say(megabyte)
  await client.until(({ closed }) => closed)
  expectRefusal(client, 413, 'value-too-large')
})

test('the connection serves the next request after a request with a small body was refused', async () => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(
    `${head('PUT', '/v1/stores/small/keys/x', 'Content-Length: 20\r\n')}${'x'.repeat(20)}${head('GET', '/livez')}`,
  )
  await client.until(({ answers }) => answers.length === 2)
  expect(client.answers.map(({ status }) => status)).toEqual([413, 200])
})

test('a PUT gets 429 while other uploads fill the memory limit for bodies, and succeeds once they end (rule 25)', async () => {
  const budget = new Budget({ limits: { bodies: { capacity: 1000, share: 1000, overdraft: 0, free: 0 } } })
  const { raw, as } = await startApiFixture({ budget })
  // The timeout is short, because a request waits for memory until its deadline.
  const putWithShortTimeout = () =>
    as('PUT', `${path}2`, { body: 'y'.repeat(300), headers: { 'trivet-timeout': '200ms' } })
  const slow = await raw()
  slow.say(`${head('PUT', path, 'Content-Length: 900\r\n')}${'x'.repeat(800)}`)
  await eventually(async () => expect((await putWithShortTimeout()).status).toBe(429), fastPolling)
  const refused = await putWithShortTimeout()
  expect(refused).toMatchObject({
    json: { code: 'overloaded', limit: 1000 },
    headers: { 'retry-after': '1' },
  })
  expect((await as('PUT', `${path}3`, { body: 'y'.repeat(100) })).status).toBe(201)
  slow.say('x'.repeat(100))
  await slow.until(({ answers }) => answers.length === 1)
  expect(slow.answers[0]?.status).toBe(201)
  expect((await as('PUT', `${path}2`, { body: 'y'.repeat(300) })).status).toBe(201)
  const cut = await raw()
  cut.say(`${head('PUT', path, 'Content-Length: 900\r\n')}${'x'.repeat(800)}`)
  await eventually(async () => expect((await putWithShortTimeout()).status).toBe(429), fastPolling)
  cut.close()
  await eventually(async () => expect((await putWithShortTimeout()).status).toBe(200), fastPolling)
})

test('pipelined requests are answered in order', async () => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(head('PUT', path, 'Content-Length: 1\r\n'))
  client.say(`x${head('GET', '/nope')}${head('DELETE', '/livez')}${head('GET', '/v1/me')}`)
  await client.until(({ answers }) => answers.length === 4)
  expect(client.answers.map(({ status }) => status)).toEqual([201, 404, 405, 200])
})

test('if garbage follows a write on one connection, the server answers the write before it sends the 400', async () => {
  const { raw, node } = await startApiFixture()
  const { promise, resolve } = Promise.withResolvers<void>()
  const { execute } = node
  node.execute = async (command, options) => {
    await promise
    return execute.call(node, command, options)
  }
  const client = await raw()
  client.say(`${head('PUT', path, 'Content-Length: 1\r\n')}x`)
  client.say('\x00garbage\r\n\r\n')
  resolve()
  await client.until(({ answers }) => answers.length === 2)
  expect(client.answers.map(({ status }) => status)).toEqual([201, 400])
})

test('an If-None-Match after thousands of other headers is still honoured', async () => {
  const { raw, as } = await startApiFixture()
  await as('PUT', path, { body: 'x' })
  const client = await raw()
  client.say(`${head('PUT', path, `${'a:b\r\n'.repeat(5000)}If-None-Match: *\r\nContent-Length: 1\r\n`)}y`)
  await client.until(({ answers }) => answers.length === 1)
  expectRefusal(client, 412, 'condition-failed')
})

test('a client that does not read its responses is disconnected', async () => {
  const fixture = await startApiFixture()
  await fixture.as('PUT', path, { body: new Uint8Array(4 * 1024 * 1024) })
  const { raw, api } = await serverWithTimeouts(fixture, { stalledRequestMs: 200 })
  const before = fixture.node.barriers
  const client = await raw()
  client.socket.pause()
  client.say(head('GET', path).repeat(8))
  await eventually(() => expect(fixture.node.barriers).toBeGreaterThan(before), fastPolling)
  await eventually(() => expect(api.connectionCount).toBe(0), fastPolling)
})

test.each(['*', 'http://x', 'http://x?y', '/%', '//', '/v1/me#x', 'nonsense'])(
  'an unusual request target gets an ordinary 4xx response: %s',
  async (target) => {
    const { raw } = await startApiFixture()
    const client = await raw()
    client.say(head('OPTIONS', target))
    await client.until(({ answers }) => answers.length === 1)
    expect([400, 404, 405]).toContain(client.answers[0]?.status)
    expect(client.answers[0]?.headers['trivet-request']).toBeDefined()
  },
)

test('pipelined requests are processed one at a time, in order', async () => {
  const { raw, node } = await startApiFixture()
  const client = await raw()
  const line = (method: string, path: string, more = '') =>
    `${method} ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n${more}\r\n`
  const writes = Array.from({ length: 100 }, (_, at) => {
    const body = `value ${at}`
    return line('PUT', '/v1/stores/default/keys/k', `Content-Length: ${body.length}\r\n`) + body
  })
  client.say(writes.join('') + line('GET', '/v1/stores/default/keys/k'))
  await client.until(({ answers }) => answers.length === 101)
  expect(client.answers.at(-1)).toMatchObject({ status: 200, text: 'value 99' })
  expect(client.answers.slice(0, 100).map(({ json }) => json['revision'])).toEqual(
    Array.from({ length: 100 }, (_, at) => at + 1),
  )
  expect(node.executed).toHaveLength(100)
})

test('the server buffers only one response for a client that keeps sending requests and never reads (rule 25)', async () => {
  const { raw, as, node } = await startApiFixture()
  // The test uses the largest value, because Linux may accept 4 MB into the buffers of a socket.
  const size = 4 * 1024 * 1024
  await as('PUT', '/v1/stores/default/keys/large', { body: new Uint8Array(size) })
  const client = await raw()
  client.socket.pause()
  const asked = `GET /v1/stores/default/keys/large HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n\r\n`
  const before = node.barriers
  for (let clientTimeouts = 0; clientTimeouts < 20; clientTimeouts++) client.say(asked.repeat(50))
  await eventually(() => expect(node.barriers).toBe(before + 1), fastPolling)
  expect((await as('GET', '/v1/stores/default/keys/large')).body.length).toBe(size)
  expect(node.barriers).toBe(before + 2)
  const reserved = 'trivet_queue_size{queue="answers",unit="bytes",peer=""}'
  expect((await as('GET', '/metrics')).text).toContain(`${reserved} ${size}`)
  client.close()
  await eventually(
    async () => expect((await as('GET', '/metrics')).text).toContain(`${reserved} 0\n`),
    fastPolling,
  )
})

test.each([
  [head('GET', `${path}?prefix=München/`), /HTTP\/1\.1: .*url/i],
  [head('PUT', path, 'If-Match: "1"\r\r\n'), /HTTP\/1\.1: .*header value/i],
])("the refusal of invalid HTTP has the parser's reason (%#)", async (request, reason) => {
  const client = await (await startApiFixture()).raw()
  client.say(request)
  await client.until(({ answers }) => answers.length === 1)
  expect(String(client.answers[0]?.body)).toMatch(reason)
})
