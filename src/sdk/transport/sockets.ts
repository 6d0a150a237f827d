// HTTP/1.1 on Node's sockets, for requests whose response is read whole. A lone call takes a third less CPU than through the
// dispatcher of `fetch`.

import { concatenated, type Exchange, type ExchangeRequest, type ExchangeResponse } from './exchange.ts'
import { type ParserNeed, parseResponse } from './http-parser.ts'

// The parts of Node that are used here. Written out, because the SDK is also compiled without Node's types.
type Piece = Uint8Array & { toString(encoding: 'latin1', start: number, end: number): string }
type Socket = {
  readonly writable: boolean
  readonly writableLength: number
  on(event: 'data', listener: (piece: Piece) => void): unknown
  on(event: 'error', listener: (error: unknown) => void): unknown
  on(event: 'connect' | 'secureConnect' | 'timeout' | 'end' | 'close', listener: () => void): unknown
  write(data: string | Uint8Array, encoding?: 'latin1'): unknown
  setNoDelay(): unknown
  setTimeout(milliseconds: number): unknown
} & Record<'cork' | 'uncork' | 'ref' | 'unref' | 'destroy', () => unknown>
export type LoadSockets = (name: 'node:net' | 'node:tls') => { connect(options: object): Socket }

/** As long as Node's `fetch` waits. */
const connectTimeoutMs = 10_000

/** The most text between two parts of a body, in bytes. */
const maxTextBytes = 64 * 1024

/** What would end a line or a field of a request. */
const invalidPath = /[^!-\xff]/
const invalidValue = /[^\t -\xff]/

const utf8 = new TextEncoder()

/** Keeps connections open for later requests. */
export function exchangeBySockets(load: LoadSockets): Exchange {
  const idle = new Map<string, Connection[]>()
  return (url, request) =>
    new Promise((resolve, reject) => {
      const pathAt = url.indexOf('/', url.indexOf('://') + 3)
      const origin = url.slice(0, pathAt)
      const body = typeof request.body === 'string' ? utf8.encode(request.body) : request.body
      const head = headOf(url.slice(pathAt), origin, request, body)
      const pool = idle.get(origin) ?? []
      idle.set(origin, pool)
      let connection = pool.pop()
      while (connection?.isStale) {
        connection.close()
        connection = pool.pop()
      }
      connection ??= new Connection(new URL(origin), { load, pool })
      connection.send({ request, head, body, resolve, reject })
    })
}

function headOf(
  path: string,
  origin: string,
  { method, headers }: ExchangeRequest,
  body?: Uint8Array,
): string {
  let head = `${method} ${path} HTTP/1.1\r\nhost: ${origin.slice(origin.indexOf('://') + 3)}\r\n`
  if (invalidPath.test(path)) throw new TypeError('Invalid URL')
  for (const [name, value] of Object.entries(headers)) {
    if (invalidValue.test(value)) throw new TypeError(`Invalid header ${name}`)
    head += `${name}: ${value}\r\n`
  }
  // Proxies refuse a POST, PUT or PATCH without a length.
  if (body !== undefined || method.startsWith('P')) head += `content-length: ${body?.length ?? 0}\r\n`
  return `${head}\r\n`
}

type Outgoing = {
  readonly request: ExchangeRequest
  readonly head: string
  readonly body: Uint8Array | undefined
  readonly resolve: (response: ExchangeResponse) => void
  readonly reject: (error: unknown) => void
}

type Pending = {
  readonly outgoing: Outgoing
  readonly parser: ReturnType<typeof parseResponse>
  readonly pieces: Uint8Array[]
  need: ParserNeed
  line: string
  textBytes: number
}

type ConnectionOptions = {
  readonly load: LoadSockets
  /** The idle connections to the same origin. The one that was used last is last. */
  readonly pool: Connection[]
}

/** One request at a time. After any failure it is closed, so that no response can reach another request. */
class Connection {
  readonly #socket: Socket
  readonly #pool: Connection[]
  #isConnected = false
  #pending: Pending | undefined
  #usableUntil = 0

  constructor({ protocol, hostname, port }: URL, { load, pool }: ConnectionOptions) {
    const isSecure = protocol === 'https:'
    const host = hostname.replace(/^\[|\]$/g, '')
    // TLS allows no IP address as the name of a server.
    const servername = /^[\d.]+$|:/.test(host) ? undefined : host
    const options = { host, port: Number(port) || (isSecure ? 443 : 80), servername }
    const socket = load(isSecure ? 'node:tls' : 'node:net').connect(options)
    this.#socket = socket
    this.#pool = pool
    socket.setNoDelay()
    socket.setTimeout(connectTimeoutMs)
    // This also closes an idle connection, which has no request to fail.
    socket.on('timeout', () =>
      this.#fail(Object.assign(new Error('connect timed out'), { syscall: 'connect', code: 'ETIMEDOUT' })),
    )
    // Nothing is written before the certificate has been accepted.
    socket.on(isSecure ? 'secureConnect' : 'connect', () => {
      this.#isConnected = true
      this.#write()
    })
    socket.on('data', (piece) => this.#guarded(piece))
    socket.on('error', (error) => this.#fail(error))
    socket.on('end', () => {
      if (this.#pending?.need === Number.POSITIVE_INFINITY) this.#advance(this.#pending, '')
      this.#fail(new Error('other side closed'))
    })
    socket.on('close', () => this.#fail(new Error('other side closed')))
  }

  /** Whether the server may close it before another request arrives. */
  get isStale(): boolean {
    return performance.now() > this.#usableUntil
  }

  send(outgoing: Outgoing): void {
    const { method, onHeaders, cancellation } = outgoing.request
    const parser = parseResponse(method, onHeaders)
    const pending: Pending = { outgoing, parser, pieces: [], need: 'line', line: '', textBytes: 0 }
    this.#pending = pending
    parser.next('')
    cancellation.onAbort(() => {
      if (this.#pending !== pending) return
      outgoing.reject(cancellation.signal.reason)
      this.close()
    })
    this.#socket.ref()
    if (this.#isConnected) this.#write()
  }

  close(): void {
    this.#pending = undefined
    const at = this.#pool.indexOf(this)
    if (at >= 0) this.#pool.splice(at, 1)
    this.#socket.destroy()
  }

  #write(): void {
    if (this.#pending === undefined) return
    const { head, body } = this.#pending.outgoing
    this.#socket.setTimeout(0)
    this.#socket.cork()
    this.#socket.write(head, 'latin1')
    if (body !== undefined) this.#socket.write(body)
    this.#socket.uncork()
  }

  /** Rejects as `fetch` does. */
  #fail(cause: unknown): void {
    this.#pending?.outgoing.reject(new TypeError('fetch failed', { cause }))
    this.close()
  }

  #guarded(piece: Piece): void {
    try {
      this.#read(piece)
    } catch (error) {
      this.#fail(error)
    }
  }

  #read(piece: Piece): void {
    for (let at = 0; at < piece.length; ) {
      const pending = this.#pending
      if (pending === undefined) throw new Error('the server has sent more than a response')
      if (pending.need === 'line') {
        const lineEnd = piece.indexOf(10, at) + 1
        const end = lineEnd || piece.length
        pending.textBytes += end - at
        if (pending.textBytes > maxTextBytes) throw new Error('the headers of the response are too large')
        pending.line += piece.toString('latin1', at, end)
        at = end
        if (lineEnd > 0) this.#advance(pending, pending.line.trimEnd())
      } else {
        const part = piece.subarray(at, at + pending.need)
        pending.pieces.push(part)
        pending.need -= part.length
        pending.textBytes = 0
        at += part.length
        if (pending.need === 0) this.#advance(pending, '')
      }
    }
  }

  #advance(pending: Pending, line: string): void {
    pending.line = ''
    const step = pending.parser.next(line)
    if (!step.done) {
      pending.need = step.value
      return
    }
    // `onHeaders` may have aborted the request.
    if (this.#pending !== pending) return
    const { status, headers, keepAliveMs } = step.value
    this.#pending = undefined
    pending.outgoing.resolve({ status, headers, body: concatenated(pending.pieces) })
    // A server that responds before it has the whole request may never read the rest.
    if (keepAliveMs > 0 && this.#socket.writable && this.#socket.writableLength === 0) {
      this.#usableUntil = performance.now() + keepAliveMs
      this.#socket.setTimeout(keepAliveMs)
      this.#socket.unref()
      this.#pool.push(this)
    } else this.close()
  }
}
