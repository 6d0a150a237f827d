// Serves the key-value API of the Mattermost Apps plugin, with responses that match the plugin's byte for
// byte.
//
// This handler bypasses Fastify, because Mattermost's client libraries send requests that Fastify would
// refuse: bodies without a Content-Type, a JSON type without a body, and any method. The checks run in the
// plugin's order, so that a request with several faults gets the same error: path and method, size, token,
// JSON, and in strict mode the prefix.

import { isUtf8 } from 'node:buffer'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { maxUnreservedBytes } from '../../budget/budget.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { bodySliceBytes, yieldInQueue } from '../../runtime/yielding.ts'
import type { Permit } from '../../service/permit.ts'
import { invalidToken } from '../../service/refusals.ts'
import type { Service } from '../../service/service.ts'
import { selfStoreName } from '../../store/model/namespaces.ts'
import { type JsonRules, JsonScanner } from '../codec/json-scan.ts'
import { parseTimeoutHeader } from '../gate.ts'
import { type BodyReader, checkDeclaredLength } from '../http/body.ts'
import type { Connections } from '../http/connections.ts'
import { DirectResponse } from '../http/direct-response.ts'
import { problemHeaders } from '../http/problem.ts'
import { reservationFor } from '../http/request-reservation.ts'
import type { ResponseContext } from '../http/response-context.ts'
import { secretOf } from './secret.ts'
import {
  basePath,
  describePrefixError,
  type KeyPath,
  type MattermostTarget,
  parseMattermostTarget,
} from './target.ts'

export type MattermostSettings = {
  /**
   * If true, the API behaves as the code of Mattermost's Apps plugin does, even where the plugin's
   * documentation says something else.
   */
  readonly strict: boolean
  /** The largest value that the API accepts, in bytes. */
  readonly valueBytes: number
}

/** The largest value that Mattermost accepts, in bytes. */
const mattermostMaxValueBytes = 8192

export const defaultMattermostSettings: MattermostSettings = {
  strict: false,
  valueBytes: mattermostMaxValueBytes,
}

const servedMethods = ['GET', 'POST', 'PUT', 'DELETE'] as const
export type Method = (typeof servedMethods)[number]

const jsonContentType = 'application/json'

/** The route's name in metrics and traces. */
const routeTemplate = `${basePath}/{key}`

/** A response of this API, without the headers that every response has. */
type MattermostReply = {
  readonly status: number
  readonly body: Uint8Array | string
  /** Alternating header names and values. */
  readonly headers: readonly string[]
}

type MattermostDependencies = {
  readonly service: Service
  readonly responseContext: ResponseContext
  readonly connections: Connections
  readonly bodyReader: BodyReader
  readonly settings: MattermostSettings
}

export class MattermostApi {
  readonly #deps: MattermostDependencies

  constructor(deps: MattermostDependencies) {
    this.#deps = deps
  }

  /**
   * Handles a request below the base path, and returns true. Returns false for any other request, and leaves
   * it untouched.
   */
  tryHandle(message: IncomingMessage, response: ServerResponse): boolean {
    const target = parseMattermostTarget(message.url ?? '/')
    if (target === undefined) return false
    void this.#serve(message, response, target)
    return true
  }

  async #serve(message: IncomingMessage, response: ServerResponse, target: MattermostTarget): Promise<void> {
    // The query is not logged, because it may contain a token.
    const url = (message.url ?? '').replace(/\?.*/s, '')
    const directResponse = new DirectResponse(this.#deps.responseContext, {
      message,
      response,
      url,
      route: routeTemplate,
    })
    directResponse.beginSpan()
    let reply: MattermostReply
    try {
      const { method, key } = methodAndKeyOf(message.method, target)
      if (method === 'GET') reply = await this.#get(key, message, directResponse)
      else if (method === 'DELETE') reply = await this.#delete(key, message, directResponse)
      else reply = await this.#set(key, message, directResponse)
    } catch (thrown) {
      const error = directResponse.reportError(thrown)
      if (error === undefined) return
      reply = this.#errorReplyOf(error)
    }
    directResponse.send(
      reply.status,
      [...directResponse.commonHeaders(), 'Cache-Control', 'no-store', ...reply.headers],
      reply.body,
    )
  }

  /**
   * Reads the body. Mattermost's plugin reads the body before it checks the token, and this method does the
   * same for a small body. A large body needs a valid token first, because its memory is charged to a token.
   */
  async #readBody(message: IncomingMessage, response: DirectResponse): Promise<Uint8Array> {
    const { bodyReader, settings } = this.#deps
    const limit = { errorCode: 'request-too-large', maxBytes: settings.valueBytes } as const
    const isSmallBody = (checkDeclaredLength(message, limit) ?? limit.maxBytes) <= maxUnreservedBytes
    if (isSmallBody) return bodyReader.read(response, { tokenHash: '', deadline: 0 }, limit)
    return bodyReader.read(response, await this.#authorize('write', message, response), limit)
  }

  async #authorize(
    mode: 'read' | 'write',
    message: IncomingMessage,
    response: DirectResponse,
  ): Promise<Permit> {
    const { service, connections } = this.#deps
    const timeoutMsOrError = parseTimeoutHeader(message)
    if (timeoutMsOrError instanceof TrivetError) throw timeoutMsOrError
    const secret = secretOf(message)?.trimStart()
    if (!secret) throw invalidToken()
    response.isTimed = true
    response.permit = await service.auth.authorize({
      tokenHash: service.auth.hashOfSecret(secret),
      deadline: performance.now() + timeoutMsOrError,
      signal: connections.disconnectSignal(message),
      trace: response.span?.traceparent,
      mode,
      role: 'app',
      target: { store: selfStoreName, access: mode === 'read' ? 'read' : 'read-write' },
    })
    connections.clientOf(message)?.markAuthenticated(response.permit.tokenHash)
    return response.permit
  }

  async #get(path: KeyPath, message: IncomingMessage, response: DirectResponse): Promise<MattermostReply> {
    const { reads, budget } = this.#deps.service
    const permit = await this.#authorize('read', message, response)
    const openReservation = () => reservationFor(budget.answers, response, permit)
    const item = await reads.get(permit, this.#keyOf(path), { openReservation })
    // Without these headers, a browser could run a stored value as a web page, with access to this node's
    // origin.
    const securityHeaders = ['X-Content-Type-Options', 'nosniff', 'Content-Security-Policy', 'sandbox']
    return {
      status: 200,
      body: item?.value ?? '{}',
      headers: ['Content-Type', jsonContentType, ...securityHeaders],
    }
  }

  async #set(path: KeyPath, message: IncomingMessage, response: DirectResponse): Promise<MattermostReply> {
    const { service, settings } = this.#deps
    const value = await this.#readBody(message, response)
    const permit = await this.#authorize('write', message, response)
    if (!(await isJson(value))) throw invalid('payload is not valid json')
    const key = this.#keyOf(path)
    const operation = { type: 'set', store: selfStoreName, key, value, contentType: jsonContentType } as const
    let changed = true
    if (settings.strict) {
      response.recordWriteAndGetOutcome(await service.writes.write(permit, { operation }))
    } else {
      // The response's `changed` must say whether the value's bytes have changed. The `changed` of a plain
      // set does not fit, because it is also true if only the content type differs, as after a write through
      // `/v1`. So a transaction compares the bytes, and sets the value in both of its branches.
      const sameValueCondition = { type: 'value', store: selfStoreName, key, value } as const
      const transaction = { conditions: [sameValueCondition], onSuccess: [operation], onFailure: [operation] }
      changed = !response.recordWriteAndGetOutcome(await service.transactions.execute(permit, transaction))
        .succeeded
    }
    return {
      status: 200,
      body: `${JSON.stringify({ changed })}\n`,
      headers: ['Content-Type', jsonContentType],
    }
  }

  async #delete(path: KeyPath, message: IncomingMessage, response: DirectResponse): Promise<MattermostReply> {
    const permit = await this.#authorize('write', message, response)
    const operation = { type: 'delete', store: selfStoreName, key: this.#keyOf(path) } as const
    response.recordWriteAndGetOutcome(await this.#deps.service.writes.write(permit, { operation }))
    return { status: 200, body: '', headers: [] }
  }

  /** Returns the key of the path. In strict mode, it first applies the plugin's length limit for prefixes. */
  #keyOf(path: KeyPath): Uint8Array {
    const error = this.#deps.settings.strict ? describePrefixError(path) : undefined
    if (error !== undefined) throw new TrivetError('invalid-key', error)
    return path.key
  }

  /** Formats an error in the plugin's wording, or in Trivet's wording if the plugin has no such error. */
  #errorReplyOf(refusal: TrivetError): MattermostReply {
    // The error code `invalid-key` normally becomes a 500, like the plugin's error for a long prefix. A key
    // that exceeds Trivet's length limit has that code too, but becomes a 400 for invalid input.
    const { code, limit, actual } = refusal
    const isKeyTooLong = code === 'invalid-key' && limit !== undefined
    const error = isKeyTooLong
      ? invalid(`prefix and key have at most ${limit} bytes, these have ${actual}`)
      : refusal
    const { status, text } = this.#describeError(error)
    const errorHeaders = problemHeaders(error)
      .filter(([name]) => name !== 'WWW-Authenticate')
      .flat()
    if (text === '')
      return { status, body: '', headers: [...errorHeaders, 'Allow', servedMethods.join(', ')] }
    const securityHeaders = ['X-Content-Type-Options', 'nosniff']
    return {
      status,
      body: Buffer.from(`${text}\n`),
      headers: [...errorHeaders, 'Content-Type', 'text/plain; charset=utf-8', ...securityHeaders],
    }
  }

  #describeError(error: TrivetError): { readonly status: number; readonly text: string } {
    switch (error.code) {
      case 'unauthenticated':
        return { status: 401, text: 'user ID is required: unauthorized' }
      case 'access-denied':
        return { status: 401, text: 'not an app session: unauthorized' }
      case 'invalid-request':
        return { status: 400, text: `${error.detail}: invalid input` }
      case 'invalid-key':
        return { status: 500, text: error.detail }
      case 'request-too-large':
      case 'value-too-large':
        return {
          status: 500,
          text: `size limit of ${formatSize(error.limit ?? this.#deps.settings.valueBytes)} exceeded`,
        }
      case 'not-found':
        return { status: 404, text: '404 page not found' }
      case 'method-not-allowed':
        return { status: 405, text: '' }
      default:
        return { status: error.status, text: error.detail }
    }
  }
}

/**
 * Returns the method and the key of a request. Throws the error that the plugin's router would respond with.
 */
function methodAndKeyOf(
  method: string | undefined,
  target: MattermostTarget,
): { readonly method: Method; readonly key: KeyPath } {
  if (target.type === 'malformed') throw invalid('path is not percent-encoded UTF-8')
  if (target.type === 'nothing') throw new TrivetError('not-found', 'There is no such route')
  const servedMethod = servedMethods.find((candidate) => candidate === method)
  if (servedMethod === undefined)
    throw new TrivetError('method-not-allowed', `This path serves ${servedMethods.join(', ')}`)
  return { method: servedMethod, key: target }
}

function invalid(detail: string): TrivetError {
  return new TrivetError('invalid-request', detail)
}

const invalidJsonError = new Error('no JSON')
const jsonRulesWithoutLimits: JsonRules = {
  maxDepth: Number.POSITIVE_INFINITY,
  maxFieldsAndItems: Number.POSITIVE_INFINITY,
  createError: () => invalidJsonError,
}

/** Whether the bytes are one valid JSON text. They are only scanned, because they are stored unchanged. */
async function isJson(bytes: Uint8Array): Promise<boolean> {
  if (!isUtf8(bytes)) return false
  const scanner = new JsonScanner(
    Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength),
    0,
    jsonRulesWithoutLimits,
  )
  try {
    while (!scanner.scanMore(bodySliceBytes)) await yieldInQueue()
    return true
  } catch (error) {
    if (error !== invalidJsonError) throw error
    return false
  }
}

/** Formats a size for an error message in the plugin's style, such as `8Kb`. */
function formatSize(bytes: number): string {
  return bytes % 1024 === 0 ? `${bytes / 1024}Kb` : `${bytes} bytes`
}
