// Tests the log lines about slow requests.

import { expect, it, vi } from 'vitest'
import { SlowRequestLog, waitsOf } from '../../src/service/slow-requests.ts'
import { startApiFixture } from '../api/api-fixture.ts'
import { listeningLogger } from '../support/http-client.ts'

it('names the longest phase, and blames the disk for a quorum that waited for it', () => {
  const phases = [{ queue: 300 }, { quorum: 390, fsync: 380 }, { quorum: 390, fsync: 2 }, { barrier: 10 }]
  expect(phases.map((measured) => waitsOf(400, measured).waitedFor)).toEqual([
    'queue',
    'fsync',
    'quorum',
    'execute',
  ])
})

it('limits the lines of a flood, and leaves room for other tokens', () => {
  const info = vi.fn()
  const log = new SlowRequestLog({ ...listeningLogger(), info })
  const add = (token: string, now: number) =>
    log.add({ operation: 'GET', operations: 1, store: 'default', token, bytes: 1, ...waitsOf(400, {}) }, now)
  for (let n = 0; n < 100; n++) add('flood', 0)
  expect(info).toHaveBeenCalledTimes(3)
  for (let n = 0; n < 100; n++) add(`user ${n}`, 0)
  expect(info).toHaveBeenCalledTimes(10)
  add('flood', 10_000)
  expect(info.mock.lastCall?.[0]).toMatchObject({ token: 'flood', skipped: 93 })
})

it('logs no text that a client has sent in place of a store', () => {
  const info = vi.fn()
  const request = {
    operation: 'POST /v1/batch',
    operations: 1,
    store: 'x'.repeat(64),
    token: 'shop',
    bytes: 1,
  }
  new SlowRequestLog({ ...listeningLogger(), info }).add({ ...request, ...waitsOf(400, {}) }, 0)
  expect(info.mock.lastCall?.[0]).toMatchObject({ store: undefined })
})

it('logs and counts a slow batch, without its keys and values', async () => {
  const info = vi.fn()
  const { as, node } = await startApiFixture({ logger: { ...listeningLogger(), info } })
  const now = performance.now.bind(performance)
  using clock = vi.spyOn(performance, 'now')
  node.before = async () => clock.mockImplementation(() => now() + 3000)
  const operations = [{ op: 'set', store: 'default', key: 'hidden', value: 'hiddenAA' }]
  await as('POST', '/v1/batch', {
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ operations }),
  })
  expect(info.mock.lastCall).toMatchObject([
    { operation: 'POST /v1/batch', store: 'default', token: 'admin', bytes: expect.any(Number) },
    'a request was slow',
  ])
  expect(JSON.stringify(info.mock.calls)).not.toContain('hidden')
  expect((await as('GET', '/metrics')).text).toMatch(/trivet_slow_requests_total\{phase="\w+"\} 1\n/)
})
