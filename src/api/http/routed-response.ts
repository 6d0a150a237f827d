// Gives each request of a route its `DirectResponse`. That makes the common headers and every error. Fastify writes only the
// successes, because it serializes them by their schemas and pipes streams.

import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Reply } from '../../service/reply.ts'
import type { Outcome } from '../../store/model/types.ts'
import type { App } from '../app.ts'
import { ClientGone } from './connections.ts'
import { DirectResponse } from './direct-response.ts'
import type { Responses } from './responses.ts'

declare module 'fastify' {
  interface FastifyRequest {
    direct: DirectResponse
  }
}

/** Must be called before any other hook is added. */
export function addResponses(app: App, responses: Responses): void {
  app.decorateRequest('direct')
  app.addHook('onRequest', (request, reply, done) => {
    request.direct = responseTo(reply, responses)
    done()
  })
  app.addHook('onSend', ({ direct }, reply, payload, done) => {
    const list = [...direct.handOver(reply.statusCode), 'Cache-Control', 'no-store']
    for (let at = 0; at < list.length; at += 2) {
      const name = list[at] ?? ''
      if (!reply.hasHeader(name)) reply.header(name, list[at + 1])
    }
    done(null, payload)
  })
  app.setErrorHandler((error, request, reply) =>
    takeOver(reply).fail(isCutOff(error, request) ? new ClientGone() : error),
  )
}

/** Only for requests that no hook has seen. Others have theirs as `request.direct`. */
export function responseTo({ request, raw: response }: FastifyReply, responses: Responses): DirectResponse {
  const { id, originalUrl: url, raw: message } = request
  return new DirectResponse(responses, { message, response, url, route: undefined }, id)
}

/** Takes the response from Fastify, without the headers that the handler has set for a success. */
export function takeOver(reply: FastifyReply): DirectResponse {
  const { raw } = reply.hijack()
  // Fastify puts the headers of a stream there before it has the first piece.
  for (const name of raw.getHeaderNames()) raw.removeHeader(name)
  return reply.request.direct
}

/** Sets the revision of the state that the response was made at, where that is not the current one. */
export function setRevision(reply: FastifyReply, revision: number): void {
  reply.request.direct.revision = revision
}

/** Notes the headers for a write, and returns its outcome. Throws a refusal. */
export function unwrap<Type extends Outcome['type']>(
  reply: FastifyReply,
  write: Reply<Type>,
): Extract<Outcome, { type: Type }> {
  return reply.request.direct.unwrap(write)
}

/** Fastify reports this when a client goes before the first piece of a streamed body. */
function isCutOff(thrown: unknown, { socket }: FastifyRequest): boolean {
  return (
    thrown instanceof Error &&
    'code' in thrown &&
    thrown.code === 'ERR_STREAM_PREMATURE_CLOSE' &&
    socket.destroyed
  )
}
