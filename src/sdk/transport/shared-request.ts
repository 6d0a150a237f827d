// One request that several calls share. Each call has its own timeout, and the request is aborted when all calls have given up.

import type { CallSpan } from './call-span.ts'
import type { Cancellation } from './exchange.ts'
import type { HttpResponse } from './retry-rules.ts'
import type { TimeoutHandler, Timeouts, TimerSlot } from './timeouts.ts'

export type HttpRequest = {
  readonly method: 'GET' | 'HEAD' | 'PUT' | 'POST' | 'PATCH' | 'PATCH' | 'DELETE'
  /** The encoded path, beginning with `/v1`. */
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array<ArrayBuffer> | string
  /** Return the body of a 2xx response as `stream`, which can be read after the call has ended. */
  readonly streams?: true
}

/** What a request needs to know, and reports, while it is in flight. */
export type SendOptions = Cancellation & {
  /** How long to wait for the response, in milliseconds. */
  readonly timeoutMs: number
  /** The span of the call that the node's spans belong to; undefined without OpenTelemetry. */
  readonly span: CallSpan | undefined
  /** Must be called before the first byte is sent. */
  readonly onSent: () => void
  /** Must be called when the response begins. */
  readonly onHeaders: () => void
}

/** The outcome of one attempt. `sent`: whether any byte of the request may have been sent. */
export type AttemptResult =
  | { readonly type: 'response'; readonly response: HttpResponse }
  | { readonly type: 'failed'; readonly cause: unknown; readonly sent: boolean }
  /** Given up: `timeout` because its time was over, `aborted` by its caller. */
  | { readonly type: 'timeout' | 'aborted'; readonly sent: boolean }

type CallLimits = {
  readonly signal: AbortSignal | undefined
  readonly span: CallSpan | undefined
  readonly headersDeadline: number
  readonly deadline: number
}

/** A call that waits for the response. It is settled once; later events have no effect. */
export class PendingCall<Attempt extends CallLimits> implements TimeoutHandler {
  readonly attempt: Attempt
  readonly bytes: number
  readonly #resolve: (result: AttemptResult) => void
  readonly #timeouts: Timeouts
  #slot: TimerSlot
  #request: SharedRequest | undefined
  #settled = false
  readonly #onAbort: (() => void) | undefined

  constructor(attempt: Attempt, bytes: number, resolve: (result: AttemptResult) => void, timeouts: Timeouts) {
    this.attempt = attempt
    this.bytes = bytes
    this.#resolve = resolve
    this.#timeouts = timeouts
    const at = Math.min(attempt.headersDeadline, attempt.deadline)
    this.#slot = timeouts.set(this, { at, now: performance.now() })
    if (attempt.signal === undefined) return
    this.#onAbort = () => this.#giveUp('aborted')
    attempt.signal.addEventListener('abort', this.#onAbort, { once: true })
  }

  get settled(): boolean {
    return this.#settled
  }

  /**
   * Puts the call on this request. If an earlier request with this call was sent or answered, the new one counts as
   * sent or answered too.
   */
  join(request: SharedRequest): void {
    if (this.#request !== undefined) request.follow(this.#request)
    this.#request = request
  }

  responded(response: HttpResponse): void {
    this.#settle({ type: 'response', response })
  }

  failed(cause: unknown): void {
    if (!this.#settled) this.#settle({ type: 'failed', cause, sent: this.#sent })
  }

  onTimeout(): void {
    const now = performance.now()
    const { deadline } = this.attempt
    // A response that began in time may continue until the deadline.
    if (this.#request?.begun === true && now < deadline) {
      this.#slot = this.#timeouts.set(this, { at: deadline, now })
    } else {
      this.#giveUp('timeout')
    }
  }

  get #sent(): boolean {
    return this.#request?.sent === true
  }

  #giveUp(type: 'timeout' | 'aborted'): void {
    if (this.#settled) return
    this.#settle({ type, sent: this.#sent })
    this.#request?.leave()
  }

  #settle(result: AttemptResult): void {
    if (this.#settled) return
    this.#settled = true
    this.#timeouts.clear(this.#slot, this)
    if (this.#onAbort !== undefined) this.attempt.signal?.removeEventListener('abort', this.#onAbort)
    this.#resolve(result)
  }
}

/** A request that is in flight. */
export class SharedRequest implements SendOptions {
  #aborter: AbortController | undefined
  #abortListener: (() => void) | undefined
  readonly timeoutMs: number
  readonly span: CallSpan | undefined
  #present: number
  #sent = false
  #begun = false

  /** The request waits until the latest deadline of its calls. */
  constructor(members: readonly PendingCall<CallLimits>[]) {
    let latest = 0
    for (const member of members) {
      member.join(this)
      latest = Math.max(latest, Math.min(member.attempt.headersDeadline, member.attempt.deadline))
    }
    this.#present = members.length
    this.timeoutMs = latest - performance.now()
    this.span = leadingSpan(members)
  }

  get signal(): AbortSignal {
    this.#aborter ??= new AbortController()
    if (this.aborted) this.#aborter.abort()
    return this.#aborter.signal
  }

  get aborted(): boolean {
    return this.#present === 0
  }

  onAbort(listener: () => void): void {
    this.#abortListener = listener
  }

  /** Whether any byte of the request may have been sent. */
  get sent(): boolean {
    return this.#sent
  }

  /** Whether the response has begun. */
  get begun(): boolean {
    return this.#begun
  }

  follow(earlier: SharedRequest): void {
    this.#sent ||= earlier.#sent
    this.#begun ||= earlier.#begun
  }

  readonly onSent = (): void => {
    this.#sent = true
  }

  readonly onHeaders = (): void => {
    this.#begun = true
  }

  /** Records that one of the calls has given up. */
  leave(): void {
    this.#present -= 1
    if (!this.aborted) return
    this.#aborter?.abort()
    this.#abortListener?.()
  }
}

/**
 * The span that the node's spans become children of. A request has only one, so it is that of the first recorded call;
 * the spans of the other calls link to it.
 */
function leadingSpan(members: readonly PendingCall<CallLimits>[]): CallSpan | undefined {
  if (members[0]?.attempt.span === undefined) return undefined
  const spans = members.flatMap(({ attempt }) => attempt.span ?? [])
  const leading = spans.find(({ isRecorded }) => isRecorded) ?? spans[0]
  if (leading !== undefined) for (const span of spans) if (span !== leading) span.linkTo(leading)
  return leading
}
