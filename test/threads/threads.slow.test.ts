import { describe, expect, test as it, onTestFinished } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { ClientThreads } from '../../src/threads/threads.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode } from '../support/fake-node.ts'
import { type Answered, type Asked, ask, listeningLogger } from '../support/http-client.ts'
import { freePorts } from '../support/ports.ts'
import { RespClient } from '../support/resp-client.ts'

const fastPolling = { pauseMs: 20 } as const
const path = '/v1/stores/default/keys/k'

async function serve(count: number, redis?: { readonly host: string; readonly port: number }) {
  const node = await FakeNode.start(bootstrapRecord)
  const logger = listeningLogger()
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  const threads = new ClientThreads({
    node,
    threadCount: count,
    logger,
    serverOptions: { limits, closeTimeoutMs: 200 },
  })
  onTestFinished(async () => {
    await threads.close()
    await node.close()
  })
  await threads.listen({ host: '127.0.0.1', port: 0 }, redis)
  const url = `http://127.0.0.1:${threads.port}`
  const as = (method: string, target: string, asked: Asked = {}): Promise<Answered> =>
    ask(url, method, target, { token: secrets.admin, ...asked })
  return { node, threads, as, logger }
}

describe('client threads', () => {
  it('client threads share a port, and the metrics add up their counters', async () => {
    const { as } = await serve(2)
    expect((await as('PUT', path, { body: 'value' })).status).toBe(201)
    // Each request has its own connection, so that the operating system distributes the requests over the
    // threads.
    for (let n = 0; n < 30; n++) expect((await as('GET', path)).text).toBe('value')
    const { text } = await as('GET', '/metrics')
    const counted =
      /^trivet_http_request_duration_seconds_count\{method="GET",route="[^"]*keys[^"]*",status="200"\} (\d+)$/m
    expect(counted.exec(text)?.[1]).toBe('30')
    await as('GET', path)
    expect((await as('GET', '/metrics')).text).toContain('accesses_total{token="admin",store="default"} 32\n')
  })

  it('the metrics show the latency and errors of Redis commands from all client threads', async () => {
    const port = await freePorts(1)
    const { as } = await serve(2, { host: '127.0.0.1', port })
    for (let n = 0; n < 6; n++) {
      const client = new RespClient(port)
      await client.pipeline(['GET k', `AUTH ${secrets.admin}`])
      await client.pipeline(['SET k text', 'INCR k'])
      client.socket.destroy()
    }
    const { text } = await as('GET', '/metrics')
    expect(text).toContain('trivet_redis_command_duration_seconds_count{command="SET"} 6')
    expect(text).toContain('trivet_redis_errors_total{code="NOAUTH"} 6')
    await eventually('the reports of both threads', async () =>
      (await as('GET', '/v1/usage')).text.includes('{"name":"NOAUTH","count":6}'),
    )
  })

  it('a client thread is replaced when it dies, while the node keeps running', async () => {
    const { as, threads, logger } = await serve(1)
    expect((await as('PUT', path, { body: 'value' })).status).toBe(201)
    await threads.runningThreads[0]?.terminate()
    await eventually(
      async () => expect(await as('GET', path).then(({ text }) => text, String)).toBe('value'),
      fastPolling,
    )
    expect(JSON.stringify(logger.lines)).toContain('will be replaced')
  })

  it('client threads fail to start with a clear error if their port is in use', async () => {
    const { threads, node, logger } = await serve(1)
    const limits = { keyBytes: 4096, valueBytes: 1024 }
    const others = new ClientThreads({ node, threadCount: 2, logger, serverOptions: { limits } })
    await expect(others.listen({ host: '127.0.0.1', port: threads.port })).rejects.toThrow('is in use')
  })
})
