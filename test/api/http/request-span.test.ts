// Tests the trace spans of a node's requests. Each span is a child of its caller's span, and has the phases
// of a write as children.

import { expect, onTestFinished, test } from 'vitest'
import { createApi } from '../../../src/api/server.ts'
import { createService } from '../../../src/service/service.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { ask, listeningLogger } from '../../support/http-client.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { recordSpans, traceparentOf } from '../../support/spans.ts'
import { startApiFixture } from '../api-fixture.ts'

const path = '/v1/stores/default/keys/k'
const caller = { traceId: 'ab'.repeat(16), spanId: 'cd'.repeat(8) }
const headers = { traceparent: `00-${caller.traceId}-${caller.spanId}-01` }

test("a request's span is a child of its caller's span, and is named by its route", async () => {
  const { as } = await startApiFixture()
  const { take } = recordSpans()
  await as('PUT', path, { body: 'secret', headers })
  await as('GET', path, { headers })
  await as('GET', '/v1/stores?limit=secret', { headers })
  await as('GET', '/plugins/com.mattermost.apps/api/v1/kv/secret', { headers })
  await as('GET', '/health/live', { headers })
  const requests = take().filter(({ kind }) => kind === 1)
  expect(requests.map(({ name, attributes }) => [name, attributes['http.response.status_code']])).toEqual([
    ['PUT /v1/stores/{store}/keys/{key}', 201],
    ['GET /v1/stores/{store}/keys/{key}', 200],
    ['GET /v1/stores', 400],
    ['GET /plugins/com.mattermost.apps/api/v1/kv/{key}', 401],
  ])
  for (const { parentSpanContext } of requests) expect(parentSpanContext).toMatchObject(caller)
  expect(requests.flatMap(({ attributes }) => Object.values(attributes))).not.toContain('secret')
})

test('a server error marks the span as failed, and a client error does not', async () => {
  const { node, as } = await startApiFixture()
  const { take } = recordSpans()
  await as('GET', '/v1/stores/none/keys/k')
  node.faults = { noLeader: true }
  for (const url of [path, '/v1/stores']) await as('GET', url, { headers: { 'trivet-timeout': '50ms' } })
  expect(take().map(({ status, attributes }) => [status.code, attributes['error.type']])).toEqual([
    [0, undefined],
    [2, 'no-leader'],
    [2, 'no-leader'],
  ])
})

test('the trace of a write through a follower has spans from both the follower and the leader', async () => {
  const { tokens, valueBytes } = bootstrapRecord
  // The cluster runs in real time, and a stall of a busy machine must not change its leader.
  await using cluster = await SimulatedCluster.start({
    seed: 1,
    electionMs: 10_000,
    bootstrapRecord: { tokens },
  })
  const leader = await cluster.leader()
  const follower = cluster.ids.find((id) => id !== leader) ?? ''
  const limits = { keyBytes: 4096, valueBytes }
  const api = await createApi({
    service: createService({ node: cluster.node(follower), limits }),
    logger: listeningLogger(),
  })
  await api.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(() => api.close())
  const { take } = recordSpans()
  // The leader adds a span only once the follower knows that all members understand traced messages.
  await eventually(() => expect(cluster.node(follower).cluster().upgrade).toMatchObject({ commandVersion }))
  const answer = await ask(api.address.url, 'PUT', path, { token: secrets.admin, body: 'v', headers })
  expect(answer.status).toBeLessThan(300)
  // The follower may respond before the leader has applied the write, which ends the leader's span.
  const spans = [...take()]
  await eventually(() => {
    spans.push(...take())
    expect(spans.map(({ name }) => name)).toContain('lead write')
  })
  const below = (name: string) => {
    const above = spans.find((span) => span.name === name)
    const { spanId } = above?.spanContext() ?? {}
    return spans.filter((span) => span.parentSpanContext?.spanId === spanId).map((span) => span.name)
  }
  const request = spans.find(({ kind }) => kind === 1)
  expect(request?.parentSpanContext).toMatchObject(caller)
  expect(request?.attributes['trivet.node']).toBe(follower)
  expect(below(request?.name ?? '')).toEqual(expect.arrayContaining(['lead write', 'forward', 'quorum']))
  expect(below('lead write')).toEqual(expect.arrayContaining(['quorum']))
  expect(new Set(spans.map((span) => span.spanContext().traceId))).toEqual(new Set([caller.traceId]))
  expect(traceparentOf(request)).toHaveLength(55)
})
