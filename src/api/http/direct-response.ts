// The response to one request: its headers, its log line and span, and how an error becomes a response. Every request has one.

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { WriteTiming } from '../../node/node-api.ts'
import type { TrivetError } from '../../protocol/errors.ts'
import { headers } from '../../protocol/rest.ts'
import type { Permit } from '../../service/permit.ts'
import type { Reply } from '../../service/reply.ts'
import type { Outcome } from '../../store/model/types.ts'
import { RequestSpan } from '../metrics/request-span.ts'
import { hasUnreadBody, respondUnread } from './body.ts'
import { ClientGone } from './connections.ts'
import { type AnyResponse, FastResponse } from './fast-connection.ts'
import type { AnyRequest } from './fast-request.ts'
import { asTrivetError, problemResponse } from './problem.ts'
import type { Responses } from './responses.ts'

/**
 * Answers up to this size, in bytes, are sent as one text with their head, because Node passes that on faster than two
 * pieces.
 */
const inlineBytes = 4096

type Request = {
  readonly message: AnyRequest
  readonly response: AnyResponse
  /** The request target as the log shows it: as it was sent, unless it may contain a secret. */
  readonly url: string
  /** The route as metrics and traces name it; undefined for a request of no route, or of one that Fastify counts. */
  readonly route: string | undefined
}

/** Handlers set the fields that become headers, and then send it once. */
export class DirectResponse {
  readonly #responses: Responses
  readonly #began = performance.now()
  readonly id: string
  readonly url: string
  /** Set where the node runs with OpenTelemetry, unless the route is open to all. */
  span: RequestSpan | undefined = undefined
  readonly #route: string | undefined
  readonly message: AnyRequest
  readonly response: AnyResponse
  /** Set once the request is authorized. */
  permit: Permit | undefined = undefined
  /** The revision of the state that the response was made at, where that is not the current one. */
  revision: number | undefined = undefined
  /** How long each phase of the request's write took. */
  timing: WriteTiming | undefined = undefined
  /** Whether the write was a retry. */
  isReplayed = false
  /** Whether an operation of a batch would have got a 503 by itself. */
  isUnavailable = false

  constructor(responses: Responses, { message, response, url, route }: Request, id = responses.nextId()) {
    this.#responses = responses
    this.id = id
    this.url = url
    this.#route = route
    this.message = message
    this.response = response
    if (route !== undefined) this.beginSpan(route)
  }

  beginSpan(route: string): void {
    this.span = RequestSpan.begin(this.message, { route, node: this.#responses.node })
  }

  /** The name of the token that asks, for the log. */
  get token(): string | undefined {
    return this.permit?.token.name
  }

  /** Notes the headers for a write, and returns its outcome. Throws a refusal. */
  unwrap<Type extends Outcome['type']>(write: Reply<Type>): Extract<Outcome, { type: Type }> {
    this.revision = write.revision
    this.timing = write.timing
    this.isReplayed = write.replayed
    return write.unwrap()
  }

  /** The headers that every response has, as names and values in turn, for a handler to add its own. `Cache-Control` is missing. */
  head(): string[] {
    const list = this.#responses.flatHeaders(this.id, this.message, this.revision)
    if (this.timing !== undefined) list.push('Server-Timing', timingText(this.timing))
    if (this.isReplayed) list.push(headers.replayed, 'true')
    if (this.permit?.mode === 'stale') list.push(headers.stale, 'true')
    return list
  }

  /** Sends the response. A text must be ASCII, because its length is taken for its number of bytes. */
  send(status: number, list: string[], body: Uint8Array | string): void {
    const { message, response } = this
    if (!(response instanceof FastResponse) && hasUnreadBody(message)) {
      respondUnread(message, response, { status, headers: list, body })
    } else {
      list.push('Content-Length', String(body.length))
      this.#writeHead(status, list)
      if (typeof body === 'string') response.end(body, 'latin1')
      else if (body.length > inlineBytes) response.end(body)
      else response.end(Buffer.from(body.buffer, body.byteOffset, body.length).toString('latin1'), 'latin1')
    }
    this.#sent(status)
  }

  /** Sends a success. Asks for the next piece only when the socket has taken the last one. No piece may be empty. */
  async sendPieces(list: string[], pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const { response } = this
    // `node:http` adds the header itself, unless the client speaks HTTP/1.0.
    if (response instanceof FastResponse) list.push('Transfer-Encoding', 'chunked')
    this.#writeHead(200, list)
    this.#sent(200)
    try {
      for await (const piece of pieces) {
        const failure = await new Promise((done) => response.write(piece, done))
        if (failure) throw new ClientGone()
      }
    } catch (thrown) {
      // The status has left, so only a broken connection can tell the client.
      response.destroy()
      if (!(thrown instanceof ClientGone)) this.#responses.log.failed(this, asTrivetError(thrown))
    }
    response.end()
  }

  /** Answers a HEAD whose value was not read. */
  sendSize(list: string[], size: number): void {
    list.push('Content-Length', String(size))
    this.#writeHead(200, list)
    this.response.end()
    this.#sent(200)
  }

  /** Answers that the client already has the newest value (304). */
  sendNotModified(list: string[]): void {
    this.#writeHead(304, list)
    this.response.end()
    this.#sent(304)
  }

  /** Answers with the problem document of a thrown error. `more`: further headers, as names and values in turn. */
  fail(thrown: unknown, more: readonly string[] = []): void {
    const error = this.caught(thrown)
    if (error === undefined) return
    const { list, body } = problemResponse(error)
    this.send(error.status, [...this.head(), ...list, ...more], body)
  }

  /** The same, and closes the connection, because the bytes that follow may not be a request. */
  failAndClose(thrown: unknown, message: IncomingMessage, response: ServerResponse): void {
    const error = this.caught(thrown)
    if (error === undefined) return
    const { list, body } = problemResponse(error)
    respondUnread(message, response, { status: error.status, headers: [...this.head(), ...list], body })
    this.#sent(error.status)
  }

  /**
   * Counts and logs a thrown error, and returns the error to answer with. Undefined when the client has gone: then
   * nothing is left to do. An unexpected error is logged with its stack, which the response does not show.
   */
  caught(thrown: unknown): TrivetError | undefined {
    const { log, metrics } = this.#responses
    if (thrown instanceof ClientGone) {
      log.clientGone(this)
      this.span?.abandoned()
      this.response.destroy()
      return undefined
    }
    const error = asTrivetError(thrown)
    metrics.failed(error.code)
    log.failed(this, error)
    this.span?.refused(error)
    return error
  }

  /** Returns all common headers for a response that the caller writes now, and logs that response. */
  handOver(status: number): readonly string[] {
    const list = this.head()
    if (this.#isLast(status)) list.push('Connection', 'close')
    this.#sent(status)
    return list
  }

  /** Whether the connection ends with this response. A load balancer can send a client to another node only when it connects again. */
  #isLast(status: number): boolean {
    return status === 503 || this.isUnavailable || this.#responses.draining
  }

  #writeHead(status: number, list: string[]): void {
    if (this.#isLast(status)) list.push('Connection', 'close')
    this.response.writeHead(status, list)
  }

  /**
   * Counts the response under its route, with the time until the operating system has taken its last byte. Counts nothing
   * when the client has gone.
   */
  count(): void {
    const { headersSent, socket } = this.response
    const route = this.#route
    if (!headersSent || route === undefined) return
    if (socket === null || socket.writableLength === 0) this.#took(route)
    else this.response.once('close', () => this.#took(route))
  }

  #took(route: string): void {
    const { statusCode: status } = this.response
    const { method = '' } = this.message
    this.#responses.metrics.took({ method, route, status }, performance.now() - this.#began)
  }

  #sent(status: number): void {
    const { log } = this.#responses
    if (log.logsAll) log.responded(this, status)
    if (this.span === undefined) return
    if (this.timing !== undefined) this.span.wrote(this.timing)
    this.span.responded(status)
  }
}

/** The value of the `Server-Timing` header. */
function timingText(timing: WriteTiming): string {
  return (
    `forward;dur=${milliseconds(timing.forward)}, queue;dur=${milliseconds(timing.queue)}, ` +
    `fsync;dur=${milliseconds(timing.fsync)}, quorum;dur=${milliseconds(timing.quorum)}, ` +
    `apply;dur=${milliseconds(timing.apply)}`
  )
}

function milliseconds(duration: number): number {
  return Math.round(duration * 1000) / 1000
}
