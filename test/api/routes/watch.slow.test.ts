// Tests how watch streams end when the server stops, and that a client which does not read has no effect on
// other clients.

import { expect, test } from 'vitest'
import type { WatchEvent } from '../../../src/node/watch-api.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import { EventStream } from '../../support/event-stream.ts'
import { fastPolling, revoke, startApiFixture } from '../api-fixture.ts'

const watch = '/v1/stores/default/watch'

test('a draining server ends both open and new watches with the event "closing"', async () => {
  const { api, as } = await startApiFixture()
  await using stream = await EventStream.open(api.address.url, watch)
  await stream.caughtUp()
  await as('PUT', '/v1/stores/default/keys/a', { body: 'x' })
  api.drain()
  await stream.until(({ ended }) => ended)
  expect(stream.events.map(({ type }) => type)).toEqual(['progress', 'set', 'closing'])
  await using late = await EventStream.open(api.address.url, watch)
  await late.until(({ ended }) => ended)
  expect(late.events).toEqual([{ type: 'closing', id: undefined, data: {} }])
  expect(late.text).toMatch(/^retry: 1000\n/)
})

test('a closing server does not wait for its watches to end by themselves', async () => {
  const { api } = await startApiFixture({ closeTimeoutMs: 60_000 })
  await using stream = await EventStream.open(api.address.url, watch)
  await stream.caughtUp()
  await api.close()
  await stream.until(({ ended }) => ended)
  expect(stream.events.at(-1)?.type).toBe('closing')
})

test('a watch whose client does not read ends with the event "lagged", and does not affect other watches', async () => {
  const { api, as, node, raw } = await startApiFixture()
  const stalled = await raw()
  stalled.say(
    `GET ${watch}?values=true HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n\r\n`,
  )
  await stalled.until(({ heard }) => heard.includes('event: progress'))
  stalled.socket.pause()
  await using reading = await EventStream.open(api.address.url, `${watch}?values=true`)
  await reading.caughtUp()
  const body = Buffer.alloc(256 * 1024, 'v')
  for (let n = 0; n < 100; n++) {
    await as('PUT', `/v1/stores/default/keys/k${n}`, { body })
    await reading.until(({ changes }) => changes.length === n + 1)
  }
  stalled.socket.resume()
  await stalled.until(({ heard }) => heard.includes('event: lagged'))
  expect(stalled.heard.split('event: set').length).toBeLessThan(100)
  await eventually(() => expect(node.hub.size).toBe(1), fastPolling)
})

test("a watch's keep-alive reaches the client as a comment, and not as an event", async () => {
  const { api, node } = await startApiFixture()
  async function* events(): AsyncGenerator<readonly WatchEvent[]> {
    yield [{ type: 'keep-alive' }]
    yield [{ type: 'closing' }]
  }
  node.watch = () => Object.assign(events(), { close: () => undefined })
  await using stream = await EventStream.open(api.address.url, watch)
  await stream.until(({ ended }) => ended)
  expect(stream.text).toBe('retry: 1000\n\n:\n\nevent: closing\ndata: {}\n\n')
})

test('a watch is removed from the node when its client disconnects', async () => {
  const { api, node } = await startApiFixture()
  const stream = await EventStream.open(api.address.url, watch)
  await stream.caughtUp()
  stream.cut()
  await eventually(() => expect(node.hub.size).toBe(0), fastPolling)
})

test('a watch ends with the event "revoked" when its token is revoked', async () => {
  const { api, node } = await startApiFixture()
  await using stream = await EventStream.open(api.address.url, '/v1/stores/carts/watch', {
    token: secrets.reader,
  })
  await stream.caughtUp()
  await revoke(node, 'reader')
  await stream.until(({ ended }) => ended)
  expect(stream.events.at(-1)?.type).toBe('revoked')
})
