// Tests chunked response bodies over a real socket: backpressure, errors, and that their source is always
// closed.

import { once } from 'node:events'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { type ChunkSource, DirectResponse } from '../../../src/api/http/direct-response.ts'
import { RequestLog } from '../../../src/api/http/request-log.ts'
import { ResponseContext } from '../../../src/api/http/response-context.ts'
import { Metrics } from '../../../src/api/metrics/metrics.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { createService } from '../../../src/service/service.ts'
import { bootstrapRecord } from '../../support/bootstrap.ts'
import { FakeNode } from '../../support/fake-node.ts'
import { listeningLogger, RawClient } from '../../support/http-client.ts'

/**
 * Requests a body whose chunks come from `next`. `sent` resolves with how often the source was closed, and
 * how many responses were counted.
 */
async function request(next: ChunkSource['next']) {
  const node = await FakeNode.start(bootstrapRecord)
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes } })
  const logger = listeningLogger()
  const stats = {
    connectionCount: 0,
    certificateExpiryEpochSeconds: undefined,
    queues: service.budget.queueLevels,
  }
  const metrics = new Metrics(service, () => stats)
  const log = new RequestLog({ logger, trustProxy: false })
  const responses = new ResponseContext({ status: service.status, log, origins: [], metrics })
  const server = http.createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = await RawClient.connect((server.address() as AddressInfo).port)
  onTestFinished(async () => {
    client.close()
    server.close()
    await node.close()
  })
  client.say('GET / HTTP/1.1\r\nHost: x\r\n\r\n')
  const [message, response] = await once(server, 'request')
  const direct = new DirectResponse(responses, { message, response, url: '/', route: '/' })
  let closed = 0
  const sent = direct.sendChunks(200, [], { next, close: async () => closed++ }).then(async () => {
    const counted = JSON.stringify(await metrics.counters()).match(/_seconds_count/g)?.length ?? 0
    return { closed, counted }
  })
  return { client, logger, sent }
}

test('sends a streamed body with chunked encoding, and counts the response in the metrics', async () => {
  const chunks = [Buffer.from('one'), Buffer.from('two')]
  const { client, sent } = await request(async () => chunks.shift())
  await client.until(({ heard }) => heard.endsWith('\r\n\r\n3\r\none\r\n3\r\ntwo\r\n0\r\n\r\n'))
  expect(await sent).toEqual({ closed: 1, counted: 1 })
})

test('sends an error response if the body fails before its first chunk', async () => {
  const { client, sent } = await request(() => Promise.reject(new TrivetError('overloaded', 'No memory')))
  await client.until(({ answers }) => answers.length === 1)
  expect(client.answers[0]).toMatchObject({ status: 429, json: { code: 'overloaded' } })
  expect(await sent).toEqual({ closed: 1, counted: 1 })
})

test('breaks the connection, and logs the error, if the body fails after its first chunk', async () => {
  const chunks = [Buffer.from('one')]
  const { client, logger, sent } = await request(
    async () => chunks.shift() ?? Promise.reject(new Error('a bug')),
  )
  await client.until(({ socket }) => socket.readableEnded)
  expect(client.heard).toMatch(/\r\n3\r\none\r\n$/)
  expect(await sent).toEqual({ closed: 1, counted: 0 })
  expect(logger.lines).toMatchObject([{ level: 'error', fields: { err: { message: 'a bug' } } }])
})

test('a streamed body pauses while its client does not read, and is closed when the client disconnects', async () => {
  let created = 0
  const { client, logger, sent } = await request(async () => {
    created += 1
    // This chunk is larger than the operating system's socket buffers.
    return Buffer.alloc(64 * 2 ** 20)
  })
  await client.until(({ heard }) => heard !== '')
  client.close()
  expect(await sent).toEqual({ closed: 1, counted: 0 })
  expect({ created, logged: logger.lines }).toEqual({ created: 1, logged: [] })
})
