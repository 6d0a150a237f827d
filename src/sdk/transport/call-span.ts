// The OpenTelemetry span of a call. It records the operation, the responding node, the number of attempts and
// the outcome.

import type { Attributes } from '@opentelemetry/api'
import { TrivetError } from '../../protocol/errors.ts'
import { spanKinds, type TracedSpan, Tracing } from '../../runtime/tracing.ts'
import type { SingleOperation } from '../model/operations.ts'

type TracedRequest =
  | { readonly operation: SingleOperation }
  | { readonly operation?: never; readonly method: string; readonly path: string }

/**
 * For each collection in a REST path, the placeholder that replaces the name after it. For example,
 * `/stores/carts` becomes `/stores/{store}`. So a span is named after its route, and not after one store or
 * token.
 */
const routePlaceholders: Readonly<Record<string, string>> = {
  stores: '{store}',
  tokens: '{name}',
  apps: '{id}',
  members: '{id}',
  login: '{rule}',
  leases: '{lease}',
}

const collectionItemPattern = new RegExp(`/(${Object.keys(routePlaceholders).join('|')})/[^/]+`)

export class CallSpan {
  readonly #tracing: Tracing
  readonly #span: TracedSpan
  #attemptCount = 0

  private constructor(tracing: Tracing, span: TracedSpan) {
    this.#tracing = tracing
    this.#span = span
  }

  /** Begins the span of a call. Returns undefined if the application has no OpenTelemetry. */
  static begin(request: TracedRequest): CallSpan | undefined {
    const tracing = Tracing.find('trivet-sdk')
    if (tracing === undefined) return undefined
    const { name, attributes } = spanNameAndAttributesOf(request)
    const span = tracing.begin(name, {
      kind: spanKinds.client,
      attributes: { 'db.system.name': 'trivet', ...attributes },
    })
    return span && new CallSpan(tracing, span)
  }

  get traceparent(): string {
    return this.#span.traceparent
  }

  /** Whether the span is exported. */
  get isRecorded(): boolean {
    return this.#span.isRecorded
  }

  /** Records that the call is sent to this endpoint, for the first time or again. */
  recordAttempt(endpoint: string): void {
    this.#attemptCount += 1
    const { hostname, port, protocol } = new URL(endpoint)
    this.#span.set({
      'server.address': hostname,
      'server.port': Number(port) || (protocol === 'https:' ? 443 : 80),
      ...(this.#attemptCount > 1 && { 'http.request.resend_count': this.#attemptCount - 1 }),
    })
  }

  /**
   * Links this call's span to the span of another call in the same batch request. The request has only one
   * parent span, so the node's spans appear below that other call.
   */
  linkTo(otherCallSpan: CallSpan): void {
    this.#span.linkTo(otherCallSpan.#span)
  }

  /** Runs the HTTP exchange, and keeps an instrumented `fetch` from adding a span of its own. */
  runWithoutChildSpans<Result>(run: () => Result): Result {
    return this.#tracing.withoutChildSpans(run)
  }

  endWithSuccess(): void {
    this.#span.end()
  }

  endWithError(error: unknown): void {
    if (error instanceof TrivetError) {
      // A missing key does not fail the span, because most callers only want to know whether the key exists.
      if (error.code === 'no-such-key') this.#span.end()
      // For a refusal, the span records only the error's generic title, because the detail may name a key,
      // and spans must not contain keys.
      else this.#span.fail(error.code, error.status < 500 ? error.title : error.detail)
    } else if (error instanceof Error) this.#span.fail(error.name, error.message)
    else this.#span.fail('_OTHER', String(error))
  }
}

function spanNameAndAttributesOf(request: TracedRequest): {
  readonly name: string
  readonly attributes: Attributes
} {
  if (request.operation !== undefined) {
    const { op, store } = request.operation
    return { name: `${op} ${store}`, attributes: { 'db.operation.name': op, 'db.namespace': store } }
  }
  const { method, path } = request
  const [route = ''] = path.split('?')
  const routeTemplate = route.replace(
    collectionItemPattern,
    (_, collection: string) => `/${collection}/${routePlaceholders[collection]}`,
  )
  const store = /^\/v1\/stores\/([^/]+)/.exec(route)?.[1]
  return {
    name: `${method} ${routeTemplate}`,
    attributes: {
      'http.request.method': method,
      'url.template': routeTemplate,
      ...(store !== undefined && { 'db.namespace': store }),
    },
  }
}
