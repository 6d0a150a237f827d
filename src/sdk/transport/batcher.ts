// Combines a client's concurrent operations into batch requests. Operations that are called together are sent
// together. Operations that are called while a request is in flight wait for the next request. A write is
// sent only after the earlier writes of its key have ended, or behind them in the same request
// (`write-order.ts`).

import { msgpackType, operationLimits } from '../../protocol/rest.ts'
import type { PlaceInWriteOrder } from '../model/write-order.ts'
import {
  type Attempt,
  attemptOfPreviousWrite,
  type Call,
  hasEarlierWrite,
  type OperationRequest,
} from './call.ts'
import { packBatch } from './codec.ts'
import type { Credential } from './credentials.ts'
import { mayProxyRefuseKey } from './paths.ts'
import { unpackBatch } from './responses.ts'
import type { HttpResponse, RequestEffect } from './retry-rules.ts'
import { type HttpRequest, type SendOptions, SharedRequest } from './shared-request.ts'

/**
 * An operation with more bytes than this is sent in its own request. A batch would save little for such an
 * operation, and would need a copy of its value.
 */
const maxBatchedOperationBytes = 64 * 1024

/** The most bytes in one batch request. This is far below the server's limit for a request body. */
const maxBatchBytes = 1024 * 1024

/**
 * While one batch request is in flight, a second one is sent only if this many operations are waiting, or a
 * full batch of bytes. Fewer operations are not worth the overhead of a request.
 */
const minOperationsForParallelRequest = 256

/**
 * The most batch requests of one queue that may be in flight. With two, the client, the network and the node
 * work in parallel. A limit of four gives less throughput.
 */
const maxRequestsInFlight = 2

/**
 * The longest time that operations wait in the queue while earlier batch requests are in flight. After that
 * they are sent anyway, because one of those requests may hang. A write still waits for the earlier writes of
 * its own key.
 */
const maxQueueWaitMs = 20

export type SendRequest = (
  endpoint: string,
  request: HttpRequest,
  options: SendOptions,
) => Promise<HttpResponse>

type PendingOperation = Attempt & { readonly call: { readonly request: OperationRequest } }

/**
 * Operations that can share a request. They have the same endpoint and secret, and are either all reads or
 * all writes of one session.
 */
type BatchQueue = {
  readonly endpoint: string
  readonly credential: Credential
  readonly effect: RequestEffect
  readonly sessionId: string | undefined
  readonly batchQueryString: string | undefined
  /** The number of this queue's requests that have no response yet. */
  inFlightRequestCount: number
  readonly waitingOperations: PendingOperation[]
  waitingBytes: number
  /** True while a microtask is scheduled to send the waiting operations. */
  isSendScheduled: boolean
  maxWaitTimer: ReturnType<typeof setTimeout> | undefined
}

/** Sends operations. A single operation uses its own REST route, and several use `POST /v1/batch`. */
export class Batcher {
  readonly #sendRequest: SendRequest
  readonly #queues = new Set<BatchQueue>()
  #lastQueue: BatchQueue | undefined

  constructor(sendRequest: SendRequest) {
    this.#sendRequest = sendRequest
  }

  /**
   * Sends the attempt's request, alone or in a batch, and ends the attempt with the response or the failure.
   */
  send(attempt: Attempt): void {
    const { request } = attempt.call
    if (request.operation === undefined) {
      void this.#sendAlone(attempt, request)
      return
    }
    const pendingOperation = attempt as PendingOperation
    if (!canShareRequest(attempt.call)) {
      void this.#sendInOneRequest([pendingOperation])
      return
    }
    const queue = this.#queueOf(pendingOperation)
    queue.waitingOperations.push(pendingOperation)
    queue.waitingBytes += estimateOperationBytes(request)
    pendingOperation.batchMembers = 'queued'
    if (!queue.isSendScheduled) this.#scheduleSend(queue)
  }

  #scheduleSend(queue: BatchQueue): void {
    if (maySendRequest(queue)) {
      // The batch leaves in a microtask, so that it includes all operations that are called in this tick.
      queue.isSendScheduled = true
      queueMicrotask(() => this.#sendWaitingOperations(queue, false))
    } else if (hasFullBatch(queue)) {
      this.#sendWaitingOperations(queue, true)
    } else {
      queue.maxWaitTimer ??= setTimeout(() => this.#sendWaitingOperations(queue, true), maxQueueWaitMs)
    }
  }

  #queueOf(pendingOperation: PendingOperation): BatchQueue {
    if (this.#lastQueue === undefined || !belongsToQueue(this.#lastQueue, pendingOperation))
      this.#lastQueue = this.#findQueue(pendingOperation)
    return this.#lastQueue
  }

  #findQueue(pendingOperation: PendingOperation): BatchQueue {
    for (const queue of this.#queues) if (belongsToQueue(queue, pendingOperation)) return queue
    const queue = newQueue(pendingOperation)
    this.#queues.add(queue)
    return queue
  }

  /**
   * Sends the waiting operations, in as many requests as may be in flight. With `mustSendNow`, one request is
   * sent even beyond that limit. Callers pass it when the operations have waited too long, or the queue is
   * full.
   */
  #sendWaitingOperations(queue: BatchQueue, mustSendNow: boolean): void {
    queue.isSendScheduled = false
    clearTimeout(queue.maxWaitTimer)
    queue.maxWaitTimer = undefined
    for (let mustSend = mustSendNow; queue.waitingOperations.length > 0; mustSend = false) {
      if (!mustSend && !maySendRequest(queue)) break
      this.#sendBatch(queue, takeBatch(queue, mustSend))
    }
    if (queue.waitingOperations.length > 0)
      queue.maxWaitTimer = setTimeout(() => this.#sendWaitingOperations(queue, true), maxQueueWaitMs)
    else if (queue.inFlightRequestCount === 0) this.#removeQueue(queue)
  }

  #sendBatch(queue: BatchQueue, attempts: readonly PendingOperation[]): void {
    queue.inFlightRequestCount += 1
    void this.#sendInOneRequest(attempts).then(() => {
      queue.inFlightRequestCount -= 1
      if (!queue.isSendScheduled) this.#sendWaitingOperations(queue, false)
    })
  }

  #removeQueue(queue: BatchQueue): void {
    this.#queues.delete(queue)
    if (this.#lastQueue === queue) this.#lastQueue = undefined
  }

  /** Sends the attempts in one request, and ends each of them. Never rejects. */
  async #sendInOneRequest(attempts: readonly PendingOperation[]): Promise<void> {
    const sendableAttempts = selectSendable(attempts)
    const [firstAttempt] = sendableAttempts
    if (firstAttempt === undefined) return
    try {
      const { request } = firstAttempt.call
      const singleRequest =
        sendableAttempts.length === 1 ? request.buildUnbatchedRequest(request.operation) : undefined
      if (singleRequest !== undefined && !mayProxyRefuseKey(request.operation.key))
        return await this.#sendAlone(firstAttempt, singleRequest)
      const response = await this.#sendRequest(
        firstAttempt.endpoint,
        buildBatchRequest(sendableAttempts),
        new SharedRequest(sendableAttempts, firstAttempt.credential),
      )
      // A single operation was sent as a batch, because a proxy might refuse its key in a URL. If the node
      // refuses that batch as too large, the operation is sent on its own route, whose size limit may be
      // higher.
      if (singleRequest !== undefined && response.status === 413)
        return await this.#sendAlone(firstAttempt, singleRequest)
      if (sendableAttempts.length > 1 && isBatchRefusal(response.status))
        return await this.#sendInHalves(sendableAttempts)
      const responses: HttpResponse[] = []
      unpackBatch(response, sendableAttempts.length, (memberResponse) => responses.push(memberResponse))
      deliverResponses(sendableAttempts, responses)
    } catch (cause) {
      for (const attempt of sendableAttempts) attempt.endWithFailure(cause)
    }
  }

  async #sendAlone(attempt: Attempt, request: HttpRequest): Promise<void> {
    const { endpoint } = attempt
    const { writeId } = attempt.call
    const sharedRequest = new SharedRequest([attempt], attempt.credential)
    const headers = writeId && Object.assign(headerObject(writeId.header()), request.headers)
    try {
      attempt.endWithResponse(
        await this.#sendRequest(
          endpoint,
          headers === undefined ? request : { ...request, headers },
          sharedRequest,
        ),
      )
    } catch (cause) {
      attempt.endWithFailure(cause)
    }
  }

  /**
   * Sends each half of a refused batch separately, until every error belongs to a single operation. The
   * server refuses a whole batch if one operation is invalid, or if the batch is too large.
   */
  async #sendInHalves(attempts: readonly PendingOperation[]): Promise<void> {
    const middleIndex = Math.ceil(attempts.length / 2)
    await Promise.all([
      this.#sendInOneRequest(attempts.slice(0, middleIndex)),
      this.#sendInOneRequest(attempts.slice(middleIndex)),
    ])
  }
}

/**
 * Whether the call may be sent in a batch with other calls. For a write, call it only after the write has got
 * its `writeId`.
 */
export function canShareRequest({ request, writeId }: Call): boolean {
  if (request.operation === undefined || estimateOperationBytes(request) > maxBatchedOperationBytes)
    return false
  // Only writes with a session's sequence number can be batched. An idempotency key is sent as an HTTP
  // header, so it would apply to the whole batch.
  if (request.effect === 'once' && writeId?.sequenceNumber === undefined) return false
  return request.batchQueryString === undefined || request.batchQueryString.startsWith('?maxStale=')
}

/**
 * Selects the attempts that may be sent now in one batch. A write is left out if an earlier write of its key
 * is unfinished and not in this batch, because it could overtake that write. Its call then waits for the
 * earlier write.
 */
function selectSendable(attempts: readonly PendingOperation[]): readonly PendingOperation[] {
  const batch: PendingOperation[] = []
  for (const attempt of attempts) {
    if (attempt.hasEnded) continue
    if (hasEarlierWrite(attempt.call) && attemptOfPreviousWrite(attempt.call)?.batchMembers !== batch) {
      attempt.endAsDeferred()
      continue
    }
    attempt.batchMembers = batch
    batch.push(attempt)
  }
  return batch
}

/** Gives each attempt its part of the batch's response. */
function deliverResponses(attempts: readonly PendingOperation[], responses: readonly HttpResponse[]): void {
  const overtakenWrites = responses.some(isRetryableRefusal)
    ? findOvertakenWrites(attempts, responses)
    : undefined
  for (const [index, response] of responses.entries()) {
    const attempt = attempts[index]
    attempt?.endWithResponse(
      response,
      overtakenWrites?.has(attempt.call.writeOrderPlace) === true && isRetryableRefusal(response),
    )
  }
}

/**
 * Finds the writes of a batch that a later write of the same key may have overtaken. Nodes up to 0.4.0
 * continue a batch after refusing one write, so the later write may have succeeded. The refused write must
 * then not be retried, because it would be applied after the later write.
 */
function findOvertakenWrites(
  attempts: readonly PendingOperation[],
  responses: readonly HttpResponse[],
): ReadonlySet<PlaceInWriteOrder | undefined> {
  const overtakenWrites = new Set<PlaceInWriteOrder | undefined>()
  for (const [index, response] of [...responses.entries()].reverse()) {
    const writeOrderPlace = attempts[index]?.call.writeOrderPlace
    if (
      writeOrderPlace?.previousBatchableWrite !== undefined &&
      (overtakenWrites.has(writeOrderPlace) || !isRetryableRefusal(response))
    )
      overtakenWrites.add(writeOrderPlace.previousBatchableWrite)
  }
  return overtakenWrites
}

function isRetryableRefusal({ status }: HttpResponse): boolean {
  return status === 429 || status === 503 || status === 507
}

function belongsToQueue(
  queue: BatchQueue,
  { endpoint, credential, call: { request, writeId } }: PendingOperation,
): boolean {
  return (
    queue.credential === credential &&
    queue.sessionId === writeId?.sequenceNumber?.sessionId &&
    queue.endpoint === endpoint &&
    queue.effect === request.effect &&
    queue.batchQueryString === request.batchQueryString
  )
}

function newQueue({ endpoint, credential, call: { request, writeId } }: PendingOperation): BatchQueue {
  return {
    endpoint,
    credential,
    effect: request.effect,
    sessionId: writeId?.sequenceNumber?.sessionId,
    batchQueryString: request.batchQueryString,
    inFlightRequestCount: 0,
    waitingOperations: [],
    waitingBytes: 0,
    isSendScheduled: false,
    maxWaitTimer: undefined,
  }
}

function maySendRequest(queue: BatchQueue): boolean {
  return (
    queue.inFlightRequestCount === 0 ||
    (queue.inFlightRequestCount < maxRequestsInFlight && isWorthSecondRequest(queue))
  )
}

/** Removes the operations for one request from the front of the queue. */
function takeBatch(queue: BatchQueue, mustSendNow: boolean): readonly PendingOperation[] {
  const plannedBatchSize = mustSendNow ? operationLimits.operations : plannedBatchSizeOf(queue)
  let operationCount = 0
  let batchBytes = 0
  for (const { call } of queue.waitingOperations) {
    const operationBytes = estimateOperationBytes(call.request)
    // A write that follows an unfinished write of its key is added even beyond the planned batch size. In the
    // same batch the node keeps their order. In a second request the write would have to wait for this
    // batch's response.
    const maxOperations = hasEarlierWrite(call) ? operationLimits.operations : plannedBatchSize
    if (
      operationCount >= maxOperations ||
      (operationCount > 0 && batchBytes + operationBytes > maxBatchBytes)
    )
      break
    operationCount += 1
    batchBytes += operationBytes
  }
  queue.waitingBytes -= batchBytes
  return queue.waitingOperations.splice(0, operationCount)
}

/**
 * The number of operations for the next request: all waiting operations, or half of them if two requests are
 * worthwhile. Never more than the limit of a batch.
 */
function plannedBatchSizeOf({ waitingOperations, inFlightRequestCount }: BatchQueue): number {
  const requestCount = Math.min(
    maxRequestsInFlight - inFlightRequestCount,
    Math.floor(waitingOperations.length / minOperationsForParallelRequest),
  )
  return Math.min(Math.ceil(waitingOperations.length / Math.max(1, requestCount)), operationLimits.operations)
}

function isWorthSecondRequest({ waitingOperations, waitingBytes }: BatchQueue): boolean {
  return waitingOperations.length >= minOperationsForParallelRequest || waitingBytes >= maxBatchBytes
}

function hasFullBatch({ waitingOperations, waitingBytes }: BatchQueue): boolean {
  return waitingOperations.length >= operationLimits.operations || waitingBytes >= maxBatchBytes
}

function buildBatchRequest(attempts: readonly PendingOperation[]): HttpRequest {
  const operations = attempts.map(({ call }) => call.request.operation)
  const sequenceNumbers = attempts.map(({ call }) => call.writeId?.sequenceNumber?.seq)
  const estimatedBytes = attempts.reduce((sum, { call }) => sum + estimateOperationBytes(call.request), 0)
  const writeId = attempts[0]?.call.writeId
  const query = attempts[0]?.call.request.batchQueryString ?? ''
  const writeIdHeader =
    writeId === undefined ? {} : headerObject(writeId.sequenceNumber?.batchHeader() ?? writeId.header())
  return {
    method: 'POST',
    path: `/v1/batch${query}`,
    headers: { 'Content-Type': msgpackType, Accept: msgpackType, ...writeIdHeader },
    body: packBatch(operations, sequenceNumbers, estimatedBytes),
  }
}

function headerObject([name, value]: readonly [name: string, value: string]): Readonly<
  Record<string, string>
> {
  return { [name]: value }
}

/**
 * Whether the status means that the node has refused a whole batch request because of its contents. In that
 * case none of its operations has run, so each can be sent again.
 */
function isBatchRefusal(status: number): boolean {
  return [400, 403, 404, 413, 415, 422].includes(status)
}

function estimateOperationBytes({ operation }: OperationRequest): number {
  const valueBytes = operation.op === 'set' ? operation.value.length : 0
  return 100 + operation.key.length * 3 + valueBytes
}
