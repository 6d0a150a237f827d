// Sends the JSON requests for which the SDK's client has no method.

import { TrivetError } from '../../protocol/errors.ts'
import { Me } from '../../protocol/tokens.ts'
import { readBySchema } from '../../sdk/model/fields.ts'
import { Administration } from '../../sdk/rest/administration.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import type { ApiRequest } from '../../sdk/transport/call.ts'
import { parseEndpoints } from '../../sdk/transport/endpoints.ts'
import { createFetchExchange } from '../../sdk/transport/exchange.ts'
import { Requester } from '../../sdk/transport/requester.ts'
import { parseResponse } from '../../sdk/transport/responses.ts'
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
      exchange: createFetchExchange((url, requestInit) => globalThis.fetch(url, requestInit)),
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
