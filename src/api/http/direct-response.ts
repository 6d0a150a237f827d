// Writes the response to one request, whichever handler serves it: the headers, and the body or an error. It
// also writes the request's log line, span and metrics.

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Reservation } from '../../budget/reservation.ts'
import type { WriteTiming } from '../../node/node-api.ts'
import type { TrivetError } from '../../protocol/errors.ts'
import { slowRequestMs } from '../../protocol/request-counts.ts'
import { headers } from '../../protocol/rest.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Permit } from '../../service/permit.ts'
import type { Reply } from '../../service/reply.ts'
import { maxTimedBytes, waitsOf } from '../../service/slow-requests.ts'
import type { Outcome } from '../../store/model/outcomes.ts'
import { hasUnreadBody, respondAndDrainBody } from './body.ts'
import { ClientGone } from './connections.ts'
import { type AnyResponse, FastResponse } from './fast-connection.ts'
import type { AnyRequest } from './fast-request.ts'
import { asTrivetError, problemResponse } from './problem.ts'
import { RequestSpan } from './request-span.ts'
import type { ResponseContext } from './response-context.ts'

/**
 * A body of up to this many bytes is sent in one string with the response head, because Node writes one
 * string faster than two chunks.
 */
const maxBodyBytesSentWithHead = 4096

type RequestWithRoute = {
  readonly message: AnyRequest
  readonly response: AnyResponse
  /** The request target for the log: as the client sent it, but without parts that may contain a secret. */
  readonly url: string
  readonly route: string | undefined
}

/**
 * A response body that is produced chunk by chunk. It is an object with functions instead of an async
 * generator, because a suspended generator would keep its last chunk in memory after the chunk was sent.
 */
export type ChunkSource = {
  /**
   * Returns the next non-empty chunk, or undefined at the end. It may resize `reservation`. While it waits,
   * it may call `sendKeepAlive` with bytes that clients ignore.
   */
  readonly next: (sendKeepAlive: (bytes: Uint8Array) => void) => Promise<Uint8Array | undefined>
  /** Called once, however the body ends, and never while `next` is running. */
  readonly close?: () => Promise<unknown>
  /**
   * The memory reservation for the current chunk. The memory stays reserved until the socket has accepted the
   * chunk.
   */
  readonly reservation?: Reservation
}

export function chunkSourceOf(source: AsyncIterable<Uint8Array>): ChunkSource {
  const iterator = source[Symbol.asyncIterator]()
  return { next: async () => (await iterator.next()).value, close: async () => iterator.return?.() }
}

/**
 * The response to one request. A handler sets the fields that become headers, and then sends the response
 * once.
 */
export class DirectResponse {
  readonly #responseContext: ResponseContext
  readonly #startedAt = performance.now()
  readonly requestId: string
  readonly url: string
  /**
   * The request's trace span. Undefined if the node runs without OpenTelemetry, or if the route needs no
   * token.
   */
  span: RequestSpan | undefined = undefined
  /**
   * The route's name in metrics and traces. If it is undefined, the response is left out of the duration
   * metrics.
   */
  route: string | undefined
  readonly message: AnyRequest
  readonly response: AnyResponse
  #permit: Permit | undefined = undefined
  /** The whole milliseconds until the request was authorized, and from then until its body had arrived. */
  #authorizationMs = 0
  #bodyMs = 0
  #bodyBytes = 0
  /** Whether the request should be quick if it is small, so that it counts for the alert on slow requests. */
  isTimed = false
  /** What the log says about a slow batch or transaction, whose permit names no store. */
  contents:
    | { readonly store: string | undefined; readonly operationCount: number; readonly barrierMs?: number }
    | undefined = undefined
  /**
   * The value of the header `Trivet-Revision`. A handler sets it if it has read or written at a specific
   * revision. By default the header has the node's current revision.
   */
  revision: number | undefined = undefined
  /**
   * The node's revision before the request has read anything. Writes may be applied during a read, so `revision`
   * can be later than what the response shows. Undefined if `revision` is exact.
   */
  startRevision: number | undefined = undefined
  /** How long each phase of the request's write took. */
  writeTiming: WriteTiming | undefined = undefined
  /** Whether the request repeated an earlier write, and so got that write's stored outcome. */
  isReplayed = false
  /** Whether the connection closes after this response. */
  closesConnection = false

  constructor(
    responseContext: ResponseContext,
    { message, response, url, route }: RequestWithRoute,
    requestId = responseContext.nextRequestId(),
  ) {
    this.#responseContext = responseContext
    this.requestId = requestId
    this.url = url
    this.route = route
    this.message = message
    this.response = response
  }

  /** Set once the request is authorized. */
  get permit(): Permit | undefined {
    return this.#permit
  }

  set permit(permit: Permit | undefined) {
    this.#permit = permit
    this.startRevision = this.#responseContext.revision
    this.#authorizationMs = this.#elapsedMs
  }

  onBodyRead(bytes: number): void {
    this.#bodyBytes = bytes
    this.#bodyMs = this.#elapsedMs - this.#authorizationMs
  }

  get #elapsedMs(): number {
    return Math.round(performance.now() - this.#startedAt)
  }

  beginSpan(): void {
    const { route, message } = this
    if (route !== undefined)
      this.span = RequestSpan.begin(message, { route, node: this.#responseContext.nodeId })
  }

  /** The name of the request's token, for the log. */
  get tokenName(): string | undefined {
    return this.permit?.token.name
  }

  /**
   * Copies a write's revision, timing and replay flag into this response, and returns the write's outcome.
   * Throws if the write was refused.
   */
  recordWriteAndGetOutcome<Type extends Outcome['type']>(
    writeReply: Reply<Type>,
  ): Extract<Outcome, { type: Type }> {
    this.revision = writeReply.revision
    this.writeTiming = writeReply.timing
    this.isReplayed = writeReply.replayed
    const outcome = writeReply.unwrap()
    this.startRevision = undefined
    return outcome
  }

  /**
   * Returns the headers that all responses have, as alternating names and values. The handler must add
   * `Cache-Control` and its other headers to the list.
   */
  commonHeaders(): string[] {
    const { revision = this.#responseContext.revision, startRevision = revision } = this
    const headerList = this.#responseContext.commonHeaders(this.requestId, this.message, revision)
    if (startRevision !== revision) headerList.push(headers.startRevision, String(startRevision))
    if (this.writeTiming !== undefined) headerList.push('Server-Timing', formatServerTiming(this.writeTiming))
    if (this.isReplayed) headerList.push(headers.replayed, 'true')
    if (this.permit?.mode === 'stale') headerList.push(headers.stale, 'true')
    return headerList
  }

  /** Sends the response. A string body must be ASCII, because its length is used as its number of bytes. */
  send(status: number, headerList: string[], body: Uint8Array | string): void {
    const { message, response } = this
    if (!(response instanceof FastResponse) && hasUnreadBody(message)) {
      respondAndDrainBody(message, response, { status, headers: headerList, body })
    } else {
      headerList.push('Content-Length', String(body.length))
      this.#writeHead(status, headerList)
      if (typeof body === 'string') response.end(body, 'latin1')
      else if (body.length > maxBodyBytesSentWithHead) response.end(body)
      else response.end(asBuffer(body).toString('latin1'), 'latin1')
    }
    this.#logAndCountResponse(status, body.length)
  }

  /**
   * Streams a body with backpressure: requests the next chunk only when the socket has accepted the previous
   * one. The head is sent with the first chunk, so an earlier error still gets a proper error response. Never
   * rejects.
   */
  async sendChunks(status: number, headerList: string[], source: ChunkSource): Promise<void> {
    const { response } = this
    // On the fast path, this class must announce the chunked encoding itself. On the normal path, `node:http`
    // adds that header, unless the client speaks HTTP/1.0.
    if (response instanceof FastResponse) headerList.push('Transfer-Encoding', 'chunked')
    try {
      let hasMore = true
      while (hasMore) hasMore = await this.#sendChunk(status, headerList, source)
      response.end()
      this.#recordDurationWhenFlushed()
    } catch (thrown) {
      if (response.headersSent) this.#abortConnection(thrown)
      else this.sendError(thrown)
    }
    await source
      .close?.()
      .catch((thrown) => this.#responseContext.requestLog.logFailure(this, asTrivetError(thrown)))
  }

  /**
   * Sends one chunk, and returns false at the end of the body. This code is not inlined in the caller's loop,
   * because a variable there would keep the sent chunk in memory while the next chunk is produced.
   */
  async #sendChunk(
    status: number,
    headerList: string[],
    { next, reservation }: ChunkSource,
  ): Promise<boolean> {
    const { response } = this
    const { socket } = this.message
    if (socket.destroyed) throw new ClientGone()
    reservation?.forceResize(0)
    const sendKeepAlive = (bytes: Uint8Array): void => {
      if (response.headersSent && !socket.destroyed && socket.writableLength === 0)
        response.write(bytes, () => {})
    }
    const chunk = await (reservation?.keepReservedDuring(next(sendKeepAlive)) ?? next(sendKeepAlive))
    reservation?.forceResize(chunk?.length ?? 0)
    if (socket.destroyed) throw new ClientGone()
    if (!response.headersSent) {
      this.#writeHead(status, headerList)
      this.#logAndEndSpan(status, chunk?.length ?? 0)
    }
    if (chunk === undefined) return false
    const { promise, resolve } = Promise.withResolvers<unknown>()
    // Wait until the socket has accepted the chunk, or has closed. After a close, `node:http` may never call
    // the write's callback.
    socket.once('close', resolve)
    response.write(chunk, resolve)
    const writeFailure = await promise
    socket.off('close', resolve)
    if (writeFailure) throw new ClientGone()
    return true
  }

  /**
   * Handles an error in the middle of a streamed body by destroying the connection. The success status is
   * already sent, so only a broken connection can tell the client that the body is incomplete.
   */
  #abortConnection(thrown: unknown): void {
    this.response.destroy()
    this.response.end()
    if (thrown instanceof ClientGone) return
    const error = asTrivetError(thrown)
    this.#responseContext.metrics.countError(error)
    this.#responseContext.requestLog.logFailure(this, error)
  }

  /** Sends a response without a body: a 304, or the response to a HEAD request whose value was not read. */
  sendHead(status: number, headerList: string[]): void {
    this.#writeHead(status, headerList)
    this.response.end()
    this.#logAndCountResponse(status)
  }

  /**
   * Responds with the problem document (RFC 9457) for a thrown error. `extraHeaders` has alternating names
   * and values.
   */
  sendError(thrown: unknown, extraHeaders: readonly string[] = []): void {
    const error = this.reportError(thrown)
    if (error === undefined) return
    const { headerList, body } = problemResponse(error)
    this.send(error.status, [...this.commonHeaders(), ...headerList, ...extraHeaders], body)
  }

  /** Like `sendError`, but also closes the connection, because the bytes that follow may not be a request. */
  sendErrorAndClose(thrown: unknown, message: IncomingMessage, response: ServerResponse): void {
    const error = this.reportError(thrown)
    if (error === undefined) return
    const { headerList, body } = problemResponse(error)
    respondAndDrainBody(message, response, {
      status: error.status,
      headers: [...this.commonHeaders(), ...headerList],
      body,
    })
    this.#logAndCountResponse(error.status)
  }

  /**
   * Counts and logs a thrown error, and returns the error to respond with. Returns undefined if the client
   * has disconnected, and the caller then has nothing left to do. An unexpected error is logged with its
   * stack, which the response does not show.
   */
  reportError(thrown: unknown): TrivetError | undefined {
    const { requestLog, metrics } = this.#responseContext
    if (thrown instanceof ClientGone) {
      requestLog.logDisconnect(this)
      this.#checkDuration(0)
      this.span?.endAbandoned()
      this.response.destroy()
      return undefined
    }
    const error = asTrivetError(thrown)
    metrics.countError(error)
    requestLog.logFailure(this, error)
    this.span?.recordError(error)
    return error
  }

  #writeHead(status: number, headerList: string[]): void {
    // If this node cannot serve or is shutting down, the connection closes. That lets a load balancer move
    // the client to another node, which it can do only when the client reconnects.
    if (status === 503 || this.closesConnection || this.#responseContext.isDraining)
      headerList.push('Connection', 'close')
    this.response.writeHead(status, headerList)
  }

  #logAndCountResponse(status: number, responseBytes = 0): void {
    this.#logAndEndSpan(status, responseBytes)
    this.#recordDurationWhenFlushed()
  }

  /**
   * Records the response's duration under its route. The duration ends when the operating system has accepted
   * the last byte.
   */
  #recordDurationWhenFlushed(): void {
    const { route, response } = this
    if (route === undefined) return
    if (response.socket === null || response.socket.writableLength === 0) this.#recordDuration(route)
    else response.once('close', () => this.#recordDuration(route))
  }

  #recordDuration(route: string): void {
    const { statusCode: status } = this.response
    const { method = '' } = this.message
    this.#responseContext.metrics.recordDuration(
      { method, route, status },
      performance.now() - this.#startedAt,
    )
  }

  /** Logs and counts a slow request. The time ends when the response begins, because the client sets the pace then. */
  #checkDuration(responseBytes: number): void {
    const { route, permit, contents } = this
    if (route === undefined || permit === undefined) return
    const { metrics, requestLog } = this.#responseContext
    const ms = this.#elapsedMs
    const bytes = this.#bodyBytes + responseBytes
    const barrier = this.#authorizationMs + (contents?.barrierMs ?? 0)
    const waits =
      ms > slowRequestMs ? waitsOf(ms, { barrier, body: this.#bodyMs, ...this.writeTiming }) : undefined
    // A client that sends its body slowly must not raise an alert.
    if (this.isTimed && bytes <= maxTimedBytes && waits?.waitedFor !== 'body')
      metrics.countTimed(waits?.waitedFor)
    if (waits === undefined) return
    requestLog.slowRequests.add(
      {
        operation: `${this.message.method} ${route}`,
        operations: contents?.operationCount ?? 1,
        store: permit.store || contents?.store,
        token: permit.token.name,
        bytes,
        ...waits,
        request: this.requestId,
      },
      performance.now(),
    )
  }

  /** Writes the log line and ends the span. */
  #logAndEndSpan(status: number, responseBytes: number): void {
    this.#checkDuration(responseBytes)
    const { requestLog } = this.#responseContext
    if (requestLog.logsEveryRequest) requestLog.logResponse(this, status)
    if (this.span === undefined) return
    if (this.writeTiming !== undefined) this.span.addWritePhases(this.writeTiming)
    this.span.endWithStatus(status)
  }
}

/** Formats the phases of a write for the `Server-Timing` header. */
function formatServerTiming(timing: WriteTiming): string {
  return (
    `forward;dur=${roundToMicroseconds(timing.forward)}, queue;dur=${roundToMicroseconds(timing.queue)}, ` +
    `fsync;dur=${roundToMicroseconds(timing.fsync)}, quorum;dur=${roundToMicroseconds(timing.quorum)}, ` +
    `apply;dur=${roundToMicroseconds(timing.apply)}`
  )
}

function roundToMicroseconds(durationMs: number): number {
  return Math.round(durationMs * 1000) / 1000
}
