// The state of one SDK call, and of each attempt to send that call to an endpoint. Attempts report through
// callbacks instead of promises, and share one timer. In a batch, a promise and a timer for each attempt
// would cost more CPU time than anything else.

import type { TrivetError } from '../../protocol/errors.ts'
import type { SingleOperation } from '../model/operations.ts'
import type { PlaceInWriteOrder, WriteOrdering, WriteOrderWait, WriteTarget } from '../model/write-order.ts'
import type { TimeoutHandler, Timeouts } from '../support/timeouts.ts'
import type { CallSpan } from './call-span.ts'
import type { Credential } from './credentials.ts'
import type { RequestKind } from './endpoints.ts'
import type { HttpResponse, RequestEffect } from './retry-rules.ts'
import type { WriteId } from './session.ts'
import type { HttpRequest, SharedRequest } from './shared-request.ts'

/** How many attempts of a call may be in flight at a time. */
export const maxOpenAttempts = 4

/** A request, with the rules for retrying it. */
export type ApiRequest = ((HttpRequest & { readonly operation?: never }) | OperationRequest) & {
  readonly effect: RequestEffect
  readonly signal?: AbortSignal | undefined
  /** The id by which the server recognizes a retry of this write. By default the client generates an id. */
  readonly idempotencyKey?: string | undefined
  /**
   * Each time that this many milliseconds pass without a response, the request is also sent on another
   * connection.
   */
  readonly hedgeMs?: number | undefined
  /**
   * The keys and ranges that a write may change. The write waits for the client's earlier writes of those
   * keys.
   */
  readonly writeTargets?: readonly WriteTarget[] | undefined
  /** Decides which earlier writes this write must wait for. Default: the client's own order of writes. */
  readonly writeOrder?: WriteOrdering | undefined
}

/** An operation, which may share a request with others. */
export type OperationRequest = {
  readonly operation: SingleOperation
  /**
   * Builds the request that sends the operation alone. Returns undefined if the key does not fit into a URL.
   * The operation is then sent in a batch of one.
   */
  readonly buildUnbatchedRequest: (operation: SingleOperation) => HttpRequest | undefined
  /**
   * The query string for a batch with this operation. It applies to the whole batch, so only reads with the
   * same `maxStale` share a batch.
   */
  readonly batchQueryString?: string | undefined
}

/** One call, which may take several attempts. All times are values of `performance.now()`. */
export type Call = {
  readonly request: ApiRequest
  readonly requestKind: RequestKind
  /** Undefined if the application has no OpenTelemetry. */
  readonly span: CallSpan | undefined
  readonly deadline: number
  /** The call's place in the client's order of writes. Undefined if the request has no `writeTargets`. */
  readonly writeOrderPlace: PlaceInWriteOrder | undefined
  readonly resolve: (response: HttpResponse) => void
  readonly reject: (error: unknown) => void
  credential: Credential
  /**
   * Asks the token function for a new secret, after a node has refused the current one. A call may do that
   * only once. Undefined afterwards, and if the client has no token function.
   */
  renewCredential: (() => Promise<Credential>) | undefined
  /**
   * What the call is doing: its newest attempt, its wait for earlier writes of its keys, or `waiting` for a
   * backoff or a write id. Undefined while the call waits only for its overdue attempts.
   */
  currentAttemptOrWait: Attempt | WriteOrderWait | 'waiting' | undefined
  /** The attempts that are overdue but still in flight. */
  overdueAttempts: Set<Attempt> | undefined
  /** True if the call has waited since it got its secret, so the token function may have a newer secret. */
  hasWaitedSinceGettingSecret: boolean
  hasEnded: boolean
  /**
   * For each endpoint, how often it has failed in this call, and when it may be asked again. Undefined before
   * the first failure.
   */
  failuresByEndpoint:
    | Map<
        string,
        { readonly failureCount: number; readonly retryNotBefore: number; readonly isPermanent: boolean }
      >
    | undefined
  allEndpointsPausedUntil: number
  lastError: TrivetError | undefined
  lastErrorEndpoint: string | undefined
  /**
   * The id by which the server recognizes a retry of this write. The client replaces the id only while no
   * attempt is in flight, because the server could otherwise apply the write under both ids.
   */
  writeId: WriteId | undefined
  /**
   * If an earlier attempt may have taken effect, the error that says why its outcome is unknown. The call
   * then rejects with `outcome-unknown`, unless a later response has the write's final outcome.
   */
  unknownOutcomeError: TrivetError | undefined
}

/** Whether an earlier write of the same keys is still open. */
export function hasEarlierWrite({ writeOrderPlace }: Call): boolean {
  return writeOrderPlace !== undefined && !writeOrderPlace.isFirstInWriteOrder
}

/**
 * Returns the call that has this place in the client's order of writes. Undefined if the place is only
 * reserved so far, or if the call has ended.
 */
export function callAtWriteOrderPlace(writeOrderPlace: PlaceInWriteOrder | undefined): Call | undefined {
  return writeOrderPlace?.backendCall as Call | undefined
}

/**
 * Returns the current attempt of the previous write of this call's key, if the two writes may share a batch.
 */
export function attemptOfPreviousWrite({ writeOrderPlace }: Call): Attempt | undefined {
  const currentAttemptOrWait = callAtWriteOrderPlace(
    writeOrderPlace?.previousBatchableWrite,
  )?.currentAttemptOrWait
  return currentAttemptOrWait instanceof Attempt ? currentAttemptOrWait : undefined
}

/** The result of one attempt. `sent` is true if any byte of the request may have been sent. */
export type AttemptResult =
  /**
   * The node has responded. `isOvertakenByLaterWrite` is true if the node gave this write a retryable
   * refusal, but may have accepted a later write of its key in the same batch. A retry would then reverse
   * their order.
   */
  | { readonly type: 'response'; readonly response: HttpResponse; readonly isOvertakenByLaterWrite: boolean }
  /** The attempt was not sent, because an earlier write of the key is in another request. */
  | { readonly type: 'deferred' }
  | { readonly type: 'failed'; readonly cause: unknown; readonly sent: boolean }
  /** The client gave up, because the attempt's time was over or the caller aborted the call. */
  | { readonly type: 'timeout' | 'aborted'; readonly sent: boolean }

/**
 * The timer and the callbacks that a client's attempts share. `onAttemptEnd` runs once for each attempt, and
 * `onAttemptOverdue` at most once before that. Neither throws.
 */
export type AttemptContext = {
  readonly timeouts: Timeouts
  readonly onAttemptOverdue: (attempt: Attempt) => void
  readonly onAttemptEnd: (attempt: Attempt, result: AttemptResult) => void
}

export type AttemptPlan = {
  readonly endpoint: string
  readonly startedAt: number
  /** How long the server may take to begin its response. */
  readonly headersTimeoutMs: number
  /**
   * After this time without a response the attempt is overdue. Another attempt may then begin, and this
   * attempt stays open.
   */
  readonly overdueAfterMs: number | undefined
  /**
   * When the client gives up the attempt if its response has not begun. Never after the deadline of the call.
   */
  readonly giveUpAt: number
  /**
   * The time by which the node must send a refusal, so that the refusal arrives before `giveUpAt`. Infinite
   * if the client does not need the refusal to know the outcome, as for a read.
   */
  readonly refusalDueAt: number
}

/** One attempt of a call, at one endpoint. The attempt ends once, and ignores all later events. */
export class Attempt implements TimeoutHandler {
  readonly call: Call
  readonly endpoint: string
  readonly credential: Credential
  readonly startedAt: number
  /** The time by which the response's headers should arrive, as a value of `performance.now()`. */
  readonly headersDeadline: number
  readonly refusalDueAt: number
  timerIndex = -1
  /**
   * The attempts that share a batch with this attempt, or `queued` while it waits for a batch. Only the
   * batcher writes this field.
   */
  batchMembers: 'queued' | readonly Attempt[] | undefined
  readonly #context: AttemptContext
  readonly #onAbort: (() => void) | undefined
  readonly #giveUpAt: number
  #request: SharedRequest | undefined
  #mayBecomeOverdue: boolean
  #hasEnded = false

  constructor(
    call: Call,
    { endpoint, startedAt, headersTimeoutMs, overdueAfterMs, giveUpAt, refusalDueAt }: AttemptPlan,
    context: AttemptContext,
  ) {
    this.call = call
    this.endpoint = endpoint
    this.credential = call.credential
    this.#mayBecomeOverdue = overdueAfterMs !== undefined
    this.startedAt = startedAt
    this.headersDeadline = startedAt + headersTimeoutMs
    this.refusalDueAt = refusalDueAt
    this.#giveUpAt = giveUpAt
    this.#context = context
    const { signal } = call.request
    if (signal !== undefined) {
      this.#onAbort = this.#giveUp.bind(this, 'aborted')
      signal.addEventListener('abort', this.#onAbort, { once: true })
    }
    context.timeouts.set(
      this,
      overdueAfterMs === undefined ? giveUpAt : startedAt + overdueAfterMs,
      startedAt,
    )
  }

  get hasEnded(): boolean {
    return this.#hasEnded
  }

  /**
   * Attaches the attempt to the HTTP request that carries it. An attempt can get a second request, as when a
   * refused batch is split. The new request then takes over whether the earlier request was sent, and whether
   * its response had begun.
   */
  attachToRequest(request: SharedRequest): void {
    if (this.#request !== undefined) request.inheritProgress(this.#request)
    this.#request = request
  }

  endWithResponse(response: HttpResponse, isOvertakenByLaterWrite = false): void {
    this.#end({ type: 'response', response, isOvertakenByLaterWrite })
  }

  endAsDeferred(): void {
    this.#end({ type: 'deferred' })
  }

  endWithFailure(cause: unknown): void {
    if (this.#hasEnded) return
    this.#end({ type: 'failed', cause, sent: this.#wasSent })
    // Tells the HTTP request that this attempt no longer waits for it. If no other attempt waits either, the
    // request is aborted, because its response may be a stream that nobody would read.
    this.#request?.detachAttempt()
  }

  onTimeout(): void {
    const now = performance.now()
    const hasResponseBegun = this.#request?.hasResponseBegun === true
    // Once the response has begun, the attempt's own timeout no longer applies. The rest of the response may
    // take until the deadline of the call.
    const finalDeadline = hasResponseBegun ? this.call.deadline : this.#giveUpAt
    if (now >= finalDeadline || !(hasResponseBegun || this.#mayBecomeOverdue)) {
      this.#giveUp('timeout')
      return
    }
    this.#mayBecomeOverdue = false
    this.#context.timeouts.set(this, finalDeadline, now)
    if (!hasResponseBegun) this.#context.onAttemptOverdue(this)
  }

  /** Gives up the attempt. Must be called if the call ends while this attempt is in flight. */
  abandon(): void {
    this.#giveUp('aborted')
  }

  get #wasSent(): boolean {
    return this.#request?.sent === true
  }

  #giveUp(type: 'timeout' | 'aborted'): void {
    if (this.#hasEnded) return
    this.#end({ type, sent: this.#wasSent })
    this.#request?.detachAttempt()
  }

  #end(result: AttemptResult): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    this.#context.timeouts.clear(this)
    if (this.#onAbort !== undefined) this.call.request.signal?.removeEventListener('abort', this.#onAbort)
    this.#context.onAttemptEnd(this, result)
  }
}
