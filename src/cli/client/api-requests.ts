// Sends the REST requests for which the SDK's client has no method: raw JSON requests, and requests that
// stream their body or their response.

import { setTimeout as delay } from 'node:timers/promises'
import { TrivetError } from '../../protocol/errors.ts'
import { headers as fieldNames, timeouts } from '../../protocol/rest.ts'
import { Me } from '../../protocol/tokens.ts'
import { readBySchema } from '../../sdk/model/fields.ts'
import { Administration } from '../../sdk/rest/administration.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import type { ApiRequest } from '../../sdk/transport/call.ts'
import { buildUrl, parseEndpoints } from '../../sdk/transport/endpoints.ts'
import { Requester } from '../../sdk/transport/requester.ts'
import { parseResponse } from '../../sdk/transport/responses.ts'
import {
  classifyFailure,
  classifyResponse,
  type RequestEffect,
  type RetryDecision,
} from '../../sdk/transport/retry-rules.ts'
import type { ClusterAccess } from './connection.ts'

/** A JSON object whose fields are not checked yet. */
export type JsonBody = Readonly<Record<string, unknown>>

/** Sends requests, and retries each until it has a response or times out. */
export class ApiClient implements Disposable {
  readonly #requester: Requester

  constructor({ endpoints, token, timeout }: ClusterAccess) {
    this.#requester = new Requester({
      endpoints: parseEndpoints(endpoints),
      token,
      callTimeoutMs: toMilliseconds(timeout, 'timeout'),
      fetch: (url, requestInit) => globalThis.fetch(url, requestInit),
      random: Math.random,
      discover: false,
      usesIdempotencyKeysInsteadOfSession: true,
    })
  }

  get timeoutMs(): number {
    return this.#requester.callTimeoutMs
  }

  /** Sends a request, and returns its JSON body. Rejects with the same errors as the SDK's methods. */
  async request(request: ApiRequest): Promise<JsonBody> {
    return parseResponse(await this.#requester.send(request), request.effect !== 'none', (fields) => fields)
  }

  /** Fetches the caller's token with its grants, and the cluster's time. */
  async me(): Promise<Me> {
    return readBySchema(Me, await this.request({ method: 'GET', path: '/v1/me', effect: 'none' }))
  }

  /**
   * Calls an administration method of the SDK. Also returns the raw body of the response, which `--json`
   * prints.
   */
  async callAdminMethod<T>(
    call: (admin: Administration) => Promise<T>,
  ): Promise<{ readonly result: T; readonly body: JsonBody }> {
    let body: JsonBody = {}
    const admin = new Administration(async (request) => {
      const response = await this.#requester.send(request)
      body = parseResponse(response, request.effect !== 'none', (fields) => fields)
      return response
    })
    const result = await call(admin)
    return { result, body }
  }

  [Symbol.dispose](): void {
    this.#requester.close()
  }
}

/** Parses the body of a response as a JSON object. Throws if the body is anything else. */
export function parseJsonBody(text: string, endpoint: string): JsonBody {
  try {
    const parsed: unknown = JSON.parse(text)
    if (typeof parsed === 'object' && parsed !== null) return { ...parsed }
  } catch {
    // The error below also covers a body that is not JSON.
  }
  throw new TrivetError('internal', `${endpoint} sent a response that is not from Trivet`)
}

/** A request whose body, or the body of its response, is a stream. */
export type StreamedRequest = {
  readonly method: 'GET' | 'POST'
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  /** Creates the stream of the request's body. It is called again for each attempt. */
  readonly body?: () => AsyncIterable<Uint8Array>
  readonly effect: RequestEffect
}

export type StreamedResponse = { readonly response: Response; readonly endpoint: string }

/**
 * Sends a streamed request, and resolves as soon as an endpoint has begun a 2xx response. After a refusal it
 * tries the next endpoint, until the connection's timeout has passed. That timeout does not interrupt a
 * request in flight or its streams. Rejects with the same errors as the SDK's methods.
 */
export async function openStream(
  connection: ClusterAccess,
  request: StreamedRequest,
): Promise<StreamedResponse> {
  const endpoints = parseEndpoints(connection.endpoints)
  const deadline = performance.now() + toMilliseconds(connection.timeout, 'timeout')
  let areAllRefusalsPermanent = true
  for (let attemptCount = 0; ; attemptCount++) {
    const endpoint = endpoints[attemptCount % endpoints.length] ?? ''
    const decision = await tryEndpoint(connection, request, endpoint)
    if (decision.type === 'opened') return decision
    if (decision.type === 'failed' || decision.mayHaveTakenEffect) throw decision.error
    // If every endpoint has refused with a permanent error, retrying does not help.
    areAllRefusalsPermanent = areAllRefusalsPermanent && decision.isPermanentAtEndpoint === true
    if (areAllRefusalsPermanent && attemptCount >= endpoints.length - 1) throw decision.error
    const pauseMs = Math.max(decision.pauseMs, attemptCount < endpoints.length - 1 ? 0 : 250)
    if (performance.now() + pauseMs > deadline) throw decision.error
    await delay(pauseMs)
  }
}

type FailedAttempt = Extract<RetryDecision, { type: 'retry' | 'failed' }>

async function tryEndpoint(
  { token, timeout }: ClusterAccess,
  { method, path, headers, body, effect }: StreamedRequest,
  endpoint: string,
): Promise<({ readonly type: 'opened' } & StreamedResponse) | FailedAttempt> {
  const bodyStream = body?.()
  const secret = typeof token === 'string' ? token : token()
  let response: Response
  try {
    const requestInit = {
      method,
      headers: {
        ...headers,
        Authorization: `Bearer ${secret}`,
        [fieldNames.timeout]: timeoutHeaderOf(timeout),
      },
      // A request with a body uses the redirect mode `error`. In any other mode, `fetch` would keep a copy of
      // the whole body in memory, to send it again after a redirect.
      redirect: body === undefined ? 'manual' : 'error',
      window: null,
      ...(bodyStream === undefined ? {} : { body: ReadableStream.from(bodyStream), duplex: 'half' }),
    } satisfies RequestInit & { duplex?: 'half' }
    response = await fetch(buildUrl(endpoint, path), requestInit)
  } catch (cause) {
    return asFailedAttempt(classifyFailure(cause, effect, endpoint))
  }
  if (response.ok) return { type: 'opened', response, endpoint }
  const { status, headers: responseHeaders } = response
  const responseBody = new Uint8Array(await response.arrayBuffer())
  return asFailedAttempt(
    classifyResponse({ status, headers: responseHeaders, body: responseBody, endpoint }, effect),
  )
}

/**
 * Returns the value of the timeout header, which says how long the node may wait for a leader, clamped to the
 * protocol's limits.
 */
function timeoutHeaderOf(timeout: string): string {
  const timeoutMs = toMilliseconds(timeout, 'timeout')
  return `${Math.floor(Math.min(timeouts.max, Math.max(timeouts.min, timeoutMs)))}ms`
}

function asFailedAttempt(decision: RetryDecision): FailedAttempt {
  if (decision.type === 'retry' || decision.type === 'failed') return decision
  const error = decision.type === 'expired' ? decision.error : undefined
  return { type: 'failed', error, mustPenaliseEndpoint: false, isFinalOutcome: false }
}

/** Yields the chunks of a response's body. Rejects if the connection breaks before the end. */
export async function* chunksOf({ response, endpoint }: StreamedResponse): AsyncGenerator<Uint8Array> {
  if (response.body === null) return
  try {
    for await (const chunk of response.body) yield chunk
  } catch (cause) {
    throw new TrivetError('deadline-exceeded', `The connection to ${endpoint} was lost during the transfer`, {
      cause,
    })
  }
}
