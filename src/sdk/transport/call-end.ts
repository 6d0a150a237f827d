// Ends a call, and chooses the error that the call rejects with.

import { TrivetError } from '../../protocol/errors.ts'
import { WriteOrderWait } from '../model/write-order.ts'
import { Attempt, type Call } from './call.ts'
import { type HttpResponse, unknownOutcomeError } from './retry-rules.ts'

export function resolveCall(call: Call, response: HttpResponse): void {
  call.resolve(response)
  cleanUpCall(call)
  call.span?.endWithSuccess()
}

export function rejectCall(call: Call, error: unknown): void {
  if (call.hasEnded) return
  call.reject(error)
  cleanUpCall(call)
  call.span?.endWithError(error)
}

function cleanUpCall(call: Call): void {
  call.hasEnded = true
  if (call.currentAttemptOrWait instanceof Attempt) call.currentAttemptOrWait.abandon()
  else if (call.currentAttemptOrWait instanceof WriteOrderWait) call.currentAttemptOrWait.cancel()
  if (call.overdueAttempts !== undefined) for (const attempt of call.overdueAttempts) attempt.abandon()
  call.writeId?.markWriteEnded()
  call.writeOrderPlace?.leave()
}

/** Whether the call is a write with an attempt in flight. */
export function mayStillTakeEffect({ request, currentAttemptOrWait, overdueAttempts }: Call): boolean {
  return (
    request.effect !== 'none' && (currentAttemptOrWait instanceof Attempt || (overdueAttempts?.size ?? 0) > 0)
  )
}

/**
 * Chooses the error that the call rejects with. If an attempt of a write may have taken effect, or still may,
 * that is `outcome-unknown`. Otherwise it is the given error.
 */
export function finalErrorOf(call: Call, error: unknown): unknown {
  if (error instanceof TrivetError && error.code === 'outcome-unknown') return error
  if (call.unknownOutcomeError !== undefined)
    return new TrivetError('outcome-unknown', call.unknownOutcomeError.detail, { cause: error })
  return mayStillTakeEffect(call) ? unknownOutcomeError('an attempt has no response yet', error) : error
}

export function notSentError(): TrivetError {
  return new TrivetError(
    'deadline-exceeded',
    'The write was not sent: the cluster refused other requests until too little of its timeout was left',
  )
}

/**
 * Whether a new error should replace the call's last error, which the caller gets if all attempts fail. A
 * refusal from a node is the most informative, followed by a timeout. A failed connection is the least
 * informative, because one unreachable node does not explain why the other nodes failed too.
 */
export function isMoreInformativeError(
  { lastError, lastErrorEndpoint }: Call,
  endpoint: string,
  error: TrivetError,
): boolean {
  if (lastError === undefined || error.code !== 'deadline-exceeded') return true
  return isConnectionFailure(lastError) && !isConnectionFailure(error) && endpoint !== lastErrorEndpoint
}

/**
 * Whether the error reports a failed connection rather than a timeout. Both have the code
 * `deadline-exceeded`, but only a failed connection has a `cause`.
 */
function isConnectionFailure({ code, cause }: TrivetError): boolean {
  return code === 'deadline-exceeded' && cause !== undefined
}
