// Lets concurrent operations of a client share requests. Operations that are called together are sent together; those
// that are called while a request is in flight wait for the next one.

import { msgpackType, operationLimits } from '../../protocol/rest.ts'
import type { Attempt, OperationRequest } from './call.ts'
import { packBatch } from './codec.ts'
import type { Credential } from './credentials.ts'
import { isRefusedInPaths } from './paths.ts'
import { unpackBatch } from './responses.ts'
import type { Effect, HttpResponse } from './retry-rules.ts'
import { type HttpRequest, type SendOptions, SharedRequest } from './shared-request.ts'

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

export type Post = (endpoint: string, request: HttpRequest, options: SendOptions) => Promise<HttpResponse>

type PendingOperation = Attempt & { readonly call: { readonly request: OperationRequest } }

/** The operations of one request. `keys` is collected only when a later batch may overtake this one. */
type Batch = { readonly members: readonly PendingOperation[]; keys: ReadonlySet<string> | undefined }

/** Operations that can share requests: to the same endpoint, with the same secret, and either reads, or writes of the same session. */
type BatchQueue = {
  readonly endpoint: string
  readonly credential: Credential
  readonly effect: Effect
  readonly session: string | undefined
  readonly query: string | undefined
  readonly inFlight: Set<Batch>
  waiting: PendingOperation[]
  bytes: number
  /** Whether the waiting operations are about to be sent. */
  starting: boolean
  timer: ReturnType<typeof setTimeout> | undefined
}

/** Sends operations: one alone by its own route, several together in a batch. */
export class Batcher {
  readonly #post: Post
  readonly #queues = new Set<BatchQueue>()
  #lastQueue: BatchQueue | undefined

  constructor(post: Post) {
    this.#post = post
  }

  /** Ends the attempt with its response or failure, whether its operation is sent alone or in a batch. */
  send(attempt: Attempt): void {
    const { request, writeId } = attempt.call
    if (request.operation === undefined) return void this.#sendAlone(attempt, request)
    const member = attempt as PendingOperation
    const bytes = bytesOf(member)
    // A write with an idempotency key of its own cannot share a request, because the key is a header of the request.
    const isNamed = request.effect === 'once' && writeId?.numbered === undefined
    const apart = isNamed || (request.query !== undefined && !request.query.startsWith('?maxStale='))
    if (apart || bytes > largeBytes) return void this.#send([member])
    const queue = this.#queueOf(member)
    queue.waiting.push(member)
    queue.bytes += bytes
    if (!queue.starting) this.#schedule(queue)
  }

  #schedule(queue: BatchQueue): void {
    if (maySend(queue)) {
      // In a microtask, so that all operations that are called now are sent together.
      queue.starting = true
      queueMicrotask(() => this.#sendNext(queue, false))
    } else if (isFull(queue)) {
      this.#sendNext(queue, true)
    } else {
      queue.timer ??= setTimeout(() => this.#sendNext(queue, true), maxWaitMs)
    }
  }

  #queueOf(member: PendingOperation): BatchQueue {
    if (this.#lastQueue === undefined || !fits(this.#lastQueue, member))
      this.#lastQueue = this.#findQueue(member)
    return this.#lastQueue
  }

  #findQueue(member: PendingOperation): BatchQueue {
    for (const queue of this.#queues) if (fits(queue, member)) return queue
    const queue = newQueue(member)
    this.#queues.add(queue)
    return queue
  }

  /** Sends the waiting operations, in as many requests as may be in flight. `overdue`: a request hangs, or too much waits. */
  #sendNext(queue: BatchQueue, overdue: boolean): void {
    queue.starting = false
    clearTimeout(queue.timer)
    queue.timer = undefined
    for (let force = overdue; queue.waiting.length > 0; force = false) {
      if (!force && !maySend(queue)) break
      const members = takeBatch(queue, force)
      if (members.length === 0) break
      this.#sendBatch(queue, members)
    }
    if (queue.waiting.length > 0) queue.timer = setTimeout(() => this.#sendNext(queue, true), maxWaitMs)
    else if (queue.inFlight.size === 0) this.#forget(queue)
  }

  #sendBatch(queue: BatchQueue, members: readonly PendingOperation[]): void {
    const batch: Batch = { members, keys: undefined }
    queue.inFlight.add(batch)
    void this.#send(members).then(() => {
      queue.inFlight.delete(batch)
      if (!queue.starting) this.#sendNext(queue, false)
    })
  }

  #forget(queue: BatchQueue): void {
    this.#queues.delete(queue)
    if (this.#lastQueue === queue) this.#lastQueue = undefined
  }

  /** Ends every attempt; never rejects. */
  async #send(members: readonly PendingOperation[]): Promise<void> {
    // Operations that were given up while they waited are not sent.
    const present = members.filter(({ hasEnded }) => !hasEnded)
    const [first] = present
    if (first === undefined) return
    try {
      const { request } = first.call
      const alone = present.length === 1 ? request.single(request.operation) : undefined
      if (alone !== undefined && !isRefusedInPaths(request.operation.key))
        return await this.#sendAlone(first, alone)
      const response = await this.#post(
        first.endpoint,
        batchOf(present),
        new SharedRequest(present, first.credential),
      )
      // A cluster may allow larger values than batches.
      if (alone !== undefined && response.status === 413) return await this.#sendAlone(first, alone)
      if (present.length > 1 && isRefusedTogether(response.status)) return await this.#split(present)
      unpackBatch(response, present.length, (own, at) => present[at]?.responded(own))
    } catch (cause) {
      for (const member of present) member.failed(cause)
    }
  }

  async #sendAlone(member: Attempt, request: HttpRequest): Promise<void> {
    const { endpoint } = member
    const { writeId } = member.call
    const shared = new SharedRequest([member], member.credential)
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

function fits(
  queue: BatchQueue,
  { endpoint, credential, call: { request, writeId } }: PendingOperation,
): boolean {
  return (
    queue.credential === credential &&
    queue.session === writeId?.numbered?.session &&
    queue.endpoint === endpoint &&
    queue.effect === request.effect &&
    queue.query === request.query
  )
}

function newQueue({ endpoint, credential, call: { request, writeId } }: PendingOperation): BatchQueue {
  return {
    endpoint,
    credential,
    effect: request.effect,
    session: writeId?.numbered?.session,
    query: request.query,
    inFlight: new Set(),
    waiting: [],
    bytes: 0,
    starting: false,
    timer: undefined,
  }
}

function maySend(queue: BatchQueue): boolean {
  const { size } = queue.inFlight
  return size === 0 || (size < maxInFlight && isWorthwhile(queue))
}

/**
 * Takes operations for one request from the queue, in order: all of them, or a share when a second request is
 * worthwhile. Operations on keys with a write in flight stay in the queue, unless that write hangs.
 */
function takeBatch(queue: BatchQueue, overdue: boolean): readonly PendingOperation[] {
  const { waiting } = queue
  const ahead = overdue ? [] : keysInFlight(queue)
  const max = overdue ? operationLimits.operations : shareOf(queue)
  const taken: PendingOperation[] = []
  const left: PendingOperation[] = []
  let bytes = 0
  for (const member of waiting) {
    const size = bytesOf(member)
    const blocked = ahead.length > 0 && hasKeyOf(ahead, member)
    const full = taken.length === max || (taken.length > 0 && bytes + size > batchBytes)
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
    bytes += size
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
  const requests = Math.min(maxInFlight - inFlight.size, Math.floor(waiting.length / minParallelBatch))
  return Math.min(Math.ceil(waiting.length / Math.max(1, requests)), operationLimits.operations)
}

function isWorthwhile({ waiting, bytes }: BatchQueue): boolean {
  return waiting.length >= minParallelBatch || bytes >= batchBytes
}

function isFull({ waiting, bytes }: BatchQueue): boolean {
  return waiting.length >= operationLimits.operations || bytes >= batchBytes
}

/**
 * The keys of each batch of writes that is in flight. A later operation on such a key waits, so that the writes of a key keep their
 * order. Stores are not told apart, because building a name for each write costs more than a rare wait.
 */
function keysInFlight({ effect, inFlight }: BatchQueue): readonly ReadonlySet<string>[] {
  if (effect === 'none' || inFlight.size === 0) return []
  return Array.from(inFlight, (batch) => {
    batch.keys ??= new Set(batch.members.map(({ call }) => call.request.operation.key))
    return batch.keys
  })
}

function hasKeyOf(sets: readonly ReadonlySet<string>[], { call }: PendingOperation): boolean {
  return sets.some((keys) => keys.has(call.request.operation.key))
}

function batchOf(members: readonly PendingOperation[]): HttpRequest {
  const operations = members.map(({ call }) => call.request.operation)
  const seqs = members.map(({ call }) => call.writeId?.numbered?.seq)
  const size = members.reduce((sum, member) => sum + bytesOf(member), 0)
  const writeId = members[0]?.call.writeId
  const query = members[0]?.call.request.query ?? ''
  const header = writeId === undefined ? {} : pair(writeId.numbered?.sharedHeader() ?? writeId.header())
  return {
    method: 'POST',
    path: `/v1/batch${query}`,
    headers: { 'Content-Type': msgpackType, Accept: msgpackType, ...header },
    body: packBatch(operations, seqs, size),
  }
}

function pair([name, value]: readonly [name: string, value: string]): Readonly<Record<string, string>> {
  return { [name]: value }
}

/** Whether the status refuses a batch for its contents. Then nothing has happened, and its parts can be sent again. */
function isRefusedTogether(status: number): boolean {
  return [400, 403, 404, 413, 415, 422].includes(status)
}

function bytesOf({ call }: PendingOperation): number {
  const { operation } = call.request
  const value = operation.op === 'set' ? operation.value.length : 0
  return 100 + operation.key.length * 3 + value
}
