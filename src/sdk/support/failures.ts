// Classifies errors: a refusal by Trivet, a temporary outage that a retry may outlast, or a bug in the
// caller's code.

import { TrivetError } from '../../protocol/errors.ts'
import { isInstance } from './runtime.ts'

/** Whether the cluster was unavailable or busy, so that an idempotent call may succeed later. */
export function isTransient(error: unknown): boolean {
  return error instanceof TrivetError && (error.retryable || error.outcome === 'unknown')
}

/** The error of a call of several requests that may be half done. */
export function halfDoneError(error: unknown, signal?: AbortSignal): unknown {
  if (!(error instanceof TrivetError)) {
    // The application catches the errors of its token function by their class, and they claim no outcome.
    if (!signal?.aborted) return error
    return new TrivetError('outcome-unknown', 'The call has ended halfway: repeat it', { cause: error })
  }
  if (error.outcome !== 'none') return error
  // A copy, because other calls may have got the same error.
  const copy = new TrivetError(error.code, error.detail, error)
  // Programs repeat a call while its outcome is unknown, which would never end for a final refusal.
  return Object.defineProperty(copy, 'outcome', { value: error.retryable ? 'unknown' : 'partial' })
}

/**
 * Whether the application's `jwt` function has returned no JWT, as it may while its provider is down. Background
 * work that has logged in before retries then, as it does if the function throws.
 */
export function isMissingJwt({ code, field }: TrivetError): boolean {
  return code === 'invalid-request' && field === 'jwt'
}

/** For each error that a node has sent, the revision that the node had reached when it began the request. */
export const nodeRevisionByError = new WeakMap<TrivetError, number>()

/** Marks a write that timed out in the client's own queue, which says nothing about the cluster. */
export const queueTimeoutMessage =
  'The write was not sent: it timed out behind earlier writes of this client; make fewer calls at once, or raise the timeout'

/**
 * The error of a write that has waited too long to be sent. It has no stack trace, which would show none of the
 * caller's code. Under an overload, the traces would take the time that the other writes need.
 */
export function unsentWriteError(message: string): TrivetError {
  const limit: unknown = Reflect.get(Error, 'stackTraceLimit')
  // Unlike an assignment, this does not throw if `Error` is frozen.
  Reflect.set(Error, 'stackTraceLimit', 0)
  const error = new TrivetError('deadline-exceeded', message)
  Reflect.set(Error, 'stackTraceLimit', limit)
  return error
}

/**
 * Tells a programming error from a network failure, which `fetch` both reports as a `TypeError`. The pattern
 * matches the messages that JavaScript engines and web APIs use for programming errors. Network failures
 * cannot be matched instead, because their messages differ by runtime and language.
 */
const programmingErrorPattern =
  /is not (a function|a constructor|an object|(async )?iterable)|^cannot (read|set|assign|convert|destructure|mix|use|add) |^can't access|is (undefined|null|locked|unusable)|^assignment to|illegal invocation|^failed to (execute|construct|parse)|invalid (header|url)/i

/** Matches the messages of the plain errors that Cloudflare's workerd throws when it is used wrongly. */
const workerdMisusePattern = /^Disallowed operation|^Cannot perform I\/O|is not implemented/

/**
 * Whether an error of `fetch` or of a stream is a bug, a missing feature of the runtime, or a signal of a
 * framework. Such an error is never retried, and reaches the caller unchanged.
 */
export function isProgrammingError(error: unknown): boolean {
  if (!isInstance(error, 'Error') || error instanceof TrivetError) return false
  // While Next.js prerenders a page, its `fetch` throws an error with a `digest` to make the page dynamic.
  if (typeof Object(error).digest === 'string') return true
  const { name, message, cause } = error as Error
  const code: unknown = Object(error).code ?? Object(cause).code
  if (typeof code === 'string') return /^(UND_)?ERR_INVALID_(ARG|URL|CHAR|HTTP_TOKEN|THIS)/.test(code)
  if (name === 'TypeError') return programmingErrorPattern.test(message) || workerdMisusePattern.test(message)
  return name === 'ReferenceError' || name === 'RangeError' || workerdMisusePattern.test(message)
}
