// Executes the application's writes on the embedded node. The writes of one key take effect in the order in
// which the application called them (`sdk/model/write-order.ts`). Writes that queue up on one key are proposed
// together, so that a busy key does not need one commit for each write.

import { TrivetError } from '../protocol/errors.ts'
import { operationLimits } from '../protocol/rest.ts'
import type { SingleOperation } from '../sdk/model/operations.ts'
import {
  type PlaceInWriteOrder,
  WriteOrder,
  type WriteOrderOptions,
  WriteOrderWait,
  type WriteTarget,
  writeOrderOption,
  writeTargetOf,
} from '../sdk/model/write-order.ts'
import { abortable } from '../sdk/support/sleep.ts'
import { Timeouts } from '../sdk/support/timeouts.ts'
import type { Idempotency } from '../service/idempotency.ts'
import type { InputDialect } from '../service/input/input.ts'
import { type Response, responseOfResult } from '../service/operations.ts'
import { isWrite, parseStandaloneOperation, rawTargetOf } from '../service/parse.ts'
import type { Call } from '../service/permit.ts'
import { requireTrivetError } from '../service/refusals.ts'
import type { Service } from '../service/service.ts'
import { executeSingle } from '../service/single.ts'
import type { PermittedWrite } from '../service/writes.ts'

export const embeddedDialect = { base64: false, allowsAnyContentType: true } as const satisfies InputDialect

/** The most bytes of values in a group of writes that are proposed together, as in a batch of the SDK. */
const maxGroupBytes = 1024 * 1024

/**
 * Writes that are proposed together all get the deadline of the first write. So a write joins a group only if
 * it was called at most this many milliseconds after the first. Otherwise it would lose too much of its own
 * timeout.
 */
const maxCallGapInGroupMs = 250

type CallWithIdempotency = Call & { readonly idempotency: Idempotency | undefined }

/** A write that is queued behind earlier writes of the same key. */
type WaitingWrite = {
  readonly operation: SingleOperation
  readonly call: CallWithIdempotency
  readonly queuePosition: PlaceInWriteOrder
  readonly orderWait: WriteOrderWait
  readonly resolveResponse: (response: Promise<Response>) => void
}

export class NodeWrites {
  readonly writeOrder = new WriteOrder()
  readonly #service: Service
  readonly #timeouts = new Timeouts()

  constructor(service: Service) {
    this.#service = service
  }

  /** Executes a write of one key. */
  async write(
    operation: SingleOperation,
    call: CallWithIdempotency,
    options: WriteOrderOptions,
  ): Promise<Response> {
    call.signal?.throwIfAborted()
    const queuePosition = (options[writeOrderOption] ?? this.writeOrder).enter([
      writeTargetOf(operation, { isUnbatchable: false }),
    ])
    try {
      if (queuePosition.isFirstInWriteOrder)
        return await executeSingle(this.#service, call, operation, embeddedDialect)
      return await new Promise<Response>((resolveResponse, onFailure) => {
        const orderWait = this.#waitUntilFirst(queuePosition, call, {
          onFirstInWriteOrder: () => this.#executeGroup(write),
          onFailure,
        })
        const write: WaitingWrite = { operation, call, queuePosition, orderWait, resolveResponse }
        queuePosition.backendCall = write
      })
    } finally {
      queuePosition.leave()
    }
  }

  /** Runs a transaction or a range delete once the earlier writes of its keys have ended. */
  async runInOrder<Result>(
    {
      writeTargets,
      call,
      options,
    }: { writeTargets: readonly WriteTarget[]; call: Call; options: WriteOrderOptions },
    execute: () => Promise<Result>,
  ): Promise<Result> {
    call.signal?.throwIfAborted()
    const queuePosition = (options[writeOrderOption] ?? this.writeOrder).enter(writeTargets)
    try {
      if (!queuePosition.isFirstInWriteOrder)
        await new Promise<void>((onFirstInWriteOrder, onFailure) =>
          this.#waitUntilFirst(queuePosition, call, { onFirstInWriteOrder, onFailure }),
        )
      return await execute()
    } finally {
      queuePosition.leave()
    }
  }

  #waitUntilFirst(
    queuePosition: PlaceInWriteOrder,
    { deadline, signal }: Call,
    callbacks: { readonly onFirstInWriteOrder: () => void; readonly onFailure: (error: unknown) => void },
  ): WriteOrderWait {
    return new WriteOrderWait(queuePosition, {
      deadline: { at: deadline, timeouts: this.#timeouts },
      signal,
      ...callbacks,
    })
  }

  #executeGroup(first: WaitingWrite): void {
    const group = groupOf(first)
    const replies = this.#propose(group, first.call.deadline)
    for (const [at, { call, orderWait, resolveResponse }] of group.entries()) {
      orderWait.cancel()
      const response = replies.then((groupReplies) => {
        const reply = groupReplies[at]
        if (reply === undefined || reply instanceof TrivetError) throw reply
        return responseOfResult(reply.unwrap())
      })
      resolveResponse(abortable(response, call.signal))
    }
  }

  async #propose(
    group: readonly WaitingWrite[],
    deadline: number,
  ): ReturnType<Service['writes']['writeEach']> {
    const writes = await Promise.all(group.map((write) => this.#authorize(write).catch(requireTrivetError)))
    return this.#service.writes.writeEach(writes, { deadline })
  }

  async #authorize({ operation: rawOperation, call }: WaitingWrite): Promise<PermittedWrite> {
    const { auth } = this.#service
    // Authorize without the caller's abort signal, because one aborted write must not fail the other writes
    // of its group.
    const permitFromLocalState = await auth.authorize({
      ...call,
      signal: undefined,
      target: rawTargetOf(rawOperation),
      mode: 'write',
    })
    const { operation, conditions } = parseStandaloneOperation(rawOperation, embeddedDialect)
    if (!isWrite(operation)) throw new Error('Only a write can wait for earlier writes')
    // Before refusing the write, check the token again with the leader. This node may not know the token's
    // newest grants yet (`safety.md`, rule 20).
    const permit = permitFromLocalState.hasGrant('read-write', operation.key)
      ? permitFromLocalState
      : await auth.reauthorizeAfterBarrier(permitFromLocalState)
    return { permit, operation, conditions, idempotency: call.idempotency }
  }
}

/**
 * Collects the writes that are proposed together: `first` and the writes queued behind it, up to the size
 * limits of a group.
 */
function groupOf(first: WaitingWrite): WaitingWrite[] {
  const group = [first]
  let groupBytes = valueBytesOf(first)
  for (
    let nextWrite = nextQueuedWrite(first);
    nextWrite !== undefined;
    nextWrite = nextQueuedWrite(nextWrite)
  ) {
    groupBytes += valueBytesOf(nextWrite)
    const isFull = group.length === operationLimits.operations || groupBytes > maxGroupBytes
    if (isFull || nextWrite.call.deadline > first.call.deadline + maxCallGapInGroupMs) break
    group.push(nextWrite)
  }
  return group
}

/**
 * Returns the next write in the queue of the same key. Returns undefined if there is none, or if that write
 * has already failed or been proposed.
 */
function nextQueuedWrite({ queuePosition }: WaitingWrite): WaitingWrite | undefined {
  const { nextBatchableWrite: follower } = queuePosition
  return follower?.onFirstInWriteOrder === undefined
    ? undefined
    : (follower.backendCall as WaitingWrite | undefined)
}

function valueBytesOf({ operation }: WaitingWrite): number {
  return operation.op === 'set' ? operation.value.length : 0
}
