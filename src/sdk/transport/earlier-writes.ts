// Makes a write wait for the earlier writes of its keys, or adds it to their batch (`safety.md`, rule 18).
// `write-order.ts` determines the earlier writes.

import { type PlaceInWriteOrder, WriteOrderWait, writeOrderTimeoutError } from '../model/write-order.ts'
import type { Timeouts } from '../support/timeouts.ts'
import { canShareRequest } from './batcher.ts'
import { attemptOfPreviousWrite, type Call, callAtWriteOrderPlace, maxOpenAttempts } from './call.ts'

/** The methods of the `Requester` that a waiting write needs. */
export type CallDispatcher = {
  /** The timeout of a call, in milliseconds. */
  readonly callTimeoutMs: number
  timeouts(): Timeouts
  /** Begins an attempt at this endpoint. */
  startAttempt(call: Call, endpoint: string, startedAt: number): void
  /** Sends a call whose earlier writes have ended. */
  resumeAfterEarlierWrites(call: Call, now: number): void
  /**
   * Ends a call that cannot wait any longer, unless one of its attempts is still in flight. Never rejects.
   */
  failWaitingCall(call: Call, error: unknown): Promise<void>
  wouldMissRefusal(call: Call, endpoint: string, startedAt: number): boolean
}

/**
 * Handles a write that must not be sent yet, because an earlier write of its keys has not ended. The call
 * joins that write's batch if possible, and otherwise waits. Returns false, and does nothing, if there is no
 * earlier write. Throws the signal's reason.
 */
export function deferBehindEarlierWrites(dispatcher: CallDispatcher, call: Call, now: number): boolean {
  const { writeOrderPlace } = call
  if (writeOrderPlace === undefined || writeOrderPlace.isFirstInWriteOrder) return false
  call.request.signal?.throwIfAborted()
  if (!joinBatchOfPreviousWrite(dispatcher, call, now))
    waitUntilFirstInWriteOrder(dispatcher, call, writeOrderPlace)
  return true
}

/**
 * Begins an attempt in the batch of the previous write of the key. Returns false if that batch was already
 * sent, or cannot take the call.
 */
function joinBatchOfPreviousWrite(dispatcher: CallDispatcher, call: Call, now: number): boolean {
  const previousWriteAttempt = attemptOfPreviousWrite(call)
  if (previousWriteAttempt?.batchMembers !== 'queued' || previousWriteAttempt.credential !== call.credential)
    return false
  if (
    (call.overdueAttempts?.size ?? 0) >= maxOpenAttempts ||
    (call.hasWaitedSinceGettingSecret && isNearDeadline(dispatcher, call, now, previousWriteAttempt.endpoint))
  )
    return false
  const { writeIdSource } = call.credential
  call.writeId ??= writeIdSource.tryTakeForBatch?.(now) ?? writeIdSource.tryTake(now)
  if (!canShareRequest(call)) return false
  if (call.currentAttemptOrWait instanceof WriteOrderWait) call.currentAttemptOrWait.cancel()
  dispatcher.startAttempt(call, previousWriteAttempt.endpoint, now)
  return true
}

export function waitUntilFirstInWriteOrder(
  dispatcher: CallDispatcher,
  call: Call,
  writeOrderPlace: PlaceInWriteOrder,
): void {
  releaseUnusedSequenceNumber(call)
  call.hasWaitedSinceGettingSecret = true
  const giveUp = (error: unknown): void => {
    call.currentAttemptOrWait = undefined
    void dispatcher.failWaitingCall(call, call.request.signal?.aborted ? error : (call.lastError ?? error))
  }
  call.currentAttemptOrWait = new WriteOrderWait(writeOrderPlace, {
    deadline: { at: call.deadline, timeouts: dispatcher.timeouts() },
    signal: call.request.signal,
    onFailure: giveUp,
    onFirstInWriteOrder: () => {
      const now = performance.now()
      if (isNearDeadline(dispatcher, call, now)) giveUp(writeOrderTimeoutError())
      else dispatcher.resumeAfterEarlierWrites(call, now)
    },
  })
}

/**
 * Whether a write that has waited is now too close to its deadline to be sent. Its response would probably
 * come too late, and the caller would get `outcome-unknown`. If the write is not sent, the caller knows that
 * it had no effect.
 */
function isNearDeadline(dispatcher: CallDispatcher, call: Call, now: number, endpoint?: string): boolean {
  if (now + dispatcher.callTimeoutMs / 10 > call.deadline) return true
  return endpoint !== undefined && dispatcher.wouldMissRefusal(call, endpoint, now)
}

/**
 * Adds the writes that wait for this call, because they have the same key, to the batch of this call's new
 * attempt.
 */
export function addWaitingWritesToBatch(dispatcher: CallDispatcher, call: Call, startedAt: number): void {
  let nextCall = callAtWriteOrderPlace(call.writeOrderPlace?.nextBatchableWrite)
  while (
    nextCall?.currentAttemptOrWait instanceof WriteOrderWait &&
    joinBatchOfPreviousWrite(dispatcher, nextCall, startedAt)
  )
    nextCall = callAtWriteOrderPlace(nextCall.writeOrderPlace?.nextBatchableWrite)
  if (nextCall?.currentAttemptOrWait instanceof WriteOrderWait) releaseUnusedSequenceNumber(nextCall)
}

/**
 * Gives back the sequence number of a write that must wait and has not been attempted yet. A session has a
 * limited number of them. If waiting writes kept them all, the earlier writes that they wait for could get
 * none.
 */
function releaseUnusedSequenceNumber(call: Call): void {
  if (call.failuresByEndpoint !== undefined || call.writeId?.sequenceNumber === undefined) return
  call.writeId.markWriteEnded()
  call.writeId = undefined
}
