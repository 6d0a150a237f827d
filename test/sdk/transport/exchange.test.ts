// An HTTP exchange must behave the same through `fetch` and through the dispatcher below Node's `fetch`.

import { execFile } from 'node:child_process'
import { createServer, type RequestListener, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { promisify } from 'node:util'
import { afterEach, describe, expect, it, vi } from 'vitest'
import {
  cancellationOf,
  createFetchExchange,
  type ExchangeRequest,
  type HttpExchangeFunction,
} from '../../../src/sdk/transport/exchange.ts'
import { defaultExchange } from '../../../src/sdk/transport/global-exchange.ts'

const dispatcher = Symbol.for('undici.globalDispatcher.2')
type Dispatcher = { dispatch(options: { readonly path: string }, handler: object): boolean }
const globals = globalThis as { [dispatcher]?: Dispatcher }

const closing: (() => void)[] = []
afterEach(() => {
  vi.unstubAllGlobals()
  for (const close of closing.splice(0)) close()
})

function serve(listener: RequestListener): Promise<string> {
  return listen(createServer(listener))
}

async function listen(server: Server): Promise<string> {
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  closing.push(() => {
    server.closeAllConnections()
    server.close()
  })
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

function request(over: Partial<ExchangeRequest> = {}): ExchangeRequest {
  const { signal } = new AbortController()
  return {
    method: 'GET',
    headers: {},
    body: undefined,
    cancellation: cancellationOf(signal),
    onHeaders: () => undefined,
    ...over,
  }
}

const exchanges: Readonly<Record<string, HttpExchangeFunction>> = {
  'by fetch': createFetchExchange((url, init) => fetch(url, init)),
  'by the dispatcher of Node': defaultExchange,
}

describe.each(Object.entries(exchanges))('an HTTP request that is sent %s', (_, exchange) => {
  it('sends method, path, headers and body, and reads status, headers and body', async () => {
    const value = Buffer.from('ä€'.repeat(200_000))
    const url = await serve(async (incoming, response) => {
      const chunks: Buffer[] = []
      for await (const chunk of incoming) chunks.push(chunk)
      response.writeEarlyHints({ link: '</x>; rel=preload' })
      response.writeHead(409, { ETag: '"7"', Vary: ['Accept', 'Range'], 'X-Text': 'Grüße' })
      response.write(`${incoming.method} ${incoming.url} ${incoming.headers['x-own']} `)
      response.end(Buffer.concat(chunks))
    })
    let begun = 0
    const response = await exchange(
      `${url}/v1/a%20b?c=%2F`,
      request({
        method: 'PUT',
        headers: { 'X-Own': 'me' },
        body: new Uint8Array(value),
        onHeaders: () => begun++,
      }),
    )
    expect(begun).toBe(1)
    expect(response.status).toBe(409)
    expect(['etag', 'VARY', 'X-Text', 'none'].map((name) => response.headers.get(name))).toEqual([
      '"7"',
      'Accept, Range',
      'Grüße',
      null,
    ])
    expect(
      Buffer.from(response.body).equals(Buffer.concat([Buffer.from('PUT /v1/a%20b?c=%2F me '), value])),
    ).toBe(true)
  })

  it("rejects with the abort signal's reason when it is aborted, before or after the response begins", async () => {
    const url = await serve((incoming, response) => {
      if (incoming.url === '/begun') response.write('some')
    })
    for (const path of ['/silent', '/begun']) {
      const caller = new AbortController()
      const onHeaders = () => caller.abort(new Error('enough'))
      if (path === '/silent') setTimeout(onHeaders, 20)
      await expect(
        exchange(`${url}${path}`, request({ cancellation: cancellationOf(caller.signal), onHeaders })),
      ).rejects.toThrow('enough')
    }
  })

  it('streams a body only as fast as it is read, and closes the connection when the reader cancels', async () => {
    const served = Promise.withResolvers<ServerResponse>()
    const url = await serve(({ url }, response) =>
      served.resolve(response.end(Buffer.alloc(url === '/long' ? 32 * 2 ** 20 : 0))),
    )
    const { stream } = await exchange(`${url}/long`, request({ streamsResponse: true }))
    // This locks the stream. Node cancels an unlocked body when its `Response` is garbage-collected.
    const chunks = stream?.values() ?? []
    const response = await served.promise
    const closed = new Promise((resolve) => response.req.socket.once('close', resolve))
    for (let times = 0; times < 30; times++) await exchange(`${url}/`, request())
    expect(response.writableFinished).toBe(false)
    let bytes = 0
    for await (const chunk of chunks) {
      bytes += chunk.length
      if (bytes > 2 ** 20) break
    }
    expect(bytes).toBeGreaterThan(2 ** 20)
    await closed
  })

  it('rejects with the cause when the connection is refused or breaks', async () => {
    const gone = await serve(() => undefined)
    closing.pop()?.()
    const url = await serve((incoming, response) => {
      if (incoming.url === '/begun') response.write('some')
      setTimeout(() => incoming.socket.destroy(), 10)
    })
    await expect(exchange(`${gone}/`, request())).rejects.toMatchObject({
      name: 'TypeError',
      cause: { code: 'ECONNREFUSED' },
    })
    for (const path of ['/silent', '/begun'])
      await expect(exchange(`${url}${path}`, request())).rejects.toMatchObject({ name: 'TypeError' })
  })
})

it('a cancelled watch closes its connection once the clone of its response is cancelled too', async () => {
  const closed = Promise.withResolvers<void>()
  const url = await serve((_, response) => response.once('close', closed.resolve).write('event'))
  let clone: Response | undefined
  const exchange = createFetchExchange(async (url, init) => {
    const response = await fetch(url, init)
    clone = response.clone()
    return response
  })
  const headers = { Accept: 'text/event-stream' }
  const { stream } = await exchange(`${url}/`, request({ streamsResponse: true, headers }))
  await Promise.all([stream?.cancel(), clone?.body?.cancel(), closed.promise])
})

it.each([
  ['listing', {}],
  ['watch', { Accept: 'text/event-stream' }],
])('a cancelled %s leaves a clone of its response readable', async (_, headers) => {
  const cancelled = Promise.withResolvers<void>()
  const url = await serve((_, response) => {
    response.write('first ')
    void cancelled.promise.then(() => response.end('last'))
  })
  let clonedText: Promise<string> | undefined
  const exchange = createFetchExchange(async (url, init) => {
    const response = await fetch(url, init)
    clonedText = response.clone().text()
    return response
  })
  const { stream } = await exchange(`${url}/`, request({ streamsResponse: true, headers }))
  void stream?.cancel()
  cancelled.resolve()
  expect(await clonedText).toBe('first last')
})

describe('an HTTP request of a client without the option fetch', () => {
  it("sends a request directly through Node's HTTP dispatcher, without calling fetch", async () => {
    // Only `fetch` adds this header.
    const url = await serve(({ headers }, response) =>
      response.end(headers['sec-fetch-mode'] ?? 'dispatcher'),
    )
    const exchanges = await Promise.all(
      [createFetchExchange(fetch), defaultExchange].map((exchange) => exchange(`${url}/`, request())),
    )
    expect(exchanges.map(({ body }) => Buffer.from(body).toString())).toEqual(['cors', 'dispatcher'])
  })

  it('uses the global dispatcher that an application has set, for example for a proxy', async () => {
    const url = await serve((_, response) => response.end())
    await defaultExchange(`${url}/before`, request())
    const own = globals[dispatcher]
    const seen: string[] = []
    globals[dispatcher] = {
      dispatch(options, handler) {
        seen.push(options.path)
        return own?.dispatch(options, handler) === true
      },
    }
    try {
      await defaultExchange(`${url}/through`, request())
    } finally {
      if (own !== undefined) globals[dispatcher] = own
    }
    expect(seen).toEqual(['/through'])
  })

  it('calls a global fetch that the application has replaced or wrapped, even through a Proxy', async () => {
    const undici = { fetch: async () => new Response('mine', { status: 202 }) }
    for (const wrapper of [() => undici.fetch(), new Proxy(fetch, { apply: undici.fetch })]) {
      vi.stubGlobal('fetch', wrapper)
      const response = await defaultExchange('http://127.0.0.1:1/', request())
      expect([response.status, Buffer.from(response.body).toString()]).toEqual([202, 'mine'])
    }
  })

  it('reads a chunked response whose chunk size has leading zeros', async () => {
    const head = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n'
    const url = await serve(({ socket }) => socket.end(`${head}0000000000000005\r\nhello\r\n0\r\n\r\n`))
    expect(Buffer.from((await defaultExchange(`${url}/`, request())).body).toString()).toBe('hello')
  })

  it("the first request of a process already uses Node's dispatcher, and honours HTTP_PROXY with NODE_USE_ENV_PROXY", async () => {
    // The server also acts as the proxy.
    const tunnels = new Set<unknown>()
    const server = createServer(({ url, headers, socket }, response) => {
      const route = url !== '/' || tunnels.has(socket) ? 'proxy' : 'direct'
      response.end(`${headers['sec-fetch-mode'] ?? 'dispatcher'}, ${route}`)
    }).on('connect', (_, socket) => {
      tunnels.add(socket)
      socket.write('HTTP/1.1 200 OK\r\n\r\n')
      server.emit('connection', socket)
    })
    const url = await listen(server)
    const folder = new URL('../../../src/sdk/transport/', import.meta.url)
    const script = `
      import { cancellationOf } from '${folder}exchange.ts'
      import { defaultExchange } from '${folder}global-exchange.ts'
      const request = { method: 'GET', headers: {}, cancellation: cancellationOf(new AbortController().signal), onHeaders() {} }
      process.stdout.write((await defaultExchange('${url}/', request)).body)`
    const wayWith = async (env: NodeJS.ProcessEnv) =>
      (await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', script], { env })).stdout
    expect(await wayWith({})).toBe('dispatcher, direct')
    expect(await wayWith({ NODE_USE_ENV_PROXY: '1', HTTP_PROXY: url })).toBe('dispatcher, proxy')
  })
})
