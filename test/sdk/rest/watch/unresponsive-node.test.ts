// How long a watch stays with a node that stops responding without closing its connections, as a frozen
// machine does. The test controls time.

import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { type Client, connect, type WatchEvent } from '../../../../src/sdk/index.ts'

/** The hosts that the client has asked, in order. It has two endpoints, and begins with the first. */
let asked: string[]
let frozen: boolean
let client: Client

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  vi.spyOn(Math, 'random').mockReturnValue(0)
  asked = []
  frozen = false
})

afterEach(async () => {
  await client.close()
  vi.useRealTimers()
  vi.restoreAllMocks()
})

async function fetch(url: string, { signal }: RequestInit): Promise<Response> {
  const { host, pathname } = new URL(url)
  if (pathname.endsWith('/default')) return Response.json({ name: 'default' })
  asked.push(host)
  if (frozen && host === 'n1') {
    return new Promise((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason)))
  }
  const said = `event: progress\nid: ${asked.length}\ndata: {"revision":${asked.length}}\n\n`
  const body = new ReadableStream({ start: (controller) => controller.enqueue(Buffer.from(said)) })
  return new Response(body, { headers: { 'Trivet-Revision': '1' } })
}

async function watching(timeout: '2s' | '60s'): Promise<AsyncIterator<WatchEvent>> {
  client = connect({ endpoints: ['http://n1', 'http://n2'], token: 'secret', timeout, fetch })
  return (await client.open('default')).watch()[Symbol.asyncIterator]()
}

test.each(['2s', '60s'] as const)(
  "a watch moves from a frozen node to another node within 15 s, whatever the client's timeout: %s",
  async (timeout) => {
    const events = await watching(timeout)
    expect((await events.next()).value).toMatchObject({ revision: 1 })
    expect(asked).toEqual(['n1'])
    frozen = true
    const next = events.next()
    await vi.advanceTimersByTimeAsync(14_900)
    expect(asked).toEqual(['n1', 'n2'])
    expect((await next).value).toMatchObject({ revision: 2 })
  },
)

test('a watch that starts at a frozen node moves to another node within 15 s', async () => {
  frozen = true
  const next = (await watching('60s')).next()
  await vi.advanceTimersByTimeAsync(14_900)
  expect(asked).toEqual(['n1', 'n2'])
  expect((await next).value).toMatchObject({ revision: 2 })
})
