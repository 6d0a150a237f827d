// A test HTTP client that sends exactly the request that a test describes. It normalizes no path, adds no
// header, and can send raw bytes.

import http, { type IncomingHttpHeaders } from 'node:http'
import net from 'node:net'
import type { Logger } from '../../src/service/listening.ts'
import { eventually } from '../../src/testing/eventually.ts'

export type Answered = {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
  readonly text: string
  readonly json: Readonly<Record<string, unknown>>
}

export type Asked = {
  readonly token?: string | undefined
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string | Uint8Array | undefined
}

/** Sends one request. Fails the test if the response lacks a header that every response must have. */
export async function ask(url: string, method: string, path: string, asked: Asked = {}): Promise<Answered> {
  const { promise, resolve, reject } = Promise.withResolvers<Answered>()
  const { hostname, port } = new URL(url)
  const headers = {
    ...(asked.token === undefined ? {} : { authorization: `Bearer ${asked.token}` }),
    // Sets Content-Length explicitly, because Node omits it for the body of a DELETE.
    ...(asked.body === undefined ? {} : { 'content-length': String(Buffer.byteLength(asked.body)) }),
    ...asked.headers,
  }
  const request = http.request({ hostname, port, method, path, headers }, (response) => {
    const chunks: Buffer[] = []
    response.on('data', (chunk: Buffer) => chunks.push(chunk))
    response.on('error', reject)
    response.on('end', () =>
      resolve(answered(response.statusCode ?? 0, response.headers, Buffer.concat(chunks))),
    )
  })
  request.on('error', reject)
  request.end(asked.body)
  const answer = await promise
  for (const name of ['trivet-node', 'trivet-request', 'trivet-revision', 'cache-control']) {
    if (answer.headers[name] === undefined) throw new Error(`${method} ${path} was answered without ${name}`)
  }
  if (answer.status >= 400 && answer.headers['trivet-error'] === undefined) {
    throw new Error(`${method} ${path} was answered ${answer.status} without trivet-error`)
  }
  return answer
}

function answered(status: number, headers: IncomingHttpHeaders, body: Buffer): Answered {
  const text = body.toString()
  return {
    status,
    headers,
    body,
    text,
    get json() {
      const parsed: unknown = JSON.parse(text)
      if (typeof parsed !== 'object' || parsed === null) throw new Error(`not an object: ${text}`)
      return { ...parsed }
    },
  }
}

/** A raw socket that sends the test's bytes, and records the bytes that it receives. */
export class RawClient {
  readonly socket: net.Socket
  /** All text that was received so far. */
  heard = ''
  closed = false

  private constructor(socket: net.Socket) {
    this.socket = socket
    socket.on('data', (chunk: Buffer) => {
      this.heard += chunk.toString('latin1')
    })
    // Errors are ignored, because a reset also sets `closed`.
    socket.on('error', () => {})
    socket.on('close', () => {
      this.closed = true
    })
  }

  static async connect(port: number): Promise<RawClient> {
    const socket = net.connect({ port, host: '127.0.0.1', allowHalfOpen: true })
    const client = new RawClient(socket)
    await new Promise<void>((resolve, reject) => socket.once('connect', resolve).once('error', reject))
    return client
  }

  say(text: string | Uint8Array): void {
    this.socket.write(text)
  }

  /** Resolves when the condition is met. The error of a timeout shows the received text. */
  async until(condition: (client: this) => boolean): Promise<void> {
    await eventually(
      () => `other bytes than ${JSON.stringify(this.heard)}`,
      () => condition(this),
      20,
      1,
    )
  }

  /** The received responses, split by their Content-Length. */
  get answers(): readonly Answered[] {
    const list: Answered[] = []
    let rest = this.heard
    for (;;) {
      const end = rest.indexOf('\r\n\r\n')
      if (end === -1) return list
      const [statusLine = '', ...lines] = rest.slice(0, end).split('\r\n')
      const headers = Object.fromEntries(
        lines.map((line) => {
          const colon = line.indexOf(':')
          return [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()]
        }),
      )
      const length = Number(headers['content-length'] ?? 0)
      if (rest.length < end + 4 + length) return list
      list.push(
        answered(
          Number(statusLine.split(' ')[1]),
          headers,
          Buffer.from(rest.slice(end + 4, end + 4 + length), 'latin1'),
        ),
      )
      rest = rest.slice(end + 4 + length)
    }
  }

  close(): void {
    this.socket.destroy()
  }
}

export type Logged = { readonly level: string; readonly fields: object; readonly message: string }

/** A logger that records its lines for the test. */
export function listeningLogger(level: 'debug' | 'info' = 'info'): Logger & { readonly lines: Logged[] } {
  const lines: Logged[] = []
  const isLevelEnabled = (asked?: string) => asked !== 'debug' || level === 'debug'
  const at = (level: string) => (fields: object, message: string) => {
    // Any request can be slow on a busy machine, so these lines would disturb the tests of other lines.
    if (message !== 'a request was slow') lines.push({ level, fields, message })
  }
  return { lines, debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error'), isLevelEnabled }
}
