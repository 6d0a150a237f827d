// Tests the metrics and the API documentation page: who may open them, and that the page loads nothing from
// other servers.

import { AggregatorRegistry } from 'prom-client'
import { expect, test, vi } from 'vitest'
import { DurationHistograms, histogram } from '../../../src/api/metrics/durations.ts'
import { Metrics } from '../../../src/api/metrics/metrics.ts'
import type { ServerStats } from '../../../src/api/metrics/node-metrics.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { Service } from '../../../src/service/service.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { ask, listeningLogger } from '../../support/http-client.ts'
import { fastPolling, startApiFixture } from '../api-fixture.ts'

test('metrics are open only to admins and monitors', async () => {
  const { as } = await startApiFixture()
  expect(await as('GET', '/metrics', { token: undefined })).toMatchObject({ status: 401 })
  expect(await as('GET', '/metrics', { token: secrets.nobody })).toMatchObject({ status: 401 })
  expect(await as('GET', '/metrics', { token: secrets.cart })).toMatchObject({ status: 403 })
  expect(await as('GET', '/metrics', { token: secrets.monitor })).toMatchObject({ status: 200 })
  expect(await as('GET', '/metrics')).toMatchObject({ status: 200 })
})

test('the API documentation at /docs opens without a token, because a browser cannot send one', async () => {
  const { as } = await startApiFixture()
  for (const file of ['/docs', '/docs/static/index.css', '/docs/json', '/docs/yaml'])
    for (const token of [undefined, secrets.monitor])
      expect(await as('GET', file, { token }), file).toMatchObject({ status: 200 })
  expect((await as('GET', '/docs', { token: undefined })).headers['content-type']).toMatch(/^text\/html/)
})

test('a request from localhost needs a token for /metrics if it came through a proxy or has a foreign Host header', async () => {
  const { api } = await startApiFixture({ openToLoopback: true })
  const get = (path: string, headers: Record<string, string>, token?: string) =>
    ask(api.address.url, 'GET', path, { headers, token })
  expect(await get('/metrics', {})).toMatchObject({ status: 200 })
  expect(await get('/metrics', { 'x-forwarded-for': '10.0.0.1' })).toMatchObject({ status: 401 })
  expect(await get('/metrics', { forwarded: 'for=10.0.0.1' })).toMatchObject({ status: 401 })
  // This `Host` imitates DNS rebinding: a page of another site whose name resolves to this machine.
  expect(await get('/metrics', { host: 'rebound.example:7001' })).toMatchObject({ status: 401 })
  expect(await get('/metrics', {}, secrets.nobody)).toMatchObject({ status: 401 })
  expect(await get('/v1/me', {})).toMatchObject({ status: 401 })
})

test('a gauge whose value is unknown has no series', async () => {
  const { as } = await startApiFixture()
  const { text } = await as('GET', '/metrics')
  expect(text).toMatch(/^trivet_ready 1/m)
  expect(text).not.toMatch(/^trivet_tls_certificate_expiry/m)
})

test('metrics are served without a leader', async () => {
  const { node, as } = await startApiFixture()
  node.faults = { noLeader: true }
  expect(await as('GET', '/metrics', { token: secrets.monitor })).toMatchObject({ status: 200 })
})

test('a node that has lost its data still serves metrics to a monitor token that it has accepted before (rule 20)', async () => {
  const { node, as } = await startApiFixture()
  expect(await as('GET', '/metrics', { token: secrets.monitor })).toMatchObject({ status: 200 })
  expect(await as('GET', '/metrics', { token: secrets.cart })).toMatchObject({ status: 403 })
  node.state.setMachine(undefined)
  node.faults = { refuse: new TrivetError('not-ready', 'waiting') }
  const { status, text } = await as('GET', '/metrics', { token: secrets.monitor })
  expect(status).toBe(200)
  expect(text).toContain('trivet_ready')
  expect(text).not.toMatch(/^trivet_store_keys\{/m)
  expect(await as('GET', '/metrics', { token: secrets.cart })).toMatchObject({ status: 503 })
  expect(await as('GET', '/metrics', { token: secrets.nobody })).toMatchObject({ status: 503 })
  expect(await as('GET', '/v1/stores/carts/keys/a', { token: secrets.admin })).toMatchObject({ status: 503 })
})

test("a new node that has no data yet serves metrics to a token from the cluster's initial configuration", async () => {
  const seeded: Token = { name: 'seeded', hash: hashOf('seeded'), principal: { type: 'monitor' } }
  const expired: Token = { ...seeded, hash: hashOf('expired'), expires: 1 }
  for (const { hadState, status } of [
    { hadState: false, status: 200 },
    { hadState: true, status: 503 },
  ]) {
    const { node, as } = await startApiFixture({ tokens: [seeded, expired] })
    if (hadState) await as('GET', '/metrics')
    node.state.setMachine(undefined)
    node.faults = { refuse: new TrivetError('not-ready', 'waiting') }
    expect(await as('GET', '/metrics', { token: 'seeded' })).toMatchObject({ status })
    expect(await as('GET', '/metrics', { token: 'expired' })).toMatchObject({ status: 503 })
  }
})

test('metrics show the stats of the node, its stores, its queues and the process', async () => {
  const { as } = await startApiFixture()
  await as('PUT', '/v1/stores/carts/keys/ab', { body: 'cde' })
  const { text, headers } = await as('GET', '/metrics')
  expect(headers['content-type']).toBe('text/plain; version=0.0.4; charset=utf-8')
  for (const line of [
    'trivet_info{node="n1",version="0.1.0"} 1',
    'trivet_ready 1',
    'trivet_store_keys{store="carts"} 1',
    'trivet_store_bytes{store="carts"} 5',
    'trivet_raft_role{role="leader"} 1',
    'trivet_raft_commit_index 11',
    'trivet_raft_elections_total 1',
    'trivet_wal_append_duration_seconds_bucket{le="0.0005"} 1',
    'trivet_wal_append_duration_seconds_bucket{le="0.01"} 2',
    'trivet_wal_append_duration_seconds_bucket{le="+Inf"} 3',
    'trivet_wal_append_duration_seconds_sum 1.04',
    'trivet_peer_sent_bytes_total 100',
    'trivet_repairs_total{what="state"} 1',
    'trivet_queue_size{queue="outbox bulk",unit="bytes",peer="n2"} 9',
    'trivet_queue_bound{queue="proposals",unit="bytes",peer=""} 33554432',
    'trivet_queue_bound{queue="bodies",unit="bytes",peer=""} 134217728',
    'trivet_queue_bound{queue="answers",unit="bytes",peer=""} 268435456',
    'trivet_http_connections 1',
  ]) {
    expect(text.split('\n')).toContain(line)
  }
  expect(text).toContain('process_resident_memory_bytes')
  expect(text).toContain('nodejs_eventloop_lag_seconds')
})

test('metrics use the Prometheus text format: each name once with its help and type, and no other lines', async () => {
  const { as } = await startApiFixture()
  await as('GET', '/v1/stores/nowhere')
  const { text } = await as('GET', '/metrics')
  const named = [...text.matchAll(/^# TYPE (\S+) (gauge|counter|histogram)$/gm)].map(([, name]) => name)
  expect(new Set(named).size).toBe(named.length)
  const sample =
    /^[a-z_:][a-z0-9_:]*(\{[a-z_]+="(?:[^"\\]|\\.)*"(,[a-z_]+="(?:[^"\\]|\\.)*")*\})? (\+Inf|NaN|-?[\d.e+-]+)$/i
  for (const line of text.split('\n')) {
    if (line === '' || line.startsWith('# ')) continue
    expect(line).toMatch(sample)
  }
  expect(text.endsWith('\n')).toBe(true)
})

test('overlapping scrapes share one rendering of the metrics, and a later scrape gets a new one', async () => {
  const stats = vi.fn(() => Promise.reject(new Error('no figures')))
  const metrics = new Metrics({ status: { stats } } as unknown as Service, () => ({}) as ServerStats)
  for (const scrapes of [20, 1])
    await Promise.allSettled(Array.from({ length: scrapes }, () => metrics.renderText()))
  expect(stats).toHaveBeenCalledTimes(2)
})

test('requests are counted by route, not by URL', async () => {
  const { as } = await startApiFixture()
  await as('PUT', '/v1/stores/default/keys/a/secret', { body: 'x' })
  await as('GET', '/v1/stores/default/keys/a/riddle')
  await as('GET', '/nowhere/at/all')
  const route = '/v1/stores/{store}/keys/{key}'
  const count = 'trivet_http_request_duration_seconds_count'
  const text = async () => (await as('GET', '/metrics')).text
  await eventually(
    async () => expect(await text()).toContain(`${count}{method="PUT",route="${route}",status="201"} 1`),
    fastPolling,
  )
  await eventually(
    async () => expect(await text()).toContain(`${count}{method="GET",route="${route}",status="404"} 1`),
    fastPolling,
  )
  await eventually(
    async () => expect(await text()).toContain(`${count}{method="GET",route="none",status="404"} 1`),
    fastPolling,
  )
  await as('GET', '/plugins/com.mattermost.apps/api/v1/kv/riddle', { token: undefined }).catch(
    () => undefined,
  )
  const surface = '/plugins/com.mattermost.apps/api/v1/kv/{key}'
  await eventually(
    async () => expect(await text()).toContain(`${count}{method="GET",route="${surface}",status="401"} 1`),
    fastPolling,
  )
  expect(await text()).toContain('trivet_http_errors_total{code="no-such-key"} 1')
  expect(await text()).toContain('trivet_http_errors_total{code="not-found"} 1')
  expect(await text()).not.toMatch(/secret|riddle|nowhere/)
})

test('malformed requests are counted by error code', async () => {
  const { as, raw } = await startApiFixture()
  const client = await raw()
  client.say('no HTTP\r\n\r\n')
  await client.until(({ answers }) => answers.length === 1)
  expect((await as('GET', '/metrics')).text).toContain('trivet_http_errors_total{code="invalid-request"} 1')
})

test('the API documentation page loads nothing from other origins, and its Content-Security-Policy allows none', async () => {
  const { as } = await startApiFixture()
  const page = await as('GET', '/docs')
  expect(page.headers['content-security-policy']).toContain("default-src 'none'")
  expect(page.headers['content-security-policy']).not.toMatch(/https?:|validator/)
  const assets = [...page.text.matchAll(/(?:src|href)="([^"]+)"/g)].map(([, path]) => path ?? '')
  expect(assets.length).toBeGreaterThan(3)
  for (const asset of assets) {
    expect(asset).not.toMatch(/^(?:[a-z]+:)?\/\//)
    const { pathname } = new URL(asset, 'http://x/docs')
    expect(await as('GET', pathname), pathname).toMatchObject({ status: 200 })
  }
  expect(page.text).not.toMatch(/<script>(?!\s*<)/)
  const initializer = await as('GET', '/docs/static/swagger-initializer.js')
  expect(initializer.text).toContain('"validatorUrl":null')
})

test('every response with an ETag can be revalidated, as a browser does on a reload', async () => {
  const { as } = await startApiFixture()
  const key = '/v1/stores/default/keys/tagged'
  await as('PUT', key, { body: 'x' })
  const assets = [...(await as('GET', '/docs')).text.matchAll(/(?:src|href)="\.([^"]+)"/g)].map(
    ([, path = '']) => path,
  )
  const { paths } = JSON.parse((await as('GET', '/openapi.json')).text)
  const plainRoutes = Object.keys(paths).filter((path) => !path.includes('{') && !/watch|backup/.test(path))
  const tagged: string[] = []
  for (const path of [
    ...assets,
    ...plainRoutes,
    key,
    '/docs',
    '/docs/json',
    '/openapi.json',
    '/ui/icon.svg',
  ]) {
    const { etag, 'last-modified': modified } = (await as('GET', path)).headers
    if (etag === undefined) continue
    tagged.push(path)
    const headers = { 'if-none-match': etag, ...(modified && { 'if-modified-since': modified }) }
    for (const method of ['GET', 'HEAD'])
      expect(await as(method, path, { headers }), path).toMatchObject({ status: 304, text: '' })
    expect((await as('GET', path, { headers: { 'if-none-match': '"other"' } })).status, path).toBe(200)
  }
  expect(tagged).toEqual(expect.arrayContaining([key, '/docs/static/swagger-ui-bundle.js', '/ui/icon.svg']))
})

test('the API documentation page finds its files and the API under the sub-path of a proxy', async () => {
  const { as } = await startApiFixture()
  for (const path of ['/docs', '/docs/', '/docs/?a=b', '/docs?a=/']) {
    const [, script = ''] = /src="([^"]+)"/.exec((await as('GET', path)).text) ?? []
    expect(new URL(script, `http://x/sub${path}`).pathname).toBe('/sub/docs/static/swagger-ui-bundle.js')
  }
  const [server] = JSON.parse((await as('GET', '/docs/json')).text).servers
  expect(new URL(server.url, 'http://x/sub/docs/json').pathname).toBe('/sub/')
})

test('the error of a mistyped path names the documentation page, or the right path', async () => {
  const { as } = await startApiFixture()
  expect((await as('GET', '/v1/keys/greeting')).text).toContain('/docs')
  expect((await as('GET', '/v1/stores/default/keys/')).text).toContain('final slash')
})

test('a static file under /docs supports Range requests, and a range beyond its end gets 416', async () => {
  const { as, logger } = await startApiFixture()
  const path = '/docs/static/index.css'
  const { body } = await as('GET', path)
  const part = await as('GET', path, { headers: { range: 'bytes=2-5' } })
  expect([part.status, part.body]).toEqual([206, body.subarray(2, 6)])
  for (const method of ['GET', 'HEAD']) {
    expect(await as(method, path, { headers: { range: `bytes=${body.length}-` } })).toMatchObject({
      status: 416,
      headers: { 'trivet-error': 'range-not-satisfiable', 'content-range': `bytes */${body.length}` },
    })
  }
  expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
})

test.each([
  ['index.css%00', '', 400],
  ['../package.json', '', 400],
  ['a/../index.css', '', 400],
  ['%', '', 400],
  ['none.css', '', 404],
  ['index.css/below', '', 404],
  ['x'.repeat(300), '', 400],
  ['index.css', 'If-Match: "other"\r\n', 400],
  ['index.css', 'If-Unmodified-Since: Thu, 01 Jan 1970 00:00:00 GMT\r\n', 400],
])('a bad request for a static file under /docs gets a 4xx status: case %#', async (name, lines, status) => {
  const { raw } = await startApiFixture()
  const client = await raw()
  client.say(
    `GET /docs/static/${name} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n${lines}\r\n`,
  )
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]?.status).toBe(status)
})

test('a valid traceparent header appears in the response and in the log', async () => {
  const logger = listeningLogger('debug')
  const { as } = await startApiFixture({ logger })
  const traceparent = `00-${'ab'.repeat(16)}-${'cd'.repeat(8)}-01`
  const answer = await as('GET', '/v1/me', { headers: { traceparent } })
  expect(answer.headers['traceparent']).toBe(traceparent)
  expect(logger.lines.at(-1)?.fields).toMatchObject({ traceparent })
  const other = await as('GET', '/v1/me', { headers: { traceparent: 'not one "' } })
  expect(other.headers['traceparent']).toBeUndefined()
  expect(JSON.stringify(logger.lines)).not.toContain('not one')
})

test('requests and Redis commands are timed in seconds', async () => {
  const service = { auth: { accessCounter: { takeCounts: () => [] } } } as unknown as Service
  const metrics = new Metrics(service, () => ({ connectionCount: 0 }) as ServerStats)
  metrics.recordDuration({ method: 'GET', route: 'none', status: 404 }, 2.5)
  metrics.redisRecorder.took('GET', 2.5)
  const text = await AggregatorRegistry.aggregate([(await metrics.counters()).metricList]).metrics()
  for (const [kind, labels] of [
    ['http_request', 'method="GET",route="none",status="404"'],
    ['redis_command', 'command="GET"'],
  ]) {
    expect(text).toContain(`trivet_${kind}_duration_seconds_bucket{le="0.001",${labels}} 0`)
    expect(text).toContain(`trivet_${kind}_duration_seconds_bucket{le="0.0025",${labels}} 1`)
    expect(text).toContain(`trivet_${kind}_duration_seconds_sum{${labels}} 0.0025`)
  }
})

test('a duration counts in the first histogram bucket that fits, or only in +Inf if it exceeds all bounds', () => {
  const durations = new DurationHistograms(JSON.stringify)
  const labels = { method: 'GET', route: 'none', status: 404 }
  for (const seconds of [0.001, 0.002, 61]) durations.add(labels, seconds)
  const { values } = histogram('durations', '', durations.series) as {
    values: readonly { labels: { le?: unknown }; value: number }[]
  }
  const upTo = (le: unknown) => values.find((one) => one.labels.le === le)?.value
  expect([0.001, 0.0025, 60, '+Inf'].map(upTo)).toEqual([1, 2, 2, 3])
})
