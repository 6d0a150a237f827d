// HTTP on the SDK's own sockets: the framing of responses, when a connection is used again, and when the sockets are used at all.

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server, Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { cancellationOf, type ExchangeRequest } from '../../src/sdk/transport/exchange.ts'
import { classifyFailure } from '../../src/sdk/transport/retry-rules.ts'
import { exchangeBySockets } from '../../src/sdk/transport/sockets.ts'
import { eventually } from '../../src/testing/eventually.ts'

const ok = 'HTTP/1.1 200 OK\r\n'
const fine = `${ok}Content-Length: 4\r\n\r\nfine`

async function listen(server: Server): Promise<string> {
  const sockets: Socket[] = []
  server.on('connection', (socket) => sockets.push(socket.on('error', () => undefined)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

function request(over: Partial<ExchangeRequest> = {}): ExchangeRequest {
  const cancellation = cancellationOf(new AbortController().signal)
  return { method: 'GET', headers: {}, body: undefined, cancellation, onHeaders: () => undefined, ...over }
}

type Reply = string | ((socket: Socket) => unknown)

/** A server that gives these replies in turn, and then `fine`. */
async function scripted(...replies: Reply[]) {
  const sockets: Socket[] = []
  const heard: string[] = []
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket)
    socket.on('data', (data) => {
      heard.push(data.toString('latin1'))
      const reply = replies.shift() ?? fine
      if (typeof reply === 'string') socket.write(reply, 'latin1')
      else reply(socket)
    })
  })
  const url = await listen(server)
  const exchange = exchangeBySockets(process.getBuiltinModule)
  const ask = async (over: Partial<ExchangeRequest> = {}, path = '/') =>
    Buffer.from((await exchange(`${url}${path}`, request(over))).body).toString()
  return { ask, sockets, heard, url }
}

describe('a response', () => {
  const framings = {
    'a length': `${ok}content-LENGTH:5\r\n\r\na\r\nbc`,
    chunks: `${ok}Transfer-Encoding: chunked\r\n\r\n3;x=y\r\na\r\n\r\n02\r\nbc\r\n0\r\nTrailer: t\r\n\r\n`,
    'interim responses': `HTTP/1.1 100\r\nContent-Length: 9\r\n\r\n${ok}Content-Length: 5\r\n\r\na\r\nbc`,
  }

  it.each(Object.entries(framings))('with %s is read whole or byte by byte', async (_, text) => {
    const { ask, sockets } = await scripted(text, async (socket) => {
      for (const letter of text) await nextTurn(socket.write(letter))
    })
    expect([await ask(), await ask(), await ask()]).toEqual(['a\r\nbc', 'a\r\nbc', 'fine'])
    expect(sockets).toHaveLength(1)
  })

  it('without a length ends with its connection', async () => {
    const { ask } = await scripted((socket) => socket.end(`${ok}\r\nall`))
    expect([await ask(), await ask()]).toEqual(['all', 'fine'])
  })

  it('has no body for HEAD, 204 and 304', async () => {
    const heads = [200, 204, 304].map((status) => `HTTP/1.1 ${status} X\r\nContent-Length: 9\r\n\r\n`)
    const { ask, sockets } = await scripted(...heads)
    expect([await ask({ method: 'HEAD' }), await ask(), await ask(), await ask()]).toEqual([
      '',
      '',
      '',
      'fine',
    ])
    expect(sockets).toHaveLength(1)
  })

  const chunked = `${ok}Transfer-Encoding: chunked\r\n`
  it.each([
    ['invalid status line', '-ERR unknown command\r\n'],
    ['invalid header', `${ok}no colon\r\n`],
    ['invalid length', `${ok}Content-Length: -1\r\n\r\n`],
    ['invalid length', `${ok}Content-Length: 1\r\nContent-Length: 2\r\n\r\n`],
    ['invalid length', `${chunked}Content-Length: 1\r\n\r\n`],
    ['invalid chunk', `${chunked}\r\n1x\r\n`],
    ['invalid chunk', `${chunked}\r\n1\r\nab\r\n`],
    ['too large', `${ok}X: ${'x'.repeat(65_536)}`],
    ['too large', `${ok}${'X: x\r\n'.repeat(11_000)}`],
    ['other side closed', (socket: Socket) => socket.end(fine.slice(0, -1))],
    ['other side closed', (socket: Socket) => socket.end(`${chunked}\r\n1\r\na\r\n`)],
  ])('is refused, and a write counts as lost: %s (%#)', async (why, reply) => {
    const { ask, url } = await scripted(reply)
    expect(classifyFailure(await ask().catch((error: unknown) => error), 'once', url)).toMatchObject({
      type: 'retry',
      ambiguous: true,
      error: { message: expect.stringContaining(why) },
    })
    expect(await ask()).toBe('fine')
  })
})

describe('a request', () => {
  it('has a host, and a length in bytes', async () => {
    const { ask, heard, url } = await scripted()
    await ask({ method: 'PUT', headers: { A: 'b' }, body: 'ä' }, '/k?x=1')
    await ask({ method: 'POST' })
    const host = `host: ${new URL(url).host}\r\n`
    expect(heard).toEqual([
      `PUT /k?x=1 HTTP/1.1\r\n${host}A: b\r\ncontent-length: 2\r\n\r\n\xc3\xa4`,
      `POST / HTTP/1.1\r\n${host}content-length: 0\r\n\r\n`,
    ])
  })

  it('is not sent with a line end in a header or a blank in its path', async () => {
    const { ask, sockets } = await scripted()
    for (const A of ['a\r\nB: c', 'a\u010aB: c'])
      await expect(ask({ headers: { A } })).rejects.toThrow('Invalid header A')
    await expect(ask({}, '/a b')).rejects.toThrow('Invalid URL')
    expect(sockets).toEqual([])
  })

  it('counts as never sent when connecting times out', async () => {
    const socket = new Socket()
    const exchange = exchangeBySockets(() => ({ connect: () => socket }))
    const failed = exchange('http://127.0.0.1:1/', request()).catch((error: unknown) => error)
    expect(socket.timeout).toBe(10_000)
    socket.emit('timeout')
    expect(classifyFailure(await failed, 'unguarded', 'node')).toMatchObject({
      type: 'retry',
      ambiguous: false,
    })
  })
})

describe('a connection', () => {
  it.each([
    ['Connection: close', fine.replace(ok, `${ok}Connection: Close\r\n`)],
    ['HTTP/1.0', fine.replace('1.1', '1.0')],
    ['a short keep-alive', fine.replace(ok, `${ok}Keep-Alive: timeout=2\r\n`)],
    ['more than a response', `${fine}${ok}`],
  ])('is not used again after %s', async (_, reply) => {
    const { ask, sockets } = await scripted(reply)
    expect([await ask(), await ask(), sockets.length]).toEqual(['fine', 'fine', 2])
  })

  it('is not used again shortly before the server would close it', async () => {
    vi.useFakeTimers({ toFake: ['performance'] })
    onTestFinished(() => void vi.useRealTimers())
    const reply = fine.replace(ok, `${ok}Keep-Alive: timeout=30\r\n`)
    const { ask, sockets } = await scripted(reply, reply)
    const counts: number[] = []
    for (const idleMs of [0, 27_999, 28_001, 3999, 4001]) {
      vi.advanceTimersByTime(idleMs)
      await ask()
      counts.push(sockets.length)
    }
    expect(counts).toEqual([1, 1, 2, 2, 3])
  })

  it('is closed when it has been idle for that long', async () => {
    const { ask, sockets } = await scripted(fine.replace(ok, `${ok}Keep-Alive: timeout=3\r\n`))
    await ask()
    await eventually(() => expect(sockets.map(({ closed }) => closed)).toEqual([true]))
  })

  it('is not used again when the server has closed it', async () => {
    const { ask, sockets } = await scripted()
    await ask()
    await Promise.all(sockets.map((socket) => once(socket.end(), 'close')))
    expect(await ask()).toBe('fine')
  })

  it('is not used again when the response came before the end of the request', async () => {
    const { ask, sockets } = await scripted((socket) => socket.pause().write(fine))
    expect(await ask({ method: 'PUT', body: new Uint8Array(32 * 2 ** 20) })).toBe('fine')
    expect([await ask(), sockets.length]).toEqual(['fine', 2])
  })

  it('is closed by an abort of its request, but not by that of an earlier one', async () => {
    const [earlier, current] = [new AbortController(), new AbortController()]
    const abortEarlier = (socket: Socket) => {
      earlier.abort()
      socket.write(fine)
    }
    const { ask, sockets } = await scripted(fine, abortEarlier, () => current.abort(new Error('enough')))
    await ask({ cancellation: cancellationOf(earlier.signal) })
    expect(await ask()).toBe('fine')
    await expect(ask({ cancellation: cancellationOf(current.signal) })).rejects.toThrow('enough')
    await eventually(() => expect(sockets.map(({ destroyed }) => destroyed)).toEqual([true]))
  })
})

describe('a new program', () => {
  const folder = new URL('../../src/sdk/transport/', import.meta.url)

  /** Runs the script, in which `ask` prints the way that a request took. It ends only if idle connections do not keep it alive. */
  async function waysOf(
    script: string,
    environment: (url: string) => object = () => ({}),
  ): Promise<string[]> {
    // Only the dispatcher sends `Connection`. The server is its own proxy too.
    const server = createHttpServer(({ url, headers, socket }, response) => {
      const isProxied = url !== '/' || tunnels.has(socket)
      response.end(isProxied ? 'proxy' : headers.connection === undefined ? 'sockets' : 'dispatcher')
    })
    const tunnels = new Set<unknown>()
    server.on('connect', (_, socket) => {
      tunnels.add(socket)
      socket.write(`${ok}\r\n`)
      server.emit('connection', socket)
    })
    server.keepAliveTimeout = 600_000
    const url = await listen(server)
    const prelude = `
      import { cancellationOf } from '${folder}exchange.ts'
      import { exchangeGlobally } from '${folder}global-exchange.ts'
      const url = '${url}/', place = Symbol.for('undici.globalDispatcher.1')
      const request = { method: 'GET', headers: {}, cancellation: cancellationOf(new AbortController().signal), onHeaders() {} }
      const ask = async () => console.log(new TextDecoder().decode((await exchangeGlobally(url, request)).body))
    `
    const args = ['--input-type=module', '--eval', prelude + script]
    const { stdout } = await promisify(execFile)(process.execPath, args, { env: { ...environment(url) } })
    return stdout.trim().split('\n')
  }

  it('uses sockets, except while it observes or replaces the dispatcher', async () => {
    const ways = await waysOf(`
      await ask()
      await (await fetch(url)).text()
      await ask()
      const channel = process.getBuiltinModule('node:diagnostics_channel').channel('undici:request:create')
      channel.subscribe(Object)
      await ask()
      channel.unsubscribe(Object)
      await ask()
      globalThis[place] = new globalThis[place].constructor({ connections: 1 })
      await ask()`)
    expect(ways).toEqual(['sockets', 'sockets', 'dispatcher', 'sockets', 'dispatcher'])
  })

  it('uses a dispatcher that it had before its first request', async () => {
    expect(await waysOf('new Headers(); await ask()')).toEqual(['dispatcher'])
  })

  it('uses the proxy of its environment', async () => {
    expect(await waysOf('await ask()', (url) => ({ NODE_USE_ENV_PROXY: '1', HTTP_PROXY: url }))).toEqual([
      'proxy',
    ])
  })
})
