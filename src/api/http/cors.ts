// Implements CORS, which lets web pages of allowed origins read responses. It answers preflight requests, and
// adds headers to every response.

import type { FastifyInstance } from 'fastify'
import { headers } from '../../protocol/rest.ts'

/**
 * The allowed origins, complete as browsers send them: `https://app.example.com`. With an empty list, pages
 * of other origins can read nothing.
 */
export type AllowedOrigins = readonly string[]

const exposedHeaders = [...Object.values(headers), 'ETag', 'Retry-After', 'Server-Timing'].filter(
  (name) => !/^(Trivet-(Timeout|Session|Order)|Idempotency-Key)$/.test(name),
)

const allowedHeaders = [
  'Accept',
  'Authorization',
  'Content-Type',
  'If-Match',
  'If-None-Match',
  'Last-Event-ID',
  'traceparent',
  headers.idempotencyKey,
  headers.order,
  headers.session,
  headers.timeout,
]

/** How long a browser may cache the response to a preflight, in seconds. */
const preflightMaxAgeSeconds = 600

/** Adds a hook that answers preflight requests from these origins for any path, without a token. */
export function addPreflightHook(app: FastifyInstance, origins: AllowedOrigins): void {
  if (origins.length === 0) return
  app.addHook('onRequest', ({ method, headers: { origin = '' }, direct }, reply, done) => {
    if (method !== 'OPTIONS' || !origins.includes(origin)) {
      done()
      return
    }
    direct.route = '*'
    reply
      .code(204)
      .header('access-control-allow-methods', 'GET, HEAD, PUT, POST, PATCH, DELETE')
      .header('access-control-allow-headers', allowedHeaders.join(', '))
      .header('access-control-max-age', preflightMaxAgeSeconds)
      .send()
  })
}

/** Returns the CORS headers of a response to a request from `origin`. */
export function corsHeaders(
  origins: AllowedOrigins,
  origin: string | undefined,
): readonly (readonly [string, string])[] {
  if (origins.length === 0) return []
  if (origin === undefined || !origins.includes(origin)) return [['Vary', 'Origin']]
  return [
    ['Vary', 'Origin'],
    ['Access-Control-Allow-Origin', origin],
    ['Access-Control-Expose-Headers', exposedHeaders.join(', ')],
  ]
}
