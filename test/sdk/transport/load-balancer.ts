// A load balancer in front of one node. It tracks its connections, and can make them fall silent.

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import type { AddressInfo, Socket } from 'node:net'
import { PassThrough, pipeline, type Transform } from 'node:stream'
import type { ConnectOptions } from '../../../src/sdk/index.ts'
import { freshPort } from '../../support/ports.ts'
import { fileOf } from '../../support/tls-node.ts'

const [cert, key] = (['crt', 'key'] as const).map((kind) => readFileSync(fileOf('first', kind), 'utf8'))

/** The options of `connect` for each transport by which the SDK sends requests in Node. */
export const transportOptions: Readonly<Record<string, Partial<ConnectOptions>>> = {
  'the dispatcher': {},
  'a wrapped fetch': { fetch: (url, init) => fetch(url, init) },
  'a private CA': { ca: cert },
}

/** Accepts a WebSocket, and answers each message with an empty text. A close frame ends the connection. */
function echoWebSocket({ headers }: IncomingMessage, socket: Socket): void {
  const accept = createHash('sha1')
    .update(`${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`)
    .digest('base64')
  socket.write(
    `HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`,
  )
  socket.on('error', () => socket.destroy())
  socket.on('data', (frame: Buffer) =>
    frame[0] === 0x88 ? socket.end() : socket.write(Uint8Array.of(0x81, 0)),
  )
}

export class LoadBalancer implements Disposable {
  readonly open = new Set<Socket>()
  /**
   * The requests that were forwarded to the node. `lost` counts the requests that went into a silent
   * connection.
   */
  readonly forwarded: IncomingMessage[] = []
  lost = 0
  /** Requests are forwarded only once this promise has resolved. */
  gate: Promise<unknown> = Promise.resolve()
  /** If set, every response is encoded, whatever its request accepts. */
  coding: { readonly name: string; readonly encoder: () => Transform } | undefined
  readonly #server: Server
  readonly #target: string
  readonly #scheme: string
  #silent: ReadonlySet<Socket> = new Set()

  private constructor(target: string, isSecure: boolean) {
    const handle = (incoming: IncomingMessage, response: ServerResponse) =>
      void this.#handle(incoming, response)
    this.#target = target
    this.#scheme = isSecure ? 'https' : 'http'
    this.#server = isSecure ? createSecureServer({ cert, key }, handle) : createServer(handle)
    this.#server.on('upgrade', echoWebSocket)
    // Longer than any test, so that only the client ends a connection.
    this.#server.keepAliveTimeout = 600_000
    this.#server.on(isSecure ? 'secureConnection' : 'connection', (socket: Socket) => {
      this.open.add(socket.once('close', () => this.open.delete(socket)))
    })
  }

  static async inFrontOf(target: string, transport: Partial<ConnectOptions>): Promise<LoadBalancer> {
    const balancer = new LoadBalancer(target, transport.ca !== undefined)
    await once(balancer.#server.listen(await freshPort(), '127.0.0.1'), 'listening')
    return balancer
  }

  get url(): string {
    return `${this.#scheme}://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /**
   * Makes the open connections stop responding, as when the machine behind them dies. New connections work.
   */
  fallSilent(): void {
    this.#silent = new Set(this.open)
  }

  [Symbol.dispose](): void {
    this.#server.close().closeAllConnections()
  }

  async #handle(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    if (this.#silent.has(incoming.socket)) {
      this.lost += 1
      incoming.resume()
      return
    }
    this.forwarded.push(incoming)
    await this.gate
    const { method, url: path, headers } = incoming
    const onward = request(this.#target, { method, path, headers, agent: false }, (answer) => {
      const { 'content-length': _, connection: __, 'keep-alive': ___, ...kept } = answer.headers
      const { name, encoder } = this.coding ?? {}
      const length = method === 'HEAD' ? { 'content-length': 0 } : {}
      response.writeHead(answer.statusCode ?? 502, {
        ...kept,
        ...length,
        ...(name && { 'content-encoding': name }),
      })
      // A failure on one side ends the other, which is all that a proxy can do.
      pipeline(answer, encoder?.() ?? new PassThrough(), response, () => {})
    })
    incoming.pipe(onward.on('error', () => response.destroy()))
  }
}
