// Makes a write wait for the earlier writes of its keys, or adds it to their batch (`safety.md`, rule 18).
// `write-order.ts` determines the earlier writes.

import { OrderWait, orderTimeoutError, type PlaceInWriteOrder } from '../write-order.ts'
import { canShareRequest } from './batcher.ts'
import { attemptOfPreviousWrite, type Call, callAtPlace, maxOpenAttempts } from './call.ts'
import type { Timeouts } from './timeouts.ts'

/** The methods of the `Requester` that a waiting write needs. */
export type CallDispatcher = {
  /** The timeout of a call, in milliseconds. */
  readonly timeoutMs: number
  timeouts(): Timeouts
  /** Begins an attempt at this endpoint. */
  start(call: Call, endpoint: string, start: number): void
  /** Sends a call whose earlier writes have ended. */
  resume(call: Call, now: number): void
  /**
   * Ends a call that cannot wait any longer, unless one of its attempts is still in flight. Never rejects.
   */
  onRefusal(call: Call, error: unknown): Promise<void>
  wouldMissRefusal(call: Call, endpoint: string, start: number): boolean
}

/**
 * Handles a write that must not be sent yet, because an earlier write of its keys has not ended. The call
 * joins that write's batch if possible, and otherwise waits. Returns false, and does nothing, if there is no
 * earlier write. Throws the signal's reason.
 */
export function deferBehindEarlierWrites(dispatcher: CallDispatcher, call: Call, now: number): boolean {
  const { place } = call
  if (place === undefined || place.isFirst) return false
  call.request.signal?.throwIfAborted()
  if (!joinBatchOfPreviousWrite(dispatcher, call, now)) waitUntilFirst(dispatcher, call, place)
  return true
}

/**
 * Begins an attempt in the batch of the previous write of the key. Returns false if that batch was already
 * sent, or cannot take the call.
 */
function joinBatchOfPreviousWrite(dispatcher: CallDispatcher, call: Call, now: number): boolean {
  const previousWriteAttempt = attemptOfPreviousWrite(call)
  if (previousWriteAttempt?.batch !== 'queued' || previousWriteAttempt.credential !== call.credential)
    return false
  if (
    (call.lateAttempts?.size ?? 0) >= maxOpenAttempts ||
    (call.hasWaited && isNearDeadline(dispatcher, call, now, previousWriteAttempt.endpoint))
  )
    return false
  const { writeIds } = call.credential
  call.writeId ??= writeIds.tryTakeForBatch?.(now) ?? writeIds.tryTake(now)
  if (!canShareRequest(call)) return false
  if (call.currentStep instanceof OrderWait) call.currentStep.cancel()
  dispatcher.start(call, previousWriteAttempt.endpoint, now)
  return true
}

export function waitUntilFirst(dispatcher: CallDispatcher, call: Call, place: PlaceInWriteOrder): void {
  releaseUnusedSequenceNumber(call)
  call.hasWaited = true
  const giveUp = (error: unknown): void => {
    call.currentStep = undefined
    void dispatcher.onRefusal(call, call.request.signal?.aborted ? error : (call.lastError ?? error))
  }
  call.currentStep = new OrderWait(place, {
    deadline: { at: call.deadline, timeouts: dispatcher.timeouts() },
    signal: call.request.signal,
    onFailure: giveUp,
    onFirst: () => {
      const now = performance.now()
      if (isNearDeadline(dispatcher, call, now)) giveUp(orderTimeoutError())
      else dispatcher.resume(call, now)
    },
  })
}

/**
 * Whether a write that has waited is now too close to its deadline to be sent. Its response would probably
 * come too late, and the caller would get `outcome-unknown`. If the write is not sent, the caller knows that
 * it had no effect.
 */
function isNearDeadline(dispatcher: CallDispatcher, call: Call, now: number, endpoint?: string): boolean {
  if (now + dispatcher.timeoutMs / 10 > call.deadline) return true
  return endpoint !== undefined && dispatcher.wouldMissRefusal(call, endpoint, now)
}

/**
 * Adds the writes that wait for this call, because they have the same key, to the batch of this call's new
 * attempt.
 */
export function addWaitingWritesToBatch(dispatcher: CallDispatcher, call: Call, start: number): void {
  let nextCall = callAtPlace(call.place?.nextWrite)
  while (nextCall?.currentStep instanceof OrderWait && joinBatchOfPreviousWrite(dispatcher, nextCall, start))
    nextCall = callAtPlace(nextCall.place?.nextWrite)
  if (nextCall?.currentStep instanceof OrderWait) releaseUnusedSequenceNumber(nextCall)
}

/**
 * Gives back the sequence number of a write that must wait and has not been attempted yet. A session has a
 * limited number of them. If waiting writes kept them all, the earlier writes that they wait for could get
 * none.
 */
function releaseUnusedSequenceNumber(call: Call): void {
  if (call.failuresByEndpoint !== undefined || call.writeId?.sequenceNumber === undefined) return
  call.writeId.end()
  call.writeId = undefined
}
