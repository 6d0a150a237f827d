// Answers at a node's HTTP address while the node opens its data: it is alive, and not ready.

import { once } from 'node:events'
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { http } from '../../api/http/node-http.ts'
import { problemResponse } from '../../api/http/problem.ts'
import { waitStep } from '../../node/diagnosis/steps.ts'
import { type Finding, findingLine } from '../../protocol/diagnosis.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { headers } from '../../protocol/rest.ts'
import type { Clock } from '../../runtime/clock.ts'
import { type Logger, readTls, type TlsFiles } from '../../service/listening.ts'
import { type Address, claimPort } from '../../threads/shared-port.ts'

export type OpeningStatus = {
  /** A sentence that says how far the node is. It names no path, because everybody may read it. */
  readonly summary: string
  readonly bytesRead: number
  readonly livenessFailure: string | undefined
}

export type ProbeServerOptions = {
  readonly id: string
  readonly address: Address
  readonly tls: TlsFiles | undefined
  readonly reusePort: boolean
  readonly status: () => OpeningStatus
  readonly clock: Pick<Clock, 'after' | 'monotonic'>
  readonly logger: Logger
}

/** Beyond this number the oldest connection is closed, so that idle clients cannot lock out a probe. */
const maxConnections = 256

/** A connection carries one request, and ends after this many milliseconds at the latest. */
const connectionLifetimeMs = 15_000

/** As much as the REST server accepts, so that a request with a long key is told to retry too. */
const maxHeaderSize = 64 * 1024

export class ProbeServer {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #acceptedCount = 0

  /** Rejects if the address or the TLS files cannot be used. */
  static async listen(options: ProbeServerOptions): Promise<ProbeServer> {
    const { address, tls, reusePort, logger } = options
    const server =
      tls === undefined
        ? http.createServer({ maxHeaderSize })
        : https.createServer({ maxHeaderSize, ...(await readTls(tls)), minVersion: 'TLSv1.2' })
    const probeServer = new ProbeServer(server, options)
    await claimPort(address, () => once(server.listen({ ...address, reusePort }), 'listening'))
    server.on('error', (error) => logger.warn({ err: error }, 'could not accept a connection'))
    return probeServer
  }

  private constructor(server: Server, options: ProbeServerOptions) {
    this.#server = server
    // `close` would end the connections that have not sent their request yet.
    server.closeIdleConnections = () => {}
    server.on('connection', (socket) => this.#track(socket, options))
    server.on('checkContinue', (request, response) => respond(request, response, options).end())
    server.on('request', (request, response) => {
      respond(request, response, options)
      // Closing with an unread body would reset the connection, and a write's outcome would seem unknown.
      request.resume().once('end', () => response.end())
    })
  }

  /** Stops listening. Accepted connections still get their response. */
  async close(): Promise<void> {
    // The system resets the connections that wait for a closed listener, so accept them first.
    for (let turns = 0, count = -1; turns < maxConnections && count !== this.#acceptedCount; turns++) {
      count = this.#acceptedCount
      // Only two turns are sure to include a poll of the listener.
      await nextTurn()
      await nextTurn()
    }
    this.#server.close()
  }

  #track(socket: Socket, { clock }: ProbeServerOptions): void {
    this.#acceptedCount += 1
    const [oldest] = this.#sockets.add(socket)
    if (oldest !== undefined && this.#sockets.size > maxConnections) this.#sockets.delete(oldest.destroy())
    const cancelTimer = clock.after(connectionLifetimeMs, () => socket.destroy())
    socket.once('close', () => {
      cancelTimer()
      this.#sockets.delete(socket)
    })
  }
}

function respond(
  { method, url = '' }: IncomingMessage,
  response: ServerResponse,
  { id, status }: ProbeServerOptions,
): ServerResponse {
  const asksLiveness = (method === 'GET' || method === 'HEAD') && url.split('?')[0] === '/livez'
  const { code, headerList, body } = asksLiveness ? livenessOf(status()) : refusalOf(id, status())
  const framing = ['Content-Length', String(body.length), 'Connection', 'close']
  response.writeHead(code, [headers.node, id, ...headerList, ...framing]).write(body)
  return response
}

type Answer = ReturnType<typeof problemResponse> & { readonly code: number }

function livenessOf({ livenessFailure }: OpeningStatus): Answer {
  if (livenessFailure === undefined) {
    const headerList = ['Cache-Control', 'no-store', 'Content-Type', 'application/json; charset=utf-8']
    return { code: 200, headerList, body: Buffer.from(JSON.stringify({ status: 'ok' })) }
  }
  const error = new TrivetError('not-ready', `The node is unhealthy: ${livenessFailure}`)
  return { code: error.status, ...problemResponse(error, { reasons: [livenessFailure] }) }
}

function refusalOf(id: string, { summary, bytesRead }: OpeningStatus): Answer {
  const steps = [waitStep('Wait, or use another node.')]
  const finding: Finding = { problem: 'repairing', members: [id], summary, steps }
  const error = new TrivetError('not-ready', `The node is not ready: ${summary}`)
  const progress = { step: 'opening', bytes: bytesRead }
  const details = { reasons: [findingLine(finding)], findings: [finding], progress }
  return { code: error.status, ...problemResponse(error, details) }
}
