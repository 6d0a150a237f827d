// Connects Fastify's routes to `DirectResponse`. Fastify only serializes the value that a handler passes to
// `reply.send`, and `DirectResponse` writes it.

import { Readable } from 'node:stream'
import type { FastifyInstance, FastifyReply } from 'fastify'
import type { Reservation } from '../../budget/reservation.ts'
import { contentTypeByFormat } from '../codec/operation-bodies.ts'
import { routeTemplateOf } from '../codec/url.ts'
import { type ChunkSource, chunkSourceOf, DirectResponse } from './direct-response.ts'
import type { ResponseContext } from './response-context.ts'

declare module 'fastify' {
  interface FastifyRequest {
    /** The object that writes this request's response. */
    direct: DirectResponse
  }
}

/**
 * Adds the hooks that give each request its `DirectResponse`. This must be called before any other hook is
 * added.
 */
export function addResponseHooks(app: FastifyInstance, responseContext: ResponseContext): void {
  app.decorateRequest('direct')
  app.addHook('onRequest', (request, reply, done) => {
    const { url } = request.routeOptions
    request.direct = createDirectResponse(reply, responseContext)
    request.direct.route = url === undefined || request.is404 ? 'none' : routeTemplateOf(url)
    done()
  })
  // This hook sends the response through `DirectResponse`. It never calls Fastify's `done` callback, because
  // Fastify would then write the response a second time.
  app.addHook<Payload>('onSend', (_request, reply, payload) => sendPayload(reply, payload))
  app.setErrorHandler((error, _request, reply) => hijackResponse(reply).sendError(error))
}

/** The argument of `reply.send` after Fastify has serialized it. Only the files of `/docs` are streams. */
type Payload = Readable | Buffer | string | undefined

function sendPayload(reply: FastifyReply, payload: Payload = ''): void {
  if (payload instanceof Readable) void sendChunks(reply, chunkSourceOf(payload))
  else if (reply.statusCode === 304) hijackResponse(reply).sendHead(304, responseHeaders(reply))
  else {
    const body = typeof payload === 'string' ? Buffer.from(payload) : payload
    hijackResponse(reply).send(reply.statusCode, responseHeaders(reply.removeHeader('content-length')), body)
  }
}

/** Like `reply.send`, for a body that is streamed in chunks. Never rejects. */
export function sendChunks(reply: FastifyReply, source: ChunkSource): Promise<void> {
  return hijackResponse(reply).sendChunks(reply.statusCode, responseHeaders(reply), source)
}

/** Returns the common headers, and the headers that the handler has set. */
function responseHeaders(reply: FastifyReply): string[] {
  const headerList = reply.request.direct.commonHeaders()
  if (!reply.hasHeader('cache-control')) headerList.push('Cache-Control', 'no-store')
  for (const [name, value] of Object.entries(reply.getHeaders())) headerList.push(name, String(value))
  return headerList
}

/**
 * Creates the `DirectResponse` for a request. Once the `onRequest` hook has run, callers must use
 * `request.direct` instead.
 */
export function createDirectResponse(
  { request, raw: response }: FastifyReply,
  responseContext: ResponseContext,
): DirectResponse {
  const { id, originalUrl: url, raw: message } = request
  return new DirectResponse(responseContext, { message, response, url, route: undefined }, id)
}

/**
 * Tells Fastify to send nothing for this request, and returns the `DirectResponse` with which the caller
 * responds instead. Headers that the handler has already set on `reply` are not sent with it.
 */
export function hijackResponse(reply: FastifyReply): DirectResponse {
  return reply.hijack().request.direct
}

/**
 * Encodes a large result as JSON, and sets the memory reservation to the encoded size. It returns bytes
 * instead of a string to halve the memory: a socket that is given a string keeps both the string and its
 * encoded bytes until the client has read the response.
 */
export function encodeJsonResult(reply: FastifyReply, result: object, reservation: Reservation): Buffer {
  const body = Buffer.from(JSON.stringify(result))
  reservation.forceResize(body.length)
  reply.type(contentTypeByFormat.json)
  return body
}
