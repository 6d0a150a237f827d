// A response on Node's own objects, for requests that bypass Fastify: its headers, its body, and how an error becomes a response.

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { TrivetError } from '../../protocol/errors.ts'
import { headers, problemType } from '../../protocol/rest.ts'
import type { Permit } from '../../service/permit.ts'
import type { Reply } from '../../service/reply.ts'
import type { Outcome } from '../../store/model/types.ts'
import { RequestSpan } from '../metrics/request-span.ts'
import { hasUnreadBody, respondUnread } from './body.ts'
import { type AnyResponse, FastResponse } from './fast-connection.ts'
import type { AnyRequest } from './fast-request.ts'
import { problemHeaders, problemOf } from './problem.ts'
import { type Responses, timingText } from './responses.ts'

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
  /** The route as metrics and traces name it; undefined for a request of no route. */
  readonly route: string | undefined
}

/** The response to one request. Handlers set the fields that become headers, and then send it once. */
export class DirectResponse {
  readonly #responses: Responses
  readonly #began = performance.now()
  readonly id: string
  readonly url: string
  readonly span: RequestSpan | undefined
  readonly #route: string | undefined
  readonly message: AnyRequest
  readonly response: AnyResponse
  /** Set once the request is authorized. */
  permit: Permit | undefined = undefined
  #write: Pick<Reply<never>, 'revision' | 'timing' | 'replayed'> | undefined = undefined

  constructor(responses: Responses, { message, response, url, route }: Request, id = responses.nextId()) {
    this.#responses = responses
    this.id = id
    this.url = url
    this.#route = route
    this.span = route === undefined ? undefined : RequestSpan.begin(message, { route, node: responses.node })
    this.message = message
    this.response = response
  }

  /** The name of the token that asks, for the log. */
  get token(): string | undefined {
    return this.permit?.token.name
  }

  /** Notes the headers for a write, and returns its outcome. Throws a refusal. */
  unwrap<Type extends Outcome['type']>(write: Reply<Type>): Extract<Outcome, { type: Type }> {
    this.#write = write
    return write.unwrap()
  }

  /** The headers that every response has, as names and values in turn, for a handler to add its own. `Cache-Control` is missing. */
  head(): string[] {
    const write = this.#write
    const list = this.#responses.flatHeaders(this.id, this.message, write?.revision)
    if (write !== undefined) list.push('Server-Timing', timingText(write.timing))
    if (write?.replayed === true) list.push(headers.replayed, 'true')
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

  /** Answers with the problem document of a thrown error. */
  fail(thrown: unknown): void {
    const error = this.caught(thrown)
    if (error !== undefined) this.send(error.status, this.#problemHead(error), problemBytes(error))
  }

  /** The same, and closes the connection, because the bytes that follow may not be a request. */
  failAndClose(thrown: unknown, message: IncomingMessage, response: ServerResponse): void {
    const error = this.caught(thrown)
    if (error === undefined) return
    const answer = { status: error.status, headers: this.#problemHead(error), body: problemBytes(error) }
    respondUnread(message, response, answer)
    this.#sent(error.status)
  }

  /**
   * Counts and logs a thrown error, and returns the error to answer with. Undefined when the client has gone: then
   * nothing is left to do.
   */
  caught(thrown: unknown): TrivetError | undefined {
    const error = this.#responses.caught(thrown, this)
    if (error === undefined) this.response.destroy()
    return error
  }

  #writeHead(status: number, list: string[]): void {
    if (this.#responses.draining) list.push('Connection', 'close')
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

  #problemHead(error: TrivetError): string[] {
    const list = this.head()
    list.push('Cache-Control', 'no-store', ...problemHeaders(error).flat(), 'Content-Type', problemType)
    return list
  }

  #sent(status: number): void {
    const { log } = this.#responses
    if (log.logsAll) log.responded(this, status)
    if (this.span === undefined) return
    if (this.#write !== undefined) this.span.wrote(this.#write.timing)
    this.span.responded(status)
  }
}

function problemBytes(error: TrivetError): Uint8Array {
  return Buffer.from(JSON.stringify(problemOf(error)))
}
