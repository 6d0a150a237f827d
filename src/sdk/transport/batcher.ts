// Lets concurrent operations of a client share requests. Operations that are called together are sent together; those
// that are called while a request is in flight wait for the next one.

import { type BatchRequest, type MsgpackForm, msgpackType, operationLimits } from '../../protocol/rest.ts'
import type { SingleOperation } from '../operations.ts'
import type { CallSpan } from './call-span.ts'
import { pack } from './codec.ts'
import { unpackBatch } from './responses.ts'
import type { Effect, HttpResponse } from './retry-rules.ts'
import type { WriteId } from './session.ts'
import {
  type AttemptResult,
  type HttpRequest,
  PendingCall,
  type SendOptions,
  SharedRequest,
} from './shared-request.ts'
import { Timeouts } from './timeouts.ts'

/** Larger operations, in bytes, are sent alone, because packing would only copy them. */
const largeBytes = 64 * 1024

/** The maximum number of bytes of a batch: far fewer than the server accepts. */
const batchBytes = 1024 * 1024

/** From this many operations on, a second concurrent request is worth its cost, because so many share it. */
const minParallelBatch = 256

/** How many requests of a queue may be in flight at a time. With two, client, network and node work in parallel. Four are slower. */
const maxInFlight = 2

/** After this time a request that hangs no longer delays the operations behind it. */
const maxWaitMs = 20

/** What is sent to one endpoint, and how long to wait for it. The times are those of `performance.now()`. */
export type CallAttempt = {
  readonly endpoint: string
  readonly effect: Effect
  readonly writeId: WriteId | undefined
  /** The signal of the caller. */
  readonly signal: AbortSignal | undefined
  readonly span: CallSpan | undefined
  /** When to give up, unless the response has begun. */
  readonly headersDeadline: number
  /** When to give up in any case. */
  readonly deadline: number
} & AttemptContent

/** What is sent: a request, or an operation that can share a batch. */
export type AttemptContent =
  | { readonly operation?: never; readonly request: HttpRequest }
  | {
      readonly operation: SingleOperation
      /**
       * The request that sends the operation alone. Undefined when its key does not fit into a URL: then it is sent in
       * a batch of one.
       */
      readonly single: () => HttpRequest | undefined
      /**
       * The query of a batch with this operation. It counts for the whole batch, which only reads with the same bound share.
       */
      readonly query?: string | undefined
    }

export type Post = (endpoint: string, request: HttpRequest, options: SendOptions) => Promise<HttpResponse>

type PendingOperation = PendingCall<Extract<CallAttempt, { operation: SingleOperation }>>

/** Operations that can share requests: to the same endpoint, and either reads, or writes of the same session. */
type BatchQueue = {
  readonly endpoint: string
  readonly effect: Effect
  readonly session: string | undefined
  readonly query: string | undefined
  inFlight: number
  waiting: PendingOperation[]
  bytes: number
  /**
   * The keys of writes that are in flight, with their number. A later operation on such a key waits, so that the writes
   * of a key keep their order. Stores are not told apart, because building a name for each write costs more than a rare wait.
   */
  readonly keys: Map<string, number>
  /** Whether the waiting operations are about to be sent. */
  starting: boolean
  timer: ReturnType<typeof setTimeout> | undefined
}

/** Sends operations: one alone by its own route, several together in a batch. */
export class Batcher {
  readonly #post: Post
  readonly #timeouts = new Timeouts()
  readonly #queues = new Set<BatchQueue>()
  #lastQueue: BatchQueue | undefined

  constructor(post: Post) {
    this.#post = post
  }

  /** Resolves with the outcome of the attempt, whether the operation was sent alone or in a batch. Never rejects. */
  send(attempt: CallAttempt): Promise<AttemptResult> {
    return new Promise((resolve) => {
      if (attempt.operation === undefined) {
        const member = new PendingCall(attempt, 0, resolve, this.#timeouts)
        void this.#sendAlone(member, attempt.request)
        return
      }
      const member = new PendingCall(attempt, bytesOf(attempt.operation), resolve, this.#timeouts)
      // A write with an idempotency key of its own cannot share a request, because the key is a header of the request.
      const isNamed = attempt.effect === 'once' && attempt.writeId?.numbered === undefined
      const apart = isNamed || (attempt.query !== undefined && !attempt.query.startsWith('?maxStale='))
      if (apart || member.bytes > largeBytes) void this.#send([member])
      else this.#enqueue(this.#queueOf(attempt), member)
    })
  }

  #enqueue(queue: BatchQueue, member: PendingOperation): void {
    queue.waiting.push(member)
    queue.bytes += member.bytes
    if (queue.starting) return
    if (queue.inFlight < maxInFlight && (queue.inFlight === 0 || isWorthwhile(queue))) {
      // In a microtask, so that all operations that are called now are sent together.
      queue.starting = true
      queueMicrotask(() => this.#sendNext(queue, false))
    } else if (isFull(queue)) {
      this.#sendNext(queue, true)
    } else {
      queue.timer ??= setTimeout(() => this.#sendNext(queue, true), maxWaitMs)
    }
  }

  #queueOf({ endpoint, effect, writeId, query }: PendingOperation['attempt']): BatchQueue {
    const session = writeId?.numbered?.session
    const fits = (queue: BatchQueue | undefined): queue is BatchQueue =>
      queue?.session === session &&
      queue?.endpoint === endpoint &&
      queue.effect === effect &&
      queue.query === query
    let queue = this.#lastQueue
    if (!fits(queue)) {
      queue = [...this.#queues].find(fits) ?? newQueue({ endpoint, effect, session, query })
      this.#queues.add(queue)
      this.#lastQueue = queue
    }
    return queue
  }

  /** Sends the waiting operations, in as many requests as may be in flight. `overdue`: a request hangs, or too much waits. */
  #sendNext(queue: BatchQueue, overdue: boolean): void {
    queue.starting = false
    clearTimeout(queue.timer)
    queue.timer = undefined
    for (let force = overdue; queue.waiting.length > 0; force = false) {
      const may = queue.inFlight === 0 || (queue.inFlight < maxInFlight && isWorthwhile(queue))
      if (!force && !may) break
      const members = takeBatch(queue, force)
      if (members.length === 0) break
      this.#sendBatch(queue, members)
    }
    if (queue.waiting.length > 0) queue.timer = setTimeout(() => this.#sendNext(queue, true), maxWaitMs)
    else if (queue.inFlight === 0) this.#forget(queue)
  }

  #sendBatch(queue: BatchQueue, members: readonly PendingOperation[]): void {
    queue.inFlight += 1
    if (queue.effect !== 'none')
      for (const { attempt } of members) countWrite(queue.keys, attempt.operation, 1)
    void this.#send(members).then(() => {
      queue.inFlight -= 1
      if (queue.effect !== 'none')
        for (const { attempt } of members) countWrite(queue.keys, attempt.operation, -1)
      if (!queue.starting) this.#sendNext(queue, false)
    })
  }

  #forget(queue: BatchQueue): void {
    this.#queues.delete(queue)
    if (this.#lastQueue === queue) this.#lastQueue = undefined
  }

  /** Settles every member; never rejects. */
  async #send(members: readonly PendingOperation[]): Promise<void> {
    // Operations that were given up while they waited are not sent.
    const present = members.filter(({ settled }) => !settled)
    const [first] = present
    if (first === undefined) return
    try {
      const alone = present.length === 1 ? first.attempt.single() : undefined
      if (alone !== undefined) return await this.#sendAlone(first, alone)
      const response = await this.#post(first.attempt.endpoint, batchOf(present), new SharedRequest(present))
      if (present.length > 1 && isRefusedTogether(response.status)) return await this.#split(present)
      unpackBatch(response, present.length, (own, at) => present[at]?.responded(own))
    } catch (cause) {
      for (const member of present) member.failed(cause)
    }
  }

  async #sendAlone(member: PendingCall<CallAttempt>, request: HttpRequest): Promise<void> {
    const { endpoint, writeId } = member.attempt
    const shared = new SharedRequest([member])
    const headers = writeId && Object.assign(pair(writeId.header()), request.headers)
    try {
      member.responded(
        await this.#post(endpoint, headers === undefined ? request : { ...request, headers }, shared),
      )
    } catch (cause) {
      member.failed(cause)
    }
  }

  /**
   * The server has refused the whole batch: one operation is at fault, or the batch is too large. Sends each half by
   * itself, until every error belongs to a single operation.
   */
  async #split(members: readonly PendingOperation[]): Promise<void> {
    const middle = Math.ceil(members.length / 2)
    await Promise.all([this.#send(members.slice(0, middle)), this.#send(members.slice(middle))])
  }
}

function newQueue(identity: Pick<BatchQueue, 'endpoint' | 'effect' | 'session' | 'query'>): BatchQueue {
  return {
    ...identity,
    inFlight: 0,
    waiting: [],
    bytes: 0,
    keys: new Map(),
    starting: false,
    timer: undefined,
  }
}

/**
 * Takes operations for one request from the queue, in order: all of them, or a share when a second request is
 * worthwhile. Operations on keys with a write in flight stay in the queue, unless that write hangs.
 */
function takeBatch(queue: BatchQueue, overdue: boolean): readonly PendingOperation[] {
  const { waiting, keys } = queue
  const max = overdue ? operationLimits.operations : shareOf(queue)
  const taken: PendingOperation[] = []
  const left: PendingOperation[] = []
  let bytes = 0
  for (const member of waiting) {
    const blocked = !overdue && keys.size > 0 && keys.has(member.attempt.operation.key)
    const full = taken.length === max || (taken.length > 0 && bytes + member.bytes > batchBytes)
    if (blocked || full) {
      left.push(member)
      // The rest stays in the queue unseen, because it may contain operations on the same keys.
      if (full) {
        for (let at = taken.length + left.length; at < waiting.length; at += 1)
          left.push(waiting[at] ?? member)
        break
      }
      continue
    }
    taken.push(member)
    bytes += member.bytes
  }
  queue.waiting = left
  queue.bytes -= bytes
  return taken
}

/**
 * How many operations to send in one request: all of them, or a share when further requests are worthwhile. Never more
 * than a batch may have.
 */
function shareOf({ waiting, inFlight }: BatchQueue): number {
  const requests = Math.min(maxInFlight - inFlight, Math.floor(waiting.length / minParallelBatch))
  return Math.min(Math.ceil(waiting.length / Math.max(1, requests)), operationLimits.operations)
}

function isWorthwhile({ waiting, bytes }: BatchQueue): boolean {
  return waiting.length >= minParallelBatch || bytes >= batchBytes
}

function isFull({ waiting, bytes }: BatchQueue): boolean {
  return waiting.length >= operationLimits.operations || bytes >= batchBytes
}

function countWrite(keys: Map<string, number>, { key }: SingleOperation, change: 1 | -1): void {
  const count = (keys.get(key) ?? 0) + change
  if (count === 0) keys.delete(key)
  else keys.set(key, count)
}

function batchOf(members: readonly PendingOperation[]): HttpRequest {
  const operations = members.map(({ attempt: { operation, writeId } }) =>
    writeId?.numbered === undefined ? operation : { seq: writeId.numbered.seq, ...operation },
  )
  const { writeId, query = '' } = members[0]?.attempt ?? {}
  const header = writeId === undefined ? {} : pair(writeId.numbered?.sharedHeader() ?? writeId.header())
  return {
    method: 'POST',
    path: `/v1/batch${query}`,
    headers: { 'Content-Type': msgpackType, Accept: msgpackType, ...header },
    body: pack({ operations } satisfies BatchRequest<MsgpackForm>),
  }
}

function pair([name, value]: readonly [name: string, value: string]): Readonly<Record<string, string>> {
  return { [name]: value }
}

/** Whether the status refuses a batch for its contents. Then nothing has happened, and its parts can be sent again. */
function isRefusedTogether(status: number): boolean {
  return [400, 403, 404, 413, 415, 422].includes(status)
}

function bytesOf(operation: SingleOperation): number {
  const value = operation.op === 'set' ? operation.value.length : 0
  return 100 + operation.key.length * 3 + value
}
