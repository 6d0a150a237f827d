// Tests the handler that serves reads and sets of one key without Fastify, with and without request logging.

import { expect, test } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { secrets } from '../support/bootstrap.ts'
import { type Answered, type Asked, listeningLogger } from '../support/http-client.ts'
import { fastPolling, startApiFixture } from './api-fixture.ts'

const path = '/v1/stores/default/keys/a%20key'
const traceparent = `00-${'ab'.repeat(16)}-${'cd'.repeat(8)}-01`

const requests: readonly (readonly [method: string, path: string, asked?: Asked])[] = [
  ['GET', path],
  ['HEAD', path],
  ['PUT', path, { body: 'one', headers: { 'content-type': 'text/plain', traceparent } }],
  ['PUT', path, { body: 'one', headers: { 'content-type': 'text/plain' } }],
  ['GET', path, { headers: { traceparent } }],
  ['HEAD', path],
  ['GET', path, { headers: { 'if-none-match': '"1"' } }],
  ['GET', `${path}?consistency=stale`],
  ['GET', `${path}?minRevision=1`],
  ['GET', `${path}?minRevision=x`],
  ['GET', `${path}?unknown=1`],
  ['GET', path, { token: undefined }],
  ['GET', '/v1/stores/none/keys/k'],
  ['GET', '/v1/stores/%FF/keys/k'],
  ['GET', '/v1/stores/def%61ult/keys/a%20key'],
  ['PUT', `${path}?ttl=1h`, { body: 'two', headers: { 'idempotency-key': 'once' } }],
  ['PUT', `${path}?ttl=1h`, { body: 'two', headers: { 'idempotency-key': 'once' } }],
  ['PUT', path, { body: 'three', headers: { 'if-match': '"1"' } }],
  ['PUT', path, { body: 'x'.repeat(100_000), headers: { 'if-none-match': '*' } }],
  ['PUT', `${path}?ttl=never`, { body: 'x' }],
  ['PUT', path, { body: new Uint8Array(5000).fill(0xff) }],
  ['GET', path],
]

/** Returns the parts that two responses to the same request must have in common. */
function shared({ status, headers, body }: Answered): object {
  const { date, 'trivet-request': id, 'server-timing': timing, 'trivet-expires': expires, ...same } = headers
  const has = [date, id, timing, expires].map((header) => header !== undefined)
  return { status, same, has, body: body.toString('latin1') }
}

test('requests for a key get the same responses whether request logging is on or off', async () => {
  const origins = ['https://app.example.com']
  const quiet = await startApiFixture({ origins })
  const logger = listeningLogger('debug')
  const logged = await startApiFixture({ origins, logger })
  for (const request of requests) {
    const one = shared(await quiet.as(...request))
    expect(shared(await logged.as(...request)), request.join(' ')).toEqual(one)
  }
  expect(logger.lines.filter(({ message }) => message === 'answered')).toHaveLength(requests.length)
  expect(quiet.logger.lines).toEqual([])
})

test('counts each response once in the metrics, with and without request logging', async () => {
  for (const level of ['info', 'debug'] as const) {
    const { as } = await startApiFixture({ logger: listeningLogger(level) })
    await as('PUT', path, { body: 'one' })
    await as('GET', path)
    await as('GET', path)
    const { text } = await as('GET', '/metrics')
    const count = (method: string) =>
      new RegExp(
        `trivet_http_request_duration_seconds_count\\{method="${method}",route="/v1/stores/\\{store\\}/keys/\\{key\\}",status="20[01]"\\} (\\d+)`,
      ).exec(text)?.[1]
    expect([level, count('PUT'), count('GET')]).toEqual([level, '1', '2'])
  }
})

test('names the known leader in the header Trivet-Leader, with and without request logging', async () => {
  for (const level of ['info', 'debug'] as const) {
    const { as, node } = await startApiFixture({ logger: listeningLogger(level) })
    node.leader = 'n2'
    expect((await as('PUT', path, { body: 'one' })).headers['trivet-leader']).toBe('n2')
    expect((await as('POST', '/nowhere')).headers['trivet-leader']).toBe('n2')
    node.leader = undefined
    expect((await as('GET', path)).headers['trivet-leader']).toBeUndefined()
  }
})

test('leaves a request whose client has disconnected out of the metrics', async () => {
  const logger = listeningLogger('debug')
  const { as, api, node, raw } = await startApiFixture({ logger })
  const { promise, resolve } = Promise.withResolvers<void>()
  node.faults = { barrier: promise }
  const client = await raw()
  client.say(`GET ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n\r\n`)
  await eventually(() => expect(node.barriers).toBe(1), fastPolling)
  client.close()
  await eventually(() => expect(api.connectionCount).toBe(0), fastPolling)
  resolve()
  const gone = () => logger.lines.some(({ message }) => message === 'the client disconnected')
  await eventually(() => expect(gone()).toBe(true), fastPolling)
  node.faults = {}
  expect((await as('GET', '/metrics')).text).not.toContain('route="/v1/stores/{store}/keys/{key}"')
})

test('a draining node sends Connection: close exactly once, even when it refuses a body', async () => {
  const { as, api } = await startApiFixture()
  api.drain()
  for (const body of ['x', Buffer.alloc(4 * 1024 * 1024)]) {
    expect((await as('PUT', path, { body })).headers).toMatchObject({
      connection: 'close',
      'trivet-draining': 'true',
    })
  }
})

test('a node sends Trivet-Slow only while it is slow', async () => {
  const { as, node } = await startApiFixture()
  expect((await as('GET', path)).headers['trivet-slow']).toBeUndefined()
  node.isSlow = true
  expect((await as('GET', path)).headers['trivet-slow']).toBe('true')
})
