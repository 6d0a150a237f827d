// Parses the headers for exactly-once writes. With `Trivet-Session` or `Idempotency-Key` a client identifies
// a write, so that it can safely send the write again.

import type { IncomingHttpHeaders } from 'node:http'
import { type BatchIdempotency, type Idempotency, isIdempotencyKey } from '../../service/idempotency.ts'
import { invalid } from '../../service/refusals.ts'

/**
 * The headers with which a client identifies a write, so that a retry takes effect only once. Only routes
 * that write support them.
 */
export const idempotencyHeaders = ['idempotency-key', 'trivet-session'] as const

/**
 * Parses the idempotency headers, and returns undefined if there are none. Throws `invalid-request` if a
 * header is malformed, or if both are given.
 */
export function parseIdempotency(headers: IncomingHttpHeaders): Idempotency | undefined {
  const { key, session } = readIdempotencyHeaders(headers)
  if (session === undefined) return key === undefined ? undefined : { type: 'key', key }
  return parseSessionHeader(session)
}

/**
 * Like `parseIdempotency`, for a batch. The session header of a batch has no sequence number (`seq`), because
 * each write in the batch has its own number.
 */
export function parseBatchIdempotency(headers: IncomingHttpHeaders): BatchIdempotency | undefined {
  const { key, session } = readIdempotencyHeaders(headers)
  if (session === undefined) return key === undefined ? undefined : { type: 'key', key }
  const [, sessionId = '', acked] = /^([\w-]{1,64})[ \t]*;[ \t]*acked=(\d{1,15})$/.exec(session) ?? []
  if (sessionId === '') {
    throw invalid('trivet-session', 'The header Trivet-Session of a batch must be <id>; acked=<number>')
  }
  return { type: 'session', session: sessionId, acked: Number(acked) }
}

type IdempotencyHeaders = { readonly key: string | undefined; readonly session: string | undefined }

function readIdempotencyHeaders(headers: IncomingHttpHeaders): IdempotencyHeaders {
  const key = headers['idempotency-key']
  const session = headers['trivet-session']
  if (session !== undefined && key !== undefined) {
    throw invalid(
      'trivet-session',
      'The headers Idempotency-Key and Trivet-Session must not be given together',
    )
  }
  return {
    key: key === undefined ? undefined : parseIdempotencyKey(key),
    session: session === undefined ? undefined : String(session),
  }
}

function parseIdempotencyKey(headerValue: string | readonly string[]): string {
  const text = typeof headerValue === 'string' ? unquote(headerValue) : ''
  if (isIdempotencyKey(text)) return text
  throw invalid(
    'idempotency-key',
    'The header Idempotency-Key must be 1 to 128 visible ASCII characters, given once',
  )
}

/**
 * Removes the quotes of an idempotency key. Many clients send the key as a structured field string (RFC 9651,
 * 3.3.3), with a backslash before inner quotes and backslashes.
 */
function unquote(text: string): string {
  const [, textInsideQuotes] = /^"((?:[^"\\]|\\["\\])*)"$/.exec(text) ?? []
  return textInsideQuotes === undefined ? text : textInsideQuotes.replaceAll(/\\(["\\])/g, '$1')
}

function parseSessionHeader(text: string): Idempotency {
  const [, session = '', seq, acked] =
    /^([\w-]{1,64})[ \t]*;[ \t]*seq=(\d{1,15})[ \t]*;[ \t]*acked=(\d{1,15})$/.exec(text) ?? []
  if (session === '') {
    throw invalid('trivet-session', 'The header Trivet-Session must be <id>; seq=<number>; acked=<number>')
  }
  const requestId = { type: 'session', session, seq: Number(seq), acked: Number(acked) } as const
  if (requestId.acked >= requestId.seq) {
    throw invalid(
      'trivet-session',
      'In the header Trivet-Session, seq must be at least 1 and greater than acked',
    )
  }
  return requestId
}
