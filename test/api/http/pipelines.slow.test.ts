// A pipeline of requests to any route lets other work run, and that work does the pipeline no harm.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { describe, expect, it, onTestFinished } from 'vitest'
import { basePath } from '../../../src/api/mattermost/target.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { RawClient } from '../../support/http-client.ts'
import { nameOf } from '../../support/openapi-requests.ts'
import { AnswersPerTurn } from '../../support/turns.ts'
import { ofRoutes, unmeasuredRoutes } from '../../system/worst-case/table.ts'
import { mint, revoke, startApiFixture } from '../api-fixture.ts'
import { encodeSample, type Sent, sampleRequest, startOpenApiFixture } from '../openapi-fixture.ts'

function onEachResponse(listener: () => void): void {
  subscribe('http.server.response.finish', listener)
  onTestFinished(() => void unsubscribe('http.server.response.finish', listener))
}

function requestText({ method, path, headers, body = '' }: Sent, token?: string): string {
  const lines = Object.entries({
    host: 'a',
    ...headers,
    ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
    ...(body === '' ? {} : { 'content-length': Buffer.byteLength(body) }),
  })
  return `${method} ${path} HTTP/1.1\r\n${lines.map((line) => `${line.join(': ')}\r\n`).join('')}\r\n${body}`
}

const lastRequest = requestText({ method: 'GET', path: '/livez', headers: { connection: 'close' } })

const mattermostMethods = ['PUT', 'POST', 'GET', 'DELETE']

/** `worst-case/table.test.ts` keeps the first two lists complete. */
const routes = [
  ...Object.values(ofRoutes).flat(),
  ...unmeasuredRoutes,
  ...mattermostMethods.map((method) => `${method} ${basePath}/key`),
  'OPTIONS /v1/batch',
  'GET /nothing',
]

it.each([
  ['with an admin token', secrets.admin],
  ['without the grant', secrets.monitor],
  ['with an unknown token', secrets.nobody],
  ['without a token', undefined],
])('a pipeline to any route lets other clients be served, %s', async (_, token) => {
  const { api, operations, close } = await startOpenApiFixture()
  onTestFinished(close)
  const answers = new AnswersPerTurn()
  onEachResponse(answers.count)
  for (const route of routes) {
    // An accepted watch never ends, so nothing follows it.
    if (route.endsWith('/watch') && token === secrets.admin) continue
    const [method = '', path = ''] = route.split(' ')
    const operation = operations.find((one) => nameOf(one) === route)
    const sent = operation ? encodeSample(operation, sampleRequest(operation)) : { method, path }
    const client = await RawClient.connect(api.address.port)
    client.say(requestText(sent, token).repeat(10) + lastRequest)
    await once(client.socket, 'end')
    client.close()
    expect.soft(client.heard.match(/HTTP\/1\.1 \d{3} /g), route).toHaveLength(11)
    // A request does not wait if the response before it was complete when it was parsed.
    expect.soft(answers.takeMost(), route).toBeOneOf([1, 2, 3])
  }
})

it('a pipeline of a Mattermost app lets other clients be served', async () => {
  const { node, raw } = await startApiFixture()
  const secret = 'app-secret-of-the-tests-0123456789'
  const principal = { type: 'app', app: 'todo', holder: { type: 'user', id: 'ann' } } as const
  await mint(node, { name: 'ann', hash: hashOf(secret), principal })
  const answers = new AnswersPerTurn()
  onEachResponse(answers.count)
  for (const method of mattermostMethods) {
    const client = await raw()
    const body = method === 'PUT' || method === 'POST' ? '{}' : ''
    client.say(requestText({ method, path: `${basePath}/key`, body }, secret).repeat(10) + lastRequest)
    await once(client.socket, 'end')
    expect(
      client.answers.filter(({ status }) => status === 200),
      method,
    ).toHaveLength(11)
    expect(answers.takeMost(), method).toBeOneOf([1, 2, 3])
  }
})

describe('between two requests of a pipeline', () => {
  const path = '/v1/stores/carts/keys/n'
  const filler = requestText({ method: 'GET', path: '/livez' }).repeat(100)
  const increment = requestText({ method: 'POST', path: `${path}/increment` }, secrets.cart)

  it('the order of the requests stays', async () => {
    const client = await (await startApiFixture()).raw()
    const read = requestText({ method: 'GET', path }, secrets.cart)
    client.say((increment + read).repeat(150) + lastRequest)
    await once(client.socket, 'end')
    const values = client.answers.filter((_, at) => at % 2 === 1).map(({ text }) => Number(text))
    expect(values).toEqual(Array.from({ length: 150 }, (_, at) => at + 1))
  })

  it('the token is revoked, and a later read is refused', async () => {
    const { node, raw } = await startApiFixture()
    const client = await raw()
    const read = requestText({ method: 'GET', path }, secrets.cart)
    client.say(read + filler.repeat(10) + read + lastRequest)
    await once(client.socket, 'data')
    await Promise.all([revoke(node, 'cart'), once(client.socket, 'end')])
    expect([0, -2].map((at) => client.answers.at(at)?.status)).toEqual([404, 401])
  })

  it('the client hangs up, and the rest is not executed', async () => {
    const { api, node, raw, logger } = await startApiFixture()
    const client = await raw()
    client.say(filler + increment)
    await once(client.socket, 'data')
    client.socket.resetAndDestroy()
    await api.close()
    expect(node.executed).toEqual([])
    expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
  })

  it('the server stops, and has answered every write that it has executed', async () => {
    const { api, node, raw } = await startApiFixture({ closeTimeoutMs: 60_000 })
    const client = await raw()
    client.say(increment.repeat(50))
    await once(client.socket, 'data')
    await Promise.all([api.close(), once(client.socket, 'end').then(() => client.close())])
    expect(client.answers.filter(({ status }) => status < 300)).toHaveLength(node.executed.length)
  })
})
