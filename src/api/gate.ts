// The gate is the first check of an HTTP request. It authorizes the request by the rule of its route, and
// returns a permit, with which the handler calls the service. It also refuses malformed queries, and headers
// that the route does not support.
//
// The gate throws the errors about malformed requests only after the authorization, so that a client without
// a valid token learns nothing from them.

import assert from 'node:assert/strict'
import type { IncomingHttpHeaders } from 'node:http'
import type { FastifyRequest, onRequestAsyncHookHandler } from 'fastify'
import type { WaitOptions } from '../node/node-api.ts'
import { parseDuration } from '../protocol/duration.ts'
import { TrivetError } from '../protocol/errors.ts'
import { timeouts } from '../protocol/rest.ts'
import type { Authorizer } from '../service/authorizer.ts'
import { parsePoint } from '../service/input/point.ts'
import type { AuthorizationMode, Call, Permit, Role } from '../service/permit.ts'
import { requireReadAccessToRanges } from '../service/reads.ts'
import { invalid, requireTrivetError } from '../service/refusals.ts'
import type { Service } from '../service/service.ts'
import { type ConditionalHeader, refuseUnsupportedConditions } from './codec/conditions.ts'
import { idempotencyHeaders } from './codec/idempotency.ts'
import { parseStaleness } from './codec/staleness.ts'
import { decodeKey, encodedKeyOf, firstQueryError, queryValues } from './codec/url.ts'
import type { Connections } from './http/connections.ts'
import type { AnyRequest } from './http/fast-request.ts'

/**
 * The grant that a token needs in the store of the request's path. `mustCover` says what the grant must
 * cover: the key in the path, all keys with the query's `prefix`, or any part of the store.
 */
type RequiredGrant = { readonly access: 'read' | 'read-write'; readonly mustCover: 'key' | 'range' | 'store' }

/** Says how the gate checks the requests of a route. The server does not start if a route has no rule. */
export type GateRule = {
  /**
   * The role or grant that the request's token must have. With `nothing`, the route needs no token. With
   * `monitor`, a client on this machine needs no token if the option `openToLoopback` is set.
   */
  readonly requiredAccess: 'nothing' | Role | RequiredGrant
  /**
   * Whether the request is authorized as a read, as a write, or only from this node's local state. A `read`
   * becomes a stale read if the query has `consistency=stale`.
   */
  readonly authorizationMode: Exclude<AuthorizationMode, 'stale'>
  /** See `Call.isServedInDispute`. */
  readonly isServedInDispute?: boolean
  /** The conditional headers that the route supports. */
  readonly conditionalHeaders?: readonly ConditionalHeader[]
  /** The query parameters that may be given more than once. */
  readonly repeatableParameters?: readonly string[]
  /** Whether the route supports the headers `Idempotency-Key` and `Trivet-Session`. */
  readonly supportsIdempotencyHeaders?: boolean
}

export const storeReadRule: GateRule = {
  requiredAccess: { access: 'read', mustCover: 'store' },
  authorizationMode: 'read',
}
export const dataReadRule: GateRule = { requiredAccess: 'data', authorizationMode: 'read' }
export const dataWriteRule: GateRule = {
  requiredAccess: 'data',
  authorizationMode: 'write',
  supportsIdempotencyHeaders: true,
}

/**
 * The parts of a request that the gate needs, whether Fastify or a handler that bypasses Fastify serves the
 * request.
 */
export type GateRequest = {
  readonly method: string
  /** The request target (path and query) as the client sent it. */
  readonly target: string
  readonly headers: IncomingHttpHeaders
  /** The query, as `parseQuery` returns it. */
  readonly query: Readonly<Record<string, string>>
  /** The store that the path names; empty if the path names no store. */
  readonly store: string
  readonly message: AnyRequest
  /** The trace context of the request's span. */
  readonly traceparent: string | undefined
}

type ReadPositionQuery = { readonly minRevision?: number; readonly at?: string }

declare module 'fastify' {
  interface FastifyContextConfig {
    rule?: GateRule
  }
}

export class Gate {
  readonly #auth: Authorizer
  readonly #connections: Connections
  readonly #areMetricsOpenToLoopback: boolean

  constructor(options: {
    readonly service: Service
    readonly connections: Connections
    /** Whether clients on this machine may read the node's metrics without a token. */
    readonly openToLoopback: boolean
  }) {
    this.#auth = options.service.auth
    this.#connections = options.connections
    this.#areMetricsOpenToLoopback = options.openToLoopback
  }

  /** Returns the Fastify hook that checks the requests of a route by its rule. */
  createHook(rule: GateRule): onRequestAsyncHookHandler {
    return async (request) => {
      if (
        rule.requiredAccess === 'nothing' ||
        (rule.requiredAccess === 'monitor' && this.#isTrustedLocalClient(request))
      ) {
        checkQueryAndHeaders(gateRequestOf(request), rule)
        return
      }
      request.direct.beginSpan()
      const gateRequest = gateRequestOf(request)
      // A path that ends in `/stores/` names no store, so it gets a 404. The router still matches that path,
      // with an empty store name.
      if (typeof rule.requiredAccess === 'object' && gateRequest.store === '') throw routeNotFoundError()
      request.direct.permit = await this.authorize(gateRequest, rule)
    }
  }

  /**
   * Applies the query parameters that choose the revision of a read. With `at`, the returned permit reads at
   * that earlier revision or time. With `minRevision`, this method waits until the node has applied that
   * revision.
   */
  async applyReadPosition(gatePermit: Permit, { minRevision, at }: ReadPositionQuery): Promise<Permit> {
    let permit = gatePermit
    if (at !== undefined) permit = permit.readingAt(parsePoint('at', at))
    if (minRevision !== undefined) permit = await this.#auth.reauthorize(permit, minRevision)
    return permit
  }

  /**
   * Returns the deadline and the abort signal for a request that has no permit. Throws for a malformed
   * timeout header.
   */
  waitOptionsOf(request: FastifyRequest): WaitOptions {
    const timeoutMsOrError = parseTimeoutHeader(request)
    if (timeoutMsOrError instanceof TrivetError) throw timeoutMsOrError
    return {
      deadline: performance.now() + timeoutMsOrError,
      signal: this.#connections.disconnectSignal(request.raw),
    }
  }

  /**
   * Records that the request's connection belongs to the token with this name, for the per-token connection
   * limit. The login route calls this after a successful login.
   */
  attributeConnectionTo(request: FastifyRequest, tokenName: string): void {
    this.#connections.clientOf(request.raw)?.markAuthenticated(tokenName)
  }

  /**
   * Authorizes and checks a request, and returns its permit. If the request has several faults, the error is
   * the first of these: invalid token (401), missing grant (403), unknown store (404), malformed request
   * (400).
   */
  async authorize(request: GateRequest, rule: GateRule): Promise<Permit> {
    const { requiredAccess, authorizationMode } = rule
    assert(requiredAccess !== 'nothing', 'an open route has no permit')
    const tokenHash = this.#auth.hashOfSecret(bearerTokenOf(request.headers))
    const timeoutMsOrError = parseTimeoutHeader(request)
    const keyOrError =
      typeof requiredAccess === 'object' && requiredAccess.mustCover === 'key'
        ? keyInPath(request)
        : undefined
    const key = keyOrError instanceof TrivetError ? undefined : keyOrError
    const stalenessOrError = authorizationMode === 'read' ? parseStaleness(request.query) : undefined
    const permit = await this.#auth.authorize({
      tokenHash,
      deadline:
        performance.now() + (timeoutMsOrError instanceof TrivetError ? timeouts.default : timeoutMsOrError),
      signal: this.#connections.disconnectSignal(request.message),
      trace: request.traceparent,
      mode:
        authorizationMode === 'read' && request.query['consistency'] === 'stale'
          ? 'stale'
          : authorizationMode,
      staleness: stalenessOrError instanceof TrivetError ? undefined : stalenessOrError,
      isServedInDispute: rule.isServedInDispute,
      role: typeof requiredAccess === 'object' ? undefined : requiredAccess,
      target: typeof requiredAccess === 'object' ? targetOf(request, requiredAccess, key) : undefined,
      key,
    })
    this.#connections.clientOf(request.message)?.markAuthenticated(tokenHash)
    if (keyOrError instanceof TrivetError) throw keyOrError
    if (timeoutMsOrError instanceof TrivetError) throw timeoutMsOrError
    checkQueryAndHeaders(request, rule)
    if (stalenessOrError instanceof TrivetError) throw stalenessOrError
    return permit
  }

  /**
   * Whether the request may omit its token, because it comes from a client on this machine. A loopback
   * address alone does not prove that. A local proxy has such an address too, so requests with forwarding
   * headers are excluded. So does a local browser that runs a foreign page (DNS rebinding), so `Host` must
   * name this machine.
   */
  #isTrustedLocalClient({ socket, headers }: FastifyRequest): boolean {
    if (!this.#areMetricsOpenToLoopback || headers.authorization !== undefined) return false
    if (headers['forwarded'] !== undefined || headers['x-forwarded-for'] !== undefined) return false
    return isLoopbackAddress(socket.remoteAddress ?? '') && isLoopbackHost(headers.host ?? '')
  }
}

/** Returns the permit of a request. Only the handlers of routes that need a token may call this. */
export function permitOf({ direct: { permit } }: FastifyRequest): Permit {
  assert(permit !== undefined, 'an open route has no permit')
  return permit
}

/**
 * Authorizes every `prefix` and `key` in the query. This runs before the query is validated, so that an
 * unauthorized client gets 403 instead of details about malformed parameters.
 */
export async function authorizeRanges(request: FastifyRequest): Promise<void> {
  const keysAndPrefixes = ['prefix', 'key']
    .flatMap((name) => queryValues(request.query, name))
    .map((text) => Buffer.from(text))
  requireReadAccessToRanges(permitOf(request), keysAndPrefixes)
}

/** Returns the key in the request's path. Only routes whose rule needs a grant for a key may call this. */
export function keyOf({ key }: Permit): Uint8Array {
  assert(key !== undefined, 'the route names no key')
  return key
}

export function routeNotFoundError(): TrivetError {
  return new TrivetError('not-found', 'There is no such route: the page /docs lists all routes')
}

export function bearerTokenOf({ authorization = '' }: IncomingHttpHeaders): string {
  const secret = /^bearer +(\S+)$/i.exec(authorization)?.[1]
  if (secret !== undefined) return secret
  throw new TrivetError('unauthenticated', 'The request must have the header "Authorization: Bearer <token>"')
}

/** Returns the decoded key in the path, or the error that says why the key is malformed. */
function keyInPath({ method, target }: GateRequest): Uint8Array | TrivetError {
  const encodedKey = encodedKeyOf(method, target)
  if (encodedKey === undefined) throw routeNotFoundError()
  try {
    return decodeKey(encodedKey)
  } catch (error) {
    return requireTrivetError(error)
  }
}

function gateRequestOf(request: FastifyRequest): GateRequest {
  const { method, originalUrl: target, headers, raw: message, direct } = request
  const { store = '' } = request.params as { readonly store?: string }
  return {
    method,
    target,
    headers,
    query: request.query as GateRequest['query'],
    store,
    message,
    traceparent: direct.span?.traceparent,
  }
}

/**
 * Returns the store, access and keys that the token's grant must cover. If the key in the path is malformed,
 * `key` is undefined. Any grant for the store then passes, and the gate refuses the malformed key afterwards.
 */
function targetOf(
  { store, query }: GateRequest,
  { access, mustCover }: RequiredGrant,
  key: Uint8Array | undefined,
): Call['target'] {
  return { store, access, within: mustCover === 'range' ? Buffer.from(query['prefix'] ?? '') : key }
}

/** Throws for a malformed query, and for headers that the route does not support. */
function checkQueryAndHeaders({ method, headers, query }: GateRequest, rule: GateRule): void {
  const error = firstQueryError(query, rule.repeatableParameters)
  if (error !== undefined) throw error
  refuseUnsupportedConditions({ method, headers }, rule.conditionalHeaders ?? [])
  for (const name of idempotencyHeaders) {
    if (headers[name] === undefined || rule.supportsIdempotencyHeaders === true) continue
    // This route does not support idempotency headers. Ignoring the header would be unsafe, because the
    // client would believe that a retry takes effect only once.
    throw invalid(name, `This route does not support the header ${name}`)
  }
  if (headers['content-encoding'] !== undefined) {
    throw unsupportedMediaError(
      'content-encoding',
      'Content-Encoding is not supported: send the body uncompressed',
    )
  }
  const transferCoding = headers['transfer-encoding']
  if (transferCoding !== undefined && transferCoding.toLowerCase() !== 'chunked') {
    throw unsupportedMediaError('transfer-encoding', 'Transfer-Encoding must be chunked')
  }
}

function unsupportedMediaError(field: string, message: string): TrivetError {
  return new TrivetError('unsupported-media-type', message, { field })
}

/**
 * Returns the request's timeout in milliseconds, or the error that says why the header `Trivet-Timeout` is
 * malformed.
 */
export function parseTimeoutHeader({ headers }: Pick<AnyRequest, 'headers'>): number | TrivetError {
  const headerValue = headers['trivet-timeout']
  if (headerValue === undefined) return timeouts.default
  const timeoutMs = typeof headerValue === 'string' ? parseDuration(headerValue) : undefined
  if (timeoutMs !== undefined && timeoutMs >= timeouts.min && timeoutMs <= timeouts.max) return timeoutMs
  return invalid(
    'trivet-timeout',
    'The header Trivet-Timeout must be a duration from 10ms to 60s, such as 500ms or 5s',
  )
}

function isLoopbackAddress(address: string): boolean {
  return address === '::1' || /^(?:::ffff:)?127\.\d+\.\d+\.\d+$/.test(address)
}

function isLoopbackHost(host: string): boolean {
  return /^(?:localhost|127\.\d+\.\d+\.\d+|\[::1\])(?::\d+)?$/i.test(host)
}
