// The network between the clients and the nodes: direct, through a load balancer, or through a proxy. The SDK
// uses Node's own `fetch` and connection pool, with connections in memory.

import http from 'node:http'
import type { Duplex } from 'node:stream'
import { gzipSync } from 'node:zlib'
import { Connection } from '../../../src/testing/cluster/connection.ts'
import { restProtocol } from '../../../src/testing/cluster/protocols.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import { nodes, type Site } from './site.ts'

export const routes = ['direct', 'one address', 'proxy'] as const
export type Route = (typeof routes)[number]

type Pool = { destroy(): Promise<void> }
type Connect = (to: { hostname: string }, done: (error: Error | null, socket?: Duplex) => void) => void

/** `fetch` uses the pool under the first symbol. The SDK uses a wrapper of it, under the second. */
export const dispatcherSymbols = [
  Symbol.for('undici.globalDispatcher.2'),
  Symbol.for('undici.globalDispatcher.1'),
] as const

// Node creates its pool at the first use of a class of `fetch`, and exports neither class.
new Headers()
const [Agent, Wrapper] = dispatcherSymbols.map((symbol) => Reflect.get(globalThis, symbol).constructor) as [
  new (options: { connect: Connect; headersTimeout: 0; bodyTimeout: 0 }) => Pool,
  new (pool: Pool) => object,
]

/** Makes `fetch` and the SDK use this pool. */
export function setGlobalPool(pool: Pool): void {
  Reflect.set(globalThis, dispatcherSymbols[0], pool)
  Reflect.set(globalThis, dispatcherSymbols[1], new Wrapper(pool))
}

const minCompressedBytes = 1024
const maxStreamMs = 15_000

export class Network {
  /** The pool's own timeouts are off, because they share one timer with the rest of the process. */
  readonly pool = new Agent({
    connect: (to, done) => this.#connect(to.hostname, done),
    headersTimeout: 0,
    bodyTimeout: 0,
  })
  /** The nodes that the balancer and the proxy consider healthy. */
  healthy: readonly string[] = nodes
  readonly #site: Site
  readonly #random: Random
  readonly #delayMs: number
  readonly #proxy = http.createServer((request, response) => this.#forward(request, response))
  readonly #openSockets = new Set<Duplex>()
  readonly #proxyConnections: Connection[] = []
  /**
   * Counts the calls of `silence`. While `#isSilent`, the connections of earlier generations carry no bytes.
   */
  #generation = 0
  #isSilent = false
  #isDown = false

  /** `delayMs` is the time that a packet takes between a client and a node or proxy, in each direction. */
  constructor(site: Site, random: Random, delayMs: number) {
    this.#delayMs = delayMs
    this.#site = site
    this.#random = random
  }

  /** Each client gets its own host names, so that it shares no connections, like a separate process. */
  endpointsOf(client: string, route: Route): readonly string[] {
    const hosts = { direct: nodes, 'one address': ['balancer'], proxy: ['proxy'] }[route]
    return hosts.map((host) => `http://${host}.${client}.invalid`)
  }

  /** Makes all open connections stop carrying bytes, without closing them. New connections work. */
  silence(): void {
    this.#site.cluster.addClient(this.#clientName)
    this.#site.cluster.isolate(this.#clientName)
    this.#generation += 1
    this.#isSilent = true
  }

  /** Delivers the bytes that the silent connections have held back, after the retries that replaced them. */
  endSilence(): void {
    this.#isSilent = false
    this.#site.cluster.heal()
    this.#applyDelay()
    for (const connection of this.#proxyConnections) connection.scheduleDelivery()
  }

  /**
   * For `ms`, writes take effect, but their connections close before the response. The proxy then responds
   * with 502.
   */
  loseResponses(ms: number): void {
    for (const name of [this.#clientName, 'proxy']) {
      this.#site.cluster.addClient(name)
      this.#site.cluster.loseResponse(name, { for: ms })
    }
  }

  /** While the network is down, no connection reaches a node. */
  setDown(isDown: boolean): void {
    this.#isDown = isDown
    if (isDown) for (const socket of this.#openSockets) socket.destroy(reset())
  }

  get #clientName(): string {
    return `clients-${this.#generation}`
  }

  /** Sets the clients' network delay. Must be repeated, because `heal` and a new cluster reset the delay. */
  #applyDelay(): void {
    if (this.#delayMs === 0) return
    for (let generation = 0; generation <= this.#generation; generation++) {
      this.#site.cluster.addClient(`clients-${generation}`)
      this.#site.cluster.delay(`clients-${generation}`, this.#delayMs)
    }
  }

  #connect(hostname: string, done: Parameters<Connect>[1]): void {
    const [host = ''] = hostname.split('.')
    this.#site.world.after(1 + 2 * this.#delayMs, () => {
      if (!this.#isDown) this.#applyDelay()
      const socket =
        host === 'proxy'
          ? this.#toProxy()
          : this.#toNode(this.#clientName, host === 'balancer' ? this.healthy : [host])
      if (socket === undefined)
        done(Object.assign(new Error(`connect ECONNREFUSED ${hostname}`), { code: 'ECONNREFUSED' }))
      else done(null, Object.assign(socket, { ref: () => socket, unref: () => socket }))
    })
  }

  /** Connects to a random one of these nodes that accepts the connection. */
  #toNode(name: string, candidates: readonly string[]): Duplex | undefined {
    for (const node of this.#isDown ? [] : this.#random.shuffled(candidates)) {
      const socket = this.#site.cluster.connect(name, node, restProtocol)
      if (socket === undefined) continue
      this.#openSockets.add(socket)
      return socket.once('close', () => this.#openSockets.delete(socket))
    }
    return undefined
  }

  #toProxy(): Duplex {
    const generation = this.#generation
    const connection = new Connection(
      {
        world: this.#site.world,
        delayMs: () => 0.5 + this.#delayMs,
        isCut: () => this.#isSilent && generation !== this.#generation,
        isPaused: () => false,
        shouldLoseResponse: () => false,
      },
      () => {},
    )
    this.#proxyConnections.push(connection)
    this.#proxy.emit('connection', connection.serverSocket)
    return connection.clientSocket
  }

  /**
   * Acts as the proxy: picks a random node for each request, buffers and compresses ordinary responses, and
   * cuts streams after `maxStreamMs`.
   */
  #forward(request: http.IncomingMessage, response: http.ServerResponse): void {
    const fail = () => {
      if (response.headersSent) response.destroy()
      else response.writeHead(502, { 'content-type': 'text/html' }).end('<h1>Bad Gateway</h1>')
    }
    const socket = this.#toNode('proxy', this.healthy)
    if (socket === undefined) {
      fail()
      return
    }
    const { method, url: path, headers } = request
    const onward = http.request({ method, path, headers, createConnection: () => socket }, (answer) => {
      const { 'content-length': _, 'transfer-encoding': __, connection: ___, ...fields } = answer.headers
      const status = answer.statusCode ?? 502
      if (fields['content-type']?.startsWith('text/event-stream')) {
        answer.on('error', fail).pipe(response.writeHead(status, fields))
        return this.#site.world.after(maxStreamMs, () => response.destroy())
      }
      answer.toArray().then((chunks) => {
        const body = Buffer.concat(chunks)
        // A request without Accept-Encoding allows every coding (RFC 9110, 12.5.3).
        if (body.length < minCompressedBytes || 'accept-encoding' in headers)
          response.writeHead(status, fields).end(body)
        else response.writeHead(status, { ...fields, 'content-encoding': 'gzip' }).end(gzipSync(body))
      }, fail)
    })
    response.once('close', () => socket.destroy())
    request.pipe(onward.on('error', fail))
  }
}

function reset(): Error {
  return Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' })
}
