// Tests the responses to Mattermost clients when a node lags, times out or fails. A fake node injects those
// faults.

import { expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type Answered, type Asked, ask, listeningLogger } from '../../support/http-client.ts'
import { type ApiFixture, fastPolling, mint, revoke, startApiFixture } from '../api-fixture.ts'

const path = '/plugins/com.mattermost.apps/api/v1/kv/key'
const secret = 'the-mattermost-token-of-ann'
const token = {
  name: 'ann',
  hash: hashOf(secret),
  principal: { type: 'app', app: 'todo', holder: { type: 'user', id: 'ann' } },
} as const

/** Starts a server whose node knows the token of the user ann. */
async function startWithAppToken(options: Parameters<typeof startApiFixture>[0] = {}): Promise<ApiFixture> {
  const fixture = await startApiFixture(options)
  await mint(fixture.node, token)
  return fixture
}

function as(fixture: ApiFixture, method: string, asked: Asked = {}): Promise<Answered> {
  return ask(fixture.api.address.url, method, path, { token: secret, ...asked })
}

it('a lagging node catches up before it refuses an unknown token', async () => {
  for (const [method, body, status] of [
    ['GET', undefined, 200],
    ['POST', '{', 400],
  ] as const) {
    const fixture = await startApiFixture()
    fixture.node.behind = () => mint(fixture.node, token)
    expect((await as(fixture, method, { body })).status).toBe(status)
    expect(fixture.node.barriers).toBe(1)
  }
})

it('a lagging node catches up before it answers a read', async () => {
  const fixture = await startWithAppToken()
  fixture.node.behind = () => revoke(fixture.node, token.name)
  expect((await as(fixture, 'GET')).status).toBe(401)
})

it('a write gets 401 if its token is revoked before the write is applied', async () => {
  const fixture = await startWithAppToken()
  fixture.node.faults = { refuse: new TrivetError('unauthenticated', 'This token is not valid any more') }
  const answer = await as(fixture, 'DELETE')
  expect(answer).toMatchObject({ status: 401, text: 'user ID is required: unauthorized\n' })
  expect(answer.headers['www-authenticate']).toBeUndefined()
})

it.each([
  ['no-leader', 503],
  ['overloaded', 429],
  ['storage-full', 507],
  ['outcome-unknown', 504],
] as const)(
  "the Mattermost API sends a node's error as plain text, with the code in a header: %s gives %i",
  async (code, status) => {
    const fixture = await startWithAppToken()
    fixture.node.faults = { refuse: new TrivetError(code, 'It did not work out') }
    const answer = await as(fixture, 'POST', { body: '1' })
    expect(answer).toMatchObject({
      status,
      text: 'It did not work out\n',
      headers: {
        'content-type': 'text/plain; charset=utf-8',
        'x-content-type-options': 'nosniff',
        'trivet-error': code,
      },
    })
  },
)

it('a request without a leader waits until its deadline, and then gets 503', async () => {
  const fixture = await startWithAppToken()
  fixture.node.faults = { noLeader: true }
  const headers = { 'trivet-timeout': '30ms' }
  for (const [method, body] of [['GET'], ['POST', '1'], ['DELETE']] as const) {
    const began = performance.now()
    const answer = await as(fixture, method, { body, headers })
    expect(answer).toMatchObject({
      status: 503,
      headers: { 'trivet-error': 'no-leader', 'retry-after': '1' },
    })
    expect(performance.now() - began).toBeGreaterThanOrEqual(25)
  }
  const wrong = await as(fixture, 'GET', { headers: { 'trivet-timeout': 'soon' } })
  expect(wrong.status).toBe(400)
  expect(wrong.text).toMatch(/: invalid input\n$/)
})

it('an unexpected error gets 500, and its cause is only logged', async () => {
  const fixture = await startWithAppToken()
  fixture.node.faults = { bug: new Error('a secret of the node') }
  const answer = await as(fixture, 'DELETE')
  expect(answer).toMatchObject({ status: 500, headers: { 'content-type': 'text/plain; charset=utf-8' } })
  expect(answer.text).not.toContain('secret')
  const line = fixture.logger.lines.find(({ level }) => level === 'error')
  expect(line?.fields).toMatchObject({ request: answer.headers['trivet-request'], method: 'DELETE' })
})

it('when a client disconnects while its read waits, the server drops the connection and logs the disconnect', async () => {
  const logger = listeningLogger('debug')
  const fixture = await startWithAppToken({ logger })
  const { promise, resolve } = Promise.withResolvers<void>()
  fixture.node.faults = { barrier: promise }
  const raw = await fixture.raw()
  raw.say(`GET ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: token ${secret}\r\n\r\n`)
  await eventually(() => expect(fixture.node.barriers).toBe(1), fastPolling)
  raw.close()
  await eventually(() => expect(fixture.api.connectionCount).toBe(0), fastPolling)
  resolve()
  await eventually(
    () => expect(logger.lines.some(({ message }) => message === 'the client disconnected')).toBe(true),
    fastPolling,
  )
})

it('a token in the query is not logged', async () => {
  const logger = listeningLogger('debug')
  const fixture = await startWithAppToken({ logger })
  const url = `${path}?access_token=${secret}`
  expect(await ask(fixture.api.address.url, 'GET', url)).toMatchObject({ status: 200, text: '{}' })
  await eventually(() => expect(logger.lines.length).toBeGreaterThan(0), fastPolling)
  expect(JSON.stringify(logger.lines)).not.toContain(secret)
})

it('every response is counted in the metrics, and every error by its code', async () => {
  const fixture = await startWithAppToken()
  await as(fixture, 'GET')
  await as(fixture, 'GET', { token: undefined })
  const route = '/plugins/com.mattermost.apps/api/v1/kv/{key}'
  const lines = [
    ...[200, 401].map(
      (status) =>
        `trivet_http_request_duration_seconds_count{method="GET",route="${route}",status="${status}"} 1`,
    ),
    'trivet_http_errors_total{code="unauthenticated"} 1',
  ]
  const counted = async (): Promise<readonly string[]> =>
    (await fixture.as('GET', '/metrics')).text.split('\n')
  await eventually(async () => expect(await counted()).toEqual(expect.arrayContaining(lines)), fastPolling)
  const kinds = (await counted()).filter((line) => /_duration_seconds_count\{.*mattermost/.test(line))
  expect(kinds).toHaveLength(2)
})

it('a draining node sets Trivet-Draining on its response, and closes the connection', async () => {
  const fixture = await startWithAppToken()
  fixture.api.drain()
  const answer = await as(fixture, 'GET')
  expect(answer).toMatchObject({ status: 200, headers: { 'trivet-draining': 'true', connection: 'close' } })
})

it("a response echoes the request's traceparent header", async () => {
  const fixture = await startWithAppToken()
  const traceparent = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`
  expect((await as(fixture, 'GET', { headers: { traceparent } })).headers).toMatchObject({ traceparent })
})

it('a client receives the refusal of an oversized body, however large the body is', async () => {
  const fixture = await startWithAppToken()
  const answer = await as(fixture, 'POST', { body: Buffer.alloc(4 * 1024 * 1024, 0x31) })
  expect(answer).toMatchObject({ status: 500, text: 'size limit of 8Kb exceeded\n' })
  const raw = await fixture.raw()
  raw.say(`POST ${path} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 9000\r\n\r\n`)
  await raw.until(({ answers }) => answers.length === 1)
  expect(raw.answers[0]?.status).toBe(500)
})
