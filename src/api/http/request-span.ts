// The trace span of a request, on nodes that run with OpenTelemetry. Its parent is the caller's span, and its
// children are the phases of a write.

import type { WriteTiming } from '../../node/node-api.ts'
import { addWritePhaseSpans } from '../../node/writes/write-spans.ts'
import type { TrivetError } from '../../protocol/errors.ts'
import { spanKinds, type TracedSpan, Tracing } from '../../runtime/tracing.ts'
import type { AnyRequest } from './fast-request.ts'

export class RequestSpan {
  readonly #span: TracedSpan
  /**
   * The trace context that other nodes use as the parent of their spans for this request; undefined if the
   * span is not recorded.
   */
  readonly traceparent: string | undefined
  #failure: TrivetError | undefined

  private constructor(span: TracedSpan) {
    this.#span = span
    this.traceparent = span.isRecorded ? span.traceparent : undefined
  }

  /**
   * Starts a span. Returns undefined if the node runs without OpenTelemetry. `route` is the route's name in
   * metrics, and `node` is this node's id.
   */
  static begin(
    message: AnyRequest,
    { route, node: nodeId }: { readonly route: string; readonly node: string },
  ): RequestSpan | undefined {
    const tracing = Tracing.find('trivet')
    if (tracing === undefined) return undefined
    const { method = '' } = message
    const attributes = { 'http.request.method': method, 'http.route': route, 'trivet.node': nodeId }
    const span = tracing.begin(`${method} ${route}`, {
      kind: spanKinds.server,
      attributes,
      callerTraceparent: traceparentOf(message),
    })
    return span && new RequestSpan(span)
  }

  /** Adds a child span for each phase of a write that has just been applied. */
  addWritePhases(timing: WriteTiming): void {
    if (this.traceparent !== undefined) addWritePhaseSpans(this.#span, timing, performance.now())
  }

  /** Records the error of the response. A client's own mistake does not mark the span as failed. */
  recordError(error: TrivetError): void {
    if (error.status >= 500) this.#failure = error
  }

  /** Ends the span when the response begins. */
  endWithStatus(status: number): void {
    this.#span.set({ 'http.response.status_code': status })
    if (this.#failure === undefined) this.#span.end()
    else this.#span.fail(this.#failure.code, this.#failure.detail)
  }

  /** Ends the span of a request whose client has disconnected before the response. */
  endAbandoned(): void {
    this.#span.fail('client-gone', 'The client disconnected')
  }
}

/** Matches a valid W3C `traceparent` header. The W3C specification forbids passing on an invalid header. */
const traceparentPattern = /^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-.*)?$/

/** Returns the request's `traceparent` header if it is valid. */
export function traceparentOf(request: Pick<AnyRequest, 'headers'>): string | undefined {
  const traceparent = request.headers['traceparent']
  return typeof traceparent === 'string' && traceparentPattern.test(traceparent) ? traceparent : undefined
}
