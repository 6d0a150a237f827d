// What all responses have in common: their headers, and how an error becomes one. Writes Fastify's; `direct-response.ts` the others.

import { randomBytes } from 'node:crypto'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { WriteTiming } from '../../node/node-api.ts'
import type { TrivetError } from '../../protocol/errors.ts'
import { headers, problemType } from '../../protocol/rest.ts'
import type { Reply } from '../../service/reply.ts'
import type { Status } from '../../service/status.ts'
import type { Outcome } from '../../store/model/types.ts'
import type { Metrics } from '../metrics/metrics.ts'
import type { LoggedRequest, RequestLog } from '../metrics/request-log.ts'
import { traceOf } from '../metrics/request-span.ts'
import { hasUnreadBody, respondUnread } from './body.ts'
import { ClientGone } from './connections.ts'
import { corsHeaders, type Origins } from './cors.ts'
import type { AnyRequest } from './fast-request.ts'
import { asTrivetError, phraseOf, problemHeaders, problemOf } from './problem.ts'

/** Sets the revision of the state that the response was made at, where that is not the current one. */
export function setRevision(reply: FastifyReply, revision: number): void {
  reply.header(headers.revision, String(revision))
}

/** Reports how long each phase of a write took. */
export function setTiming(reply: FastifyReply, timing: WriteTiming): void {
  reply.header('Server-Timing', timingText(timing))
  reply.request.span?.wrote(timing)
}

/** Sets the headers for a write, and returns its outcome. Throws a refusal. */
export function unwrap<Type extends Outcome['type']>(
  reply: FastifyReply,
  write: Reply<Type>,
): Extract<Outcome, { type: Type }> {
  setRevision(reply, write.revision)
  setTiming(reply, write.timing)
  if (write.replayed) reply.header(headers.replayed, 'true')
  return write.unwrap()
}

/** The value of the `Server-Timing` header. */
export function timingText(timing: WriteTiming): string {
  return (
    `forward;dur=${milliseconds(timing.forward)}, queue;dur=${milliseconds(timing.queue)}, ` +
    `fsync;dur=${milliseconds(timing.fsync)}, quorum;dur=${milliseconds(timing.quorum)}, ` +
    `apply;dur=${milliseconds(timing.apply)}`
  )
}

function milliseconds(duration: number): number {
  return Math.round(duration * 1000) / 1000
}

// Lower case, because `reply.hasHeader` must find what a handler has set.
const revisionHeader = headers.revision.toLowerCase()

/**
 * Headers of a success that must not stay on an error. `connection` is among them because Fastify closes the connection
 * after a body that failed, while `hasUnreadBody` decides that here.
 */
const successHeaders = ['etag', 'content-security-policy', 'x-content-type-options', 'connection'] as const

/** Counts requests of this process; the random part tells processes apart. */
function requestIds(): () => string {
  const process = randomBytes(5).toString('hex')
  let count = 0
  return () => {
    count += 1
    return `${process}-${count.toString(36)}`
  }
}

/** Completes answers with what every response needs. */
export class Responses {
  readonly #status: Status
  #draining = false
  readonly #origins: Origins
  readonly metrics: Metrics
  readonly nextId = requestIds()
  readonly log: RequestLog

  constructor(options: {
    readonly status: Status
    readonly log: RequestLog
    readonly origins: Origins
    readonly metrics: Metrics
  }) {
    this.#status = options.status
    this.log = options.log
    this.#origins = options.origins
    this.metrics = options.metrics
  }

  /** The id of the node that answers. */
  get node(): string {
    return this.#status.id
  }

  get draining(): boolean {
    return this.#draining
  }

  /** From now on every response tells its client to use another node. */
  drain(): void {
    this.#draining = true
  }

  /** Sets the headers that every response has. */
  stamp(request: FastifyRequest, reply: FastifyReply): void {
    const { leader } = this.#status
    reply.header('trivet-node', this.#status.id)
    if (leader !== undefined) reply.header('trivet-leader', leader)
    reply.header('trivet-request', request.id)
    if (!reply.hasHeader(revisionHeader)) reply.header(revisionHeader, String(this.#status.revision))
    reply.header('trivet-index', String(this.#status.index))
    if (!reply.hasHeader('cache-control')) reply.header('cache-control', 'no-store')
    const trace = traceOf(request)
    if (trace !== undefined) reply.header('traceparent', trace)
    if (this.#draining) reply.header('trivet-draining', 'true').header('connection', 'close')
    if (this.log.logsAll) this.log.responded(loggedOf(request), reply.statusCode)
    request.span?.responded(reply.statusCode)
  }

  /** Answers a request that reached no route. */
  failUnrouted(error: unknown, request: FastifyRequest, reply: FastifyReply): void {
    for (const [name, value] of corsHeaders(this.#origins, request.headers.origin)) reply.header(name, value)
    this.stamp(request, reply)
    this.fail(error, request, reply)
  }

  /**
   * Counts and logs a thrown error, and returns the error to answer with; undefined when the client has gone. An
   * unexpected error is logged with its stack, which the response does not show.
   */
  caught(thrown: unknown, logged: LoggedRequest): TrivetError | undefined {
    if (thrown instanceof ClientGone) {
      this.log.clientGone(logged)
      logged.span?.abandoned()
      return undefined
    }
    const error = asTrivetError(thrown)
    this.metrics.failed(error.code)
    this.log.failed(logged, error)
    logged.span?.refused(error)
    return error
  }

  /** Answers with the problem document of a thrown error. */
  fail(thrown: unknown, request: FastifyRequest, reply: FastifyReply): void {
    // Fastify reports this when a client goes before the first piece of a streamed body.
    const isCut = thrown instanceof Error && 'code' in thrown && thrown.code === 'ERR_STREAM_PREMATURE_CLOSE'
    const error = this.caught(
      isCut && request.socket.destroyed ? new ClientGone() : thrown,
      loggedOf(request),
    )
    if (error === undefined) {
      reply.hijack()
      return
    }
    for (const name of successHeaders) if (reply.hasHeader(name)) reply.removeHeader(name)
    reply.code(error.status).header('cache-control', 'no-store')
    for (const [name, value] of problemHeaders(error)) reply.header(name, value)
    reply.header('content-type', problemType)
    // As bytes, so that Fastify adds no charset to the type.
    const body = Buffer.from(JSON.stringify(problemOf(error)))
    if (!hasUnreadBody(request.raw)) {
      reply.send(body)
      return
    }
    this.stamp(request, reply)
    reply.removeHeader('connection').hijack()
    respondUnread(request.raw, reply.raw, {
      status: error.status,
      headers: Object.entries(reply.getHeaders()).flatMap(([name, value]) => [name, String(value)]),
      body,
    })
  }

  /** An error as the text of a whole HTTP/1.1 response that closes the connection, for bytes that were not a valid request. */
  refusalText(error: TrivetError): string {
    this.metrics.failed(error.code)
    const body = JSON.stringify(problemOf(error))
    const list = [
      ...pairsOf(this.flatHeaders(this.nextId())),
      ...problemHeaders(error),
      ['Cache-Control', 'no-store'],
      ['Content-Type', problemType],
      ['Date', new Date().toUTCString()],
      ['Content-Length', String(Buffer.byteLength(body))],
      ['Connection', 'close'],
    ]
    const head = list.map(([name, value]) => `${name}: ${value}\r\n`).join('')
    return `HTTP/1.1 ${error.status} ${phraseOf(error.status)}\r\n${head}\r\n${body}`
  }

  /**
   * The headers of every response that Fastify does not write, as names and values in turn. `Cache-Control` is missing:
   * each response sets its own. `revision`: of the state that the response was made at, where that is not the current one.
   */
  flatHeaders(id: string, message?: AnyRequest, revision = this.#status.revision): string[] {
    const { leader } = this.#status
    const list = [headers.node, this.#status.id, headers.request, id, headers.revision, String(revision)]
    list.push(headers.index, String(this.#status.index))
    if (leader !== undefined) list.push(headers.leader, leader)
    if (this.#origins.length > 0) list.push(...corsHeaders(this.#origins, message?.headers.origin).flat())
    const trace = message === undefined ? undefined : traceOf(message)
    if (trace !== undefined) list.push('traceparent', trace)
    if (this.#draining) list.push(headers.draining, 'true')
    return list
  }
}

/** What the log needs of a Fastify request. */
function loggedOf({ id, originalUrl: url, raw: message, permit, span }: FastifyRequest) {
  return { id, url, message, token: permit?.token.name, span }
}

/** Turns a flat list of names and values into pairs. */
function pairsOf(list: readonly string[]): readonly (readonly [string, string])[] {
  return Array.from({ length: list.length / 2 }, (_, at) => [list[2 * at] ?? '', list[2 * at + 1] ?? ''])
}
