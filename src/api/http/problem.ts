// Turns any thrown error into an HTTP response: a problem document (RFC 9457) and its headers.

import type { NotReadyDetails } from '../../protocol/diagnosis.ts'
import { type ErrorCode, TrivetError } from '../../protocol/errors.ts'
import type { Problem } from '../../protocol/problem.ts'
import { headers, problemType } from '../../protocol/rest.ts'

/** The value of the `Retry-After` header, in seconds, for each error code that has one. */
const retryAfterSeconds: Partial<Record<ErrorCode, string>> = {
  overloaded: '1',
  'no-leader': '1',
  'not-ready': '1',
  'shutting-down': '1',
  'storage-full': '5',
}

/** Returns the problem document (RFC 9457) for an error. */
export function problemOf(error: TrivetError): Problem {
  return {
    type: `urn:trivet:${error.code}`,
    title: error.title,
    status: error.status,
    detail: error.detail,
    code: error.code,
    retryable: error.retryable,
    ...(error.field === undefined ? {} : { field: error.field }),
    ...(error.limit === undefined ? {} : { limit: error.limit }),
    ...(error.actual === undefined ? {} : { actual: error.actual }),
    ...(error.index === undefined ? {} : { index: error.index }),
    ...(error.revision === undefined ? {} : { revision: error.revision }),
  }
}

/**
 * Returns the headers of an error response: the error code, and `Retry-After` or `WWW-Authenticate` where
 * they apply.
 */
export function problemHeaders(error: TrivetError): readonly (readonly [string, string])[] {
  const headerList: [string, string][] = [[headers.error, error.code]]
  const retryAfter = retryAfterSeconds[error.code]
  if (retryAfter !== undefined) headerList.push(['Retry-After', retryAfter])
  if (error.code === 'unauthenticated') headerList.push(['WWW-Authenticate', 'Bearer'])
  return headerList
}

/**
 * Returns the body of an error response, and its specific headers as alternating names and values.
 * `healthDetails` says why the node is not ready or unhealthy.
 */
export function problemResponse(
  error: TrivetError,
  healthDetails?: Pick<Problem, 'reasons'> & NotReadyDetails,
): { readonly headerList: readonly string[]; readonly body: Buffer } {
  const headerList = [
    'Cache-Control',
    'no-store',
    ...problemHeaders(error).flat(),
    'Content-Type',
    problemType,
  ]
  return {
    headerList,
    body: Buffer.from(JSON.stringify({ ...problemOf(error), ...healthDetails })),
  }
}

/** The parts of Fastify's own errors that a response needs. */
type FrameworkError = Error & {
  readonly code?: string
  readonly statusCode?: number
}

export function malformedPathError(): TrivetError {
  return new TrivetError('invalid-request', 'The path must be percent-encoded UTF-8', { field: 'path' })
}

/**
 * Converts a thrown error to the error for the response. An unexpected error becomes `internal`, and keeps
 * its cause for the log.
 */
export function asTrivetError(thrown: unknown): TrivetError {
  if (thrown instanceof TrivetError) return thrown
  if (thrown instanceof Error) {
    const error: FrameworkError = thrown
    if (error.code === 'FST_ERR_BAD_URL') {
      return malformedPathError()
    }
    if (error.code === 'FST_ERR_CTP_INVALID_MEDIA_TYPE') {
      return new TrivetError('unsupported-media-type', 'This route does not support that Content-Type', {
        field: 'content-type',
      })
    }
    const status = error.statusCode ?? 500
    if (error.code?.startsWith('FST_') === true && status >= 400 && status < 500) {
      return new TrivetError('invalid-request', error.message)
    }
  }
  return new TrivetError(
    'internal',
    'The request failed unexpectedly: the log of the node has the reason under this request id',
    { cause: thrown },
  )
}
