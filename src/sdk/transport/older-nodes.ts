// Remembers the endpoints whose nodes do not know the field `packed`. Such a node refuses the whole request because of
// that field, before anything takes effect. So the SDK sets the field in every request that needs a newer node: for
// packed writes, and for pages and leases in a batch.

import { type HttpResponse, readNodeError } from './retry-rules.ts'
import type { HttpRequest, SendOptions } from './shared-request.ts'

export type SendRequest = (
  endpoint: string,
  request: HttpRequest,
  options: SendOptions,
) => Promise<HttpResponse>

/** How long an endpoint counts as an older node after a refusal. It may be upgraded by then. */
const rememberMs = 60_000

export class OlderNodes {
  readonly #olderUntilByEndpoint = new Map<string, number>()

  has(endpoint: string): boolean {
    return performance.now() < (this.#olderUntilByEndpoint.get(endpoint) ?? 0)
  }

  /** Returns true, and remembers the endpoint, if this is an older node's refusal. */
  recordIfRefusal(response: HttpResponse): boolean {
    if (response.status !== 400 || readNodeError(response)?.field !== 'packed') return false
    this.#olderUntilByEndpoint.set(response.endpoint, performance.now() + rememberMs)
    return true
  }

  /** Wraps `send`, so that an older node gets plain operations instead of packed writes. */
  withPlainFallback(send: SendRequest): SendRequest {
    const sendPackedOrPlain: SendRequest = async (endpoint, request, options) => {
      if (!this.has(endpoint)) {
        const response = await send(endpoint, request, options)
        if (!this.recordIfRefusal(response)) return response
      }
      return send(endpoint, { ...request, body: request.buildPlainBody?.() }, options)
    }
    return (endpoint, request, options) =>
      (request.buildPlainBody ? sendPackedOrPlain : send)(endpoint, request, options)
  }
}
