// A TLS load balancer that offers HTTP/2, behind a link that can be slow or forget its connections.

import { execFile } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type IncomingHttpHeaders, request } from 'node:http'
import { createSecureServer, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { pipeline, Transform } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'

/** The receive window is so large that an upload gets no byte in return before it is complete. */
const windowBytes = 16 * 1024 * 1024

const certFile = join(import.meta.dirname, '../../support/tls/first.crt')
const keyFile = join(import.meta.dirname, '../../support/tls/first.key')

/** Runs `http2-application.ts` with this executable of Node, and returns the outcome of each scenario. */
export async function runHttp2Application(
  executable: string,
  node: { readonly url: string; readonly token: string },
): Promise<Record<string, string>> {
  const application = join(import.meta.dirname, 'http2-application.ts')
  const options = { env: { NODE_EXTRA_CA_CERTS: certFile }, timeout: 50_000 }
  const { stdout } = await promisify(execFile)(executable, [application, node.url, node.token], options)
  return JSON.parse(stdout)
}

export class Http2FrontEnd {
  url = ''
  uploadBytesPerSecond = Number.POSITIVE_INFINITY
  /** Runs before a request is forwarded. The request is not forwarded if this begins the response. */
  beforeForwarding: (path: string, response: Http2ServerResponse) => unknown = () => {}
  /** The client's side of each connection so far. */
  readonly connections: Socket[] = []
  readonly #silenced = new Set<Socket>()

  /** The front end runs until its process ends. It refuses HTTP/1.1, so that no test passes by a fallback. */
  static async start(nodeUrl: string): Promise<Http2FrontEnd> {
    const frontEnd = new Http2FrontEnd()
    const balancer = createSecureServer(
      {
        cert: readFileSync(certFile),
        key: readFileSync(keyFile),
        settings: { initialWindowSize: windowBytes, enableConnectProtocol: true },
      },
      (incoming, response) => frontEnd.#forward(nodeUrl, incoming, response),
    ).on('session', (session) => session.setLocalWindowSize(windowBytes))
    // The front end accepts WebSockets itself, as an application under the same name would.
    balancer.on('connect', acceptWebSocket)
    const port = await listen(balancer)
    frontEnd.url = `https://127.0.0.1:${await listen(createServer((socket) => frontEnd.#relay(socket, port)))}`
    return frontEnd
  }

  /** The open connections deliver no more responses. Their requests still take effect, and new connections work. */
  silence(): void {
    for (const socket of this.connections) this.#silenced.add(socket)
  }

  async #forward(
    nodeUrl: string,
    incoming: Http2ServerRequest,
    response: Http2ServerResponse,
  ): Promise<void> {
    const { method, url: path, headers, stream } = incoming
    await this.beforeForwarding(path, response)
    if (stream.destroyed || response.headersSent) return
    const onward = request(nodeUrl, { method, path, headers: endToEnd(headers) }, (answer) => {
      if (!stream.destroyed)
        pipeline(answer, response.writeHead(answer.statusCode ?? 502, endToEnd(answer.headers)), () => {})
    })
    response.once('close', () => onward.destroy())
    incoming.pipe(onward.on('error', () => response.destroy()))
  }

  #relay(socket: Socket, port: number): void {
    this.connections.push(socket)
    const uplink = new Transform({
      transform: (chunk: Buffer, _, done) =>
        void delay((1000 * chunk.length) / this.uploadBytesPerSecond).then(() => done(null, chunk)),
    })
    const downlink = new Transform({
      transform: (chunk, _, done) => done(null, this.#silenced.has(socket) ? undefined : chunk),
    })
    pipeline(socket, uplink, connect(port, '127.0.0.1'), downlink, socket, () => {})
  }
}

/** HTTP/2 does not need this header of RFC 6455, but Node 24 requires it. */
function acceptWebSocket({ headers }: Http2ServerRequest, response: Http2ServerResponse): void {
  const accept = hash('sha1', `${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`, 'base64')
  response.writeHead(200, { 'sec-websocket-accept': accept })
}

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return (server.address() as AddressInfo).port
}

function endToEnd(headers: IncomingHttpHeaders): IncomingHttpHeaders {
  const hopByHop = ['connection', 'keep-alive', 'transfer-encoding']
  return Object.fromEntries(
    Object.entries(headers).filter(([name]) => !name.startsWith(':') && !hopByHop.includes(name)),
  )
}
