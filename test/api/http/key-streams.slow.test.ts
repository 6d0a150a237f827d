// Tests streamed listings under faults: readers that stall or disconnect, revoked tokens, and nodes that have
// no leader or are stopping.

import { once } from 'node:events'
import net from 'node:net'
import { Packr } from 'msgpackr'
import { expect, onTestFinished, test } from 'vitest'
import { Budget } from '../../../src/budget/budget.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type ApiFixture, fastPolling, revoke, startApiFixture } from '../api-fixture.ts'

const pages = 24

/** Stores far more bytes than sockets can buffer. Each key fills a page of its own. */
async function fill({ node }: ApiFixture): Promise<void> {
  const value = Buffer.alloc(1024 * 1024)
  for (let n = 0; n < pages; n++) {
    await node.apply({
      type: 'set',
      token: hashOf(secrets.admin),
      store: 'carts',
      key: Buffer.from(`key-${n}`),
      value,
      contentType: 'image/x',
      conditions: [],
    })
  }
}

/** A client that reads nothing beyond its socket's buffer until the test calls `lastLine`. */
type Reader = { readonly socket: net.Socket; readonly lastLine: () => Promise<unknown> }

async function stalledReader(fixture: ApiFixture): Promise<Reader> {
  const socket = net.connect({ port: fixture.api.address.port, host: '127.0.0.1' })
  onTestFinished(() => void socket.destroy())
  socket.pause()
  socket.write(
    'GET /v1/stores/carts/keys?values=true HTTP/1.1\r\nHost: x\r\nAccept: application/x-ndjson\r\n' +
      `Authorization: Bearer ${secrets.cart}\r\nConnection: close\r\n\r\n`,
  )
  await eventually(() => expect(fixture.node.state.reads.pages).toBeGreaterThan(0), fastPolling)
  const lastLine = async (): Promise<unknown> => {
    let tail = ''
    socket.on('data', (chunk) => {
      tail = (tail + chunk.toString('latin1')).slice(-2000)
    })
    socket.resume()
    await once(socket, 'close')
    const line = tail.split('\n').findLast((text) => text.startsWith('{'))
    return JSON.parse(line ?? 'null')
  }
  return { socket, lastLine }
}

test('a streamed listing pauses while its client does not read, and resumes when the client reads', async () => {
  const fixture = await startApiFixture()
  await fill(fixture)
  const client = await stalledReader(fixture)
  let read = -1
  await eventually(
    () => {
      const before = read
      read = fixture.node.state.reads.pages
      expect(read === before).toBe(true)
    },
    { pauseMs: 200 },
  )
  expect(read).toBeLessThan(pages)
  expect(await client.lastLine()).toMatchObject({ end: true, count: pages })
  expect(fixture.node.state.reads).toEqual({ open: 0, pages })
})

test('a streamed listing releases its snapshot when its client disconnects', async () => {
  const fixture = await startApiFixture()
  await fill(fixture)
  const client = await stalledReader(fixture)
  expect(fixture.node.state.reads.open).toBe(1)
  client.socket.destroy()
  await eventually(() => expect(fixture.node.state.reads.open).toBe(0), fastPolling)
  expect(fixture.node.state.reads.pages).toBeLessThan(pages)
  expect(fixture.logger.lines.filter(({ level }) => level === 'error')).toEqual([])
})

test('a streamed listing ends with an error line when its token is revoked', async () => {
  const fixture = await startApiFixture()
  await fill(fixture)
  const client = await stalledReader(fixture)
  await revoke(fixture.node, 'cart')
  expect(await client.lastLine()).toMatchObject({ error: { code: 'unauthenticated', status: 401 } })
  expect(fixture.node.state.reads.open).toBe(0)
})

test("a streamed listing ends with an error line if there is no leader to confirm its token's grants", async () => {
  const fixture = await startApiFixture({
    keyStreamTimeLimits: { grantCheckIntervalMs: 0, shutdownGraceMs: 5000 },
  })
  await fill(fixture)
  const client = await stalledReader(fixture)
  fixture.node.faults = { noLeader: true }
  expect(await client.lastLine()).toMatchObject({ error: { code: 'no-leader', retryable: true } })
})

test('a streamed listing ends after a grace period when the node stops', async () => {
  const fixture = await startApiFixture({
    keyStreamTimeLimits: { grantCheckIntervalMs: 5000, shutdownGraceMs: 0 },
  })
  await fill(fixture)
  const client = await stalledReader(fixture)
  fixture.api.drain()
  expect(await client.lastLine()).toMatchObject({ error: { code: 'shutting-down' } })
  const withGracePeriod = await startApiFixture()
  await fill(withGracePeriod)
  const other = await stalledReader(withGracePeriod)
  withGracePeriod.api.drain()
  expect(await other.lastLine()).toMatchObject({ end: true, count: pages })
})

test('a streamed listing that fails midway reports the error in its last line, and logs the cause', async () => {
  const fixture = await startApiFixture({
    keyStreamTimeLimits: { grantCheckIntervalMs: 0, shutdownGraceMs: 5000 },
  })
  await fill(fixture)
  const client = await stalledReader(fixture)
  fixture.node.state.bug = new Error('nobody foresaw it')
  const last = await client.lastLine()
  expect(last).toMatchObject({ error: { code: 'internal' } })
  expect(JSON.stringify(last)).not.toContain('foresaw')
  expect(fixture.logger.lines).toContainEqual(
    expect.objectContaining({ level: 'error', message: 'a stream of keys failed' }),
  )
})

test('a long listing gets 429 while too many are open, and a short listing or count needs no slot', async () => {
  const fixture = await startApiFixture({
    budget: new Budget({ limits: { keyStreams: { capacity: 1, share: 1 } } }),
  })
  await fill(fixture)
  const client = await stalledReader(fixture)
  const headers = { accept: 'application/x-ndjson' }
  for (const route of ['keys', 'count'])
    expect((await fixture.as('GET', `/v1/stores/carts/${route}?prefix=key-3`, { headers })).status).toBe(200)
  const longListing = '/v1/stores/carts/keys?values=true&prefix=key-2'
  expect(await fixture.as('GET', longListing, { headers })).toMatchObject({
    status: 429,
    json: { code: 'overloaded', field: 'open streams of keys', limit: 1 },
  })
  client.socket.destroy()
  await eventually(() => expect(fixture.node.state.reads.open).toBe(0), fastPolling)
  expect((await fixture.as('GET', longListing, { headers })).status).toBe(200)
})

test("once a batch's response would exceed 128 MiB, each further get in the batch is answered with 413", {
  // Sending 128 MiB takes long on a busy machine.
  timeout: 60_000,
}, async () => {
  const { as } = await startApiFixture()
  const packr = new Packr({ useRecords: false })
  await as('PUT', '/v1/stores/default/keys/large', { body: Buffer.alloc(4 * 1024 * 1024) })
  const get = { op: 'get', store: 'default', key: 'large' }
  const exists = { op: 'exists', store: 'default', key: 'large' }
  const headers = { 'content-type': 'application/msgpack' }
  const body = packr.pack({ operations: [...Array.from({ length: 33 }, () => get), exists] })
  const answer = await as('POST', '/v1/batch', { body, headers })
  const { results } = packr.unpack(answer.body) as { results: Record<string, unknown>[] }
  expect(results.filter(({ status }) => status === 200)).toHaveLength(32)
  expect(results.find(({ status }) => status === 413)).toMatchObject({
    code: 'result-too-large',
    detail: 'query result exceeds limit of 134217728 bytes',
    limit: 134_217_728,
  })
  expect(results.at(-1)).toMatchObject({ status: 200, exists: true })
})

test('the memory budget for responses refuses a reservation beyond its limit, and frees a closed reservation', async () => {
  const { answers } = new Budget({ limits: { answers: { capacity: 100, share: 100, free: 0 } } })
  const reservation = answers.reservation('one')
  expect(reservation.tryResize(60)).toBe(true)
  expect(answers.reservation('other').tryResize(41)).toBe(false)
  expect(answers.overloadedError()).toMatchObject({ code: 'overloaded', limit: 100 })
  expect(answers.queueLevel.size).toBe(60)
  reservation.close()
  expect(answers.queueLevel.size).toBe(0)
  reservation.forceResize(60)
  expect(answers.queueLevel.size, 'nobody gives back what comes after the end').toBe(0)
})
