// The OpenTelemetry spans of an application's calls, and the trace context that the nodes get.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { context, trace } from '@opentelemetry/api'
import { describe, expect, it } from 'vitest'
import { CallSpan } from '../../../src/sdk/transport/call-span.ts'
import { fakeCluster } from '../../support/fake-cluster.ts'
import { recordSpans, traceparentOf } from '../../support/spans.ts'

/** Records only the spans of the SDK and the application, because the API runs in this process too. */
function recordClientSpans() {
  const { take } = recordSpans()
  return () =>
    take().filter(({ instrumentationScope }) => ['trivet-sdk', 'app'].includes(instrumentationScope.name))
}

describe('a call in an application with OpenTelemetry', () => {
  it("a call's span is a child of the active span, and its context is sent to the node", async () => {
    const { store, first } = await fakeCluster(1)
    await store.set('warm', '')
    const take = recordClientSpans()
    await trace.getTracer('app').startActiveSpan('checkout', async (span) => {
      await store.set('cart/7', 'full')
      span.end()
    })
    const [call, checkout] = take()
    expect(call?.name).toBe('set default')
    expect(call?.kind).toBe(2)
    expect(call?.parentSpanContext?.spanId).toBe(checkout?.spanContext().spanId)
    expect(call?.attributes).toEqual({
      'db.system.name': 'trivet',
      'db.operation.name': 'set',
      'db.namespace': 'default',
      'server.address': '127.0.0.1',
      'server.port': Number(new URL(first.url).port),
    })
    expect(first.seen.at(-1)?.headers['traceparent']).toBe(traceparentOf(call))
  })

  it('names a span after the REST route if the call has no key', async () => {
    const { client, store, first } = await fakeCluster(1)
    await store.set('warm', '')
    const take = recordClientSpans()
    await client.revokeToken('cart').catch(() => 'there is none')
    for await (const _ of store.getKeys({ prefix: 'secret' }));
    const names = take().map(({ name, attributes }) => [name, attributes['db.namespace']])
    expect(names).toEqual([
      ['DELETE /v1/tokens/{name}', undefined],
      ['GET /v1/stores/{store}/keys', 'default'],
    ])
    expect(first.seen.at(-1)?.path).toContain('secret')
  })

  it('has the name of its route for each route of the manual, without any id', () => {
    const manual = readFileSync(join(import.meta.dirname, '../../../docs/rest.md'), 'utf8')
    const routes =
      manual.match(/(?<=^\| `[A-Z, ]+ )\/v1\/[^`]+/gm)?.filter((route) => !route.includes('{key}')) ?? []
    expect(routes).toContain('/v1/leases/{lease}/renew')
    const take = recordClientSpans()
    for (const route of routes)
      CallSpan.begin({ method: 'POST', path: route.replace(/\{\w+\}/g, 'a7') })?.endWithSuccess()
    expect(take().map(({ name }) => name)).toEqual(routes.map((route) => `POST ${route}`))
  })

  it("calls that share a batch request send the first call's trace context, and the other calls' spans link to its span", async () => {
    const { store, first } = await fakeCluster(1)
    const take = recordClientSpans()
    await Promise.all(['a', 'b', 'c'].map((key) => store.get(key)))
    const [leading, ...others] = take()
    expect(first.seen.map(({ headers }) => headers['traceparent'])).toEqual([traceparentOf(leading)])
    const pointed = others.map(({ links }) => links.map((link) => link.context.spanId))
    expect(pointed).toEqual([[leading?.spanContext().spanId], [leading?.spanContext().spanId]])
  })

  it('records the number of retries, and which node responded', async () => {
    const { store, first, others } = await fakeCluster(2)
    first.faults.push({ type: 'refuse', status: 503, code: 'no-leader' })
    const take = recordClientSpans()
    await store.get('k')
    const [call] = take()
    expect(call?.attributes['http.request.resend_count']).toBe(1)
    expect(call?.attributes['server.port']).toBe(Number(new URL(others[0]?.url ?? '').port))
    expect(call?.status.code).toBe(0)
  })

  it('records the error code of a failed call, and no error for a missing key', async () => {
    const { store } = await fakeCluster(1)
    await store.set('k', 'v')
    const take = recordClientSpans()
    await store.set('k', 'v', { ifAbsent: true }).catch(() => 'refused')
    await store.get('missing')
    await store.exists('missing')
    const spans = take()
    expect(spans[0]?.status.message).not.toContain('"k"')
    const ends = spans.map(({ attributes, status }) => [attributes['error.type'], status.code])
    expect(ends).toEqual([
      ['condition-failed', 2],
      [undefined, 0],
      [undefined, 0],
    ])
  })

  it('a call records no second span for its HTTP request when fetch is instrumented too', async () => {
    const spans: unknown[] = []
    const { store } = await fakeCluster(1, {
      fetch: (url, init) => {
        const below = trace.getTracer('fetch').startSpan('GET', {}, context.active())
        spans.push(below.isRecording())
        below.end()
        return fetch(url, init)
      },
    })
    recordSpans()
    await store.get('k')
    expect(spans.at(-1)).toBe(false)
  })
})

describe('a call in an application without OpenTelemetry', () => {
  it('sends no trace context to the node without OpenTelemetry', async () => {
    const { store, first } = await fakeCluster(1)
    await store.get('k')
    expect(first.seen[0]?.headers['traceparent']).toBeUndefined()
  })
})
