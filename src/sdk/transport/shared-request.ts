// One HTTP request that carries the attempts of one or more calls, as a batch does. Each call has its own
// timeout, and the request is aborted when all calls have given up.

import type { CallSpan } from './call-span.ts'
import type { Credential } from './credentials.ts'
import type { Cancellation } from './exchange.ts'

export type HttpRequest = {
  readonly method: 'GET' | 'HEAD' | 'PUT' | 'POST' | 'PATCH' | 'DELETE'
  /** The encoded path, beginning with `/v1`. */
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array<ArrayBuffer> | string | undefined
  /** Set if the body has packed writes, which older nodes refuse (`older-nodes.ts`). */
  readonly buildPlainBody?: (() => Uint8Array<ArrayBuffer>) | undefined
  /**
   * If set, the body of a 2xx response is not buffered. The caller reads it from `stream`, even after the
   * call has ended.
   */
  readonly streamsResponse?: true
}

/** The settings of a request in flight, and the callbacks by which the sender reports its progress. */
export type SendOptions = Cancellation & {
  readonly credential: Credential
  /** How long to wait for the response, in milliseconds. */
  readonly timeoutMs: number
  /**
   * The time by which the node must send a refusal, so that the refusal arrives before any write of this
   * request gives up. May be infinite.
   */
  readonly refusalDueAt: number
  /** The span of the call that the node's spans belong to; undefined without OpenTelemetry. */
  readonly span: CallSpan | undefined
  /** Must be called before the first byte is sent. */
  readonly onSent: () => void
  /** Must be called when the response begins. */
  readonly onHeaders: () => void
}

/** The fields of an attempt that a shared request needs. */
type BatchedAttempt = {
  readonly call: { readonly span: CallSpan | undefined }
  readonly headersDeadline: number
  readonly refusalDueAt: number
  attachToRequest(request: SharedRequest): void
}

/** A request that is in flight. */
export class SharedRequest implements SendOptions {
  #aborter: AbortController | undefined
  #abortListener: (() => void) | undefined
  readonly credential: Credential
  readonly timeoutMs: number
  readonly refusalDueAt: number
  readonly span: CallSpan | undefined
  #waitingCallCount: number
  #wasSent = false
  #hasResponseBegun = false

  /**
   * The request's timeout is that of the attempt with the latest deadline, so that no attempt is cut short.
   */
  constructor(attempts: readonly BatchedAttempt[], credential: Credential) {
    this.credential = credential
    let latestDeadline = 0
    let refusalDueAt = Number.POSITIVE_INFINITY
    for (const attempt of attempts) {
      attempt.attachToRequest(this)
      latestDeadline = Math.max(latestDeadline, attempt.headersDeadline)
      refusalDueAt = Math.min(refusalDueAt, attempt.refusalDueAt)
    }
    this.refusalDueAt = refusalDueAt
    this.#waitingCallCount = attempts.length
    this.timeoutMs = latestDeadline - performance.now()
    this.span = parentSpanOf(attempts)
  }

  get signal(): AbortSignal {
    this.#aborter ??= new AbortController()
    if (this.aborted) this.#aborter.abort()
    return this.#aborter.signal
  }

  get aborted(): boolean {
    return this.#waitingCallCount === 0
  }

  onAbort(listener: () => void): void {
    this.#abortListener = listener
  }

  /** Whether any byte of the request may have been sent. */
  get sent(): boolean {
    return this.#wasSent
  }

  /** Whether the response has begun. */
  get hasResponseBegun(): boolean {
    return this.#hasResponseBegun
  }

  inheritProgress(earlierRequest: SharedRequest): void {
    this.#wasSent ||= earlierRequest.#wasSent
    this.#hasResponseBegun ||= earlierRequest.#hasResponseBegun
  }

  readonly onSent = (): void => {
    this.#wasSent = true
  }

  readonly onHeaders = (): void => {
    this.#hasResponseBegun = true
  }

  /** Records that one of the calls has given up. */
  detachAttempt(): void {
    this.#waitingCallCount -= 1
    if (!this.aborted) return
    this.#aborter?.abort()
    this.#abortListener?.()
  }
}

/**
 * Chooses the span that the request names as the parent of the node's spans. A batch carries several calls,
 * but can name only one parent. So the first span that is exported is chosen, and the other calls' spans get
 * a link to it.
 */
function parentSpanOf(attempts: readonly BatchedAttempt[]): CallSpan | undefined {
  if (attempts[0]?.call.span === undefined) return undefined
  const spans = attempts.flatMap(({ call }) => call.span ?? [])
  const parentSpan = spans.find(({ isRecorded }) => isRecorded) ?? spans[0]
  if (parentSpan !== undefined) for (const span of spans) if (span !== parentSpan) span.linkTo(parentSpan)
  return parentSpan
}
