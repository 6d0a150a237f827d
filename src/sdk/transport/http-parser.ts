// The grammar of an HTTP/1.1 response (RFC 9112), apart from the socket that it comes from.

import type { ResponseHeaders } from './exchange.ts'

/** The next line, which the parser gets without its end. Or so many bytes of the body, which it does not get; infinite: all until the close. */
export type ParserNeed = 'line' | number

type ParsedHead = {
  readonly status: number
  readonly headers: ResponseHeaders
  /** How long the connection may stay idle and still take a request. */
  readonly keepAliveMs: number
}

/** As in Node's `fetch`: the idle time if the server names none, and the margin before the time that it names. */
const keepAlive = { usualMs: 4000, marginMs: 2000 } as const

/** Yields what it needs next, first a line. Throws for anything but a response. `onHeaders` is called when the final response has begun. */
export function* parseResponse(
  method: string,
  onHeaders: () => void,
): Generator<ParserNeed, ParsedHead, string> {
  const fields = new Map<string, string>()
  let first = ''
  let status = 0
  // An interim response, such as 103, comes before the real one.
  while (status < 200) {
    fields.clear()
    first = yield 'line'
    if (!/^HTTP\/1\.[01] [1-9]\d\d( |$)/.test(first)) throw invalid('status line')
    status = Number(first.slice(9, 12))
    for (let line = yield 'line'; line !== ''; line = yield 'line') {
      const colon = line.indexOf(':')
      if (colon < 1) throw invalid('header')
      const name = line.slice(0, colon).toLowerCase()
      const value = line.slice(colon + 1).trimStart()
      fields.set(name, fields.has(name) ? `${fields.get(name)}, ${value}` : value)
    }
  }
  onHeaders()
  const hasBody = method !== 'HEAD' && status !== 204 && status !== 304
  const length = hasBody ? lengthOf(fields) : 0
  if (length === 'chunked') yield* chunks()
  else if (length > 0) yield length
  const closes =
    length === Number.POSITIVE_INFINITY || first[7] === '0' || /close/i.test(fields.get('connection') ?? '')
  const seconds = /timeout=(\d+)/.exec(fields.get('keep-alive') ?? '')?.[1]
  const idleMs = seconds === undefined ? keepAlive.usualMs : Number(seconds) * 1000 - keepAlive.marginMs
  const headers = { get: (name: string) => fields.get(name.toLowerCase()) ?? null }
  return { status, headers, keepAliveMs: closes ? 0 : idleMs }
}

function lengthOf(fields: ReadonlyMap<string, string>): number | 'chunked' {
  const encoding = fields.get('transfer-encoding')
  const length = fields.get('content-length')
  if (encoding === undefined && length === undefined) return Number.POSITIVE_INFINITY
  if (encoding === undefined && /^\d{1,15}$/.test(length ?? '')) return Number(length)
  if (length === undefined && encoding?.toLowerCase() === 'chunked') return 'chunked'
  throw invalid('length')
}

function* chunks(): Generator<ParserNeed, void, string> {
  for (;;) {
    const size = Number.parseInt(/^[\da-f]{1,12}(?=$|[ ;])/i.exec(yield 'line')?.[0] ?? '', 16)
    if (size === 0) break
    if (Number.isNaN(size)) throw invalid('chunk')
    yield size
    if ((yield 'line') !== '') throw invalid('chunk')
  }
  // Skips the trailers.
  while ((yield 'line') !== '');
}

function invalid(part: string): Error {
  return new Error(`the response has an invalid ${part}; the server may not speak HTTP`)
}
