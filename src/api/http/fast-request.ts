// The parser of the HTTP fast path. It reads the requests that make up nearly all traffic without
// `node:http`: a GET or PUT of one key, a page or a batch, that arrives complete in one chunk.
//
// This parser accepts only simple requests, by rules stricter than those of HTTP. Every other request goes to
// `node:http`, unchanged and from its first byte, so a request means the same on both paths.

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'

/**
 * A complete request from the fast path. It has those fields of Node's `IncomingMessage` that handlers use.
 */
export class FastRequest {
  readonly complete = true
  readonly method: string
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly socket: Socket
  /** The body, as a view into the chunk that arrived. */
  readonly body: Uint8Array

  constructor(fields: Pick<FastRequest, 'method' | 'url' | 'headers' | 'socket' | 'body'>) {
    this.method = fields.method
    this.url = fields.url
    this.headers = fields.headers
    this.socket = fields.socket
    this.body = fields.body
  }
}

/** A request as handlers get it, from the fast path or from `node:http`. */
export type AnyRequest = IncomingMessage | FastRequest

/**
 * The parsed header lines of a request. A client usually repeats the same lines, so a connection caches the
 * last result.
 */
export type HeaderLines = {
  readonly text: string
  readonly parsedHeaders: IncomingHttpHeaders
  /** The value of `Content-Length`; undefined if the header is absent. */
  readonly contentLength: number | undefined
}

/**
 * The parsed head of a request that the fast path's parser understands. `requestBytes` tells where the next
 * request on the connection begins.
 */
export type FastRequestHead = {
  readonly method: string
  readonly url: string
  readonly headers: HeaderLines
  /** The size of the whole request with its body, in bytes. */
  readonly requestBytes: number
  readonly bodyOffset: number
}

const headTerminator = Buffer.from('\r\n\r\n')

/**
 * Matches the request line: method, target and version. `CONNECT` is not matched, because the bytes after a
 * `CONNECT` are tunnel data and must not be parsed as requests.
 */
const requestLinePattern = /^(GET|PUT|HEAD|POST|DELETE|OPTIONS) ([\x21-\x7e]+) HTTP\/1\.1\r\n/

/**
 * Parses the request head at the beginning of a chunk. Returns undefined if the head is incomplete, or too
 * unusual for the fast path. `previousHeaders` are the parsed header lines of the connection's previous
 * request, which are reused if the text is the same.
 */
export function readHead(
  chunk: Buffer,
  previousHeaders: HeaderLines | undefined,
): FastRequestHead | undefined {
  const end = chunk.indexOf(headTerminator)
  if (end === -1) return undefined
  const head = chunk.toString('latin1', 0, end + 2)
  const [requestLine = '', method = '', url = ''] = requestLinePattern.exec(head) ?? []
  if (requestLine === '') return undefined
  const text = head.slice(requestLine.length)
  const headers = previousHeaders?.text === text ? previousHeaders : readHeaderLines(text)
  if (headers === undefined) return undefined
  const bodyOffset = end + headTerminator.length
  return { method, url, headers, requestBytes: bodyOffset + (headers.contentLength ?? 0), bodyOffset }
}

/**
 * Returns the request if the chunk contains exactly one complete simple GET, PUT or batch. Otherwise returns
 * undefined.
 */
export function toFastRequest(chunk: Buffer, head: FastRequestHead, socket: Socket): FastRequest | undefined {
  const { method, url, headers, requestBytes, bodyOffset } = head
  if (chunk.length !== requestBytes || !url.startsWith(method === 'POST' ? '/v1/batch' : '/v1/stores/'))
    return undefined
  const hasBody = headers.contentLength !== undefined
  if (method === 'GET' ? hasBody : (method !== 'PUT' && method !== 'POST') || !hasBody) return undefined
  return new FastRequest({
    method,
    url,
    headers: headers.parsedHeaders,
    socket,
    body: chunk.subarray(bodyOffset),
  })
}

/**
 * Matches one header line: a name, a colon, a space, and a value of printable ASCII without spaces around it.
 */
const headerLinePattern = /([\w!#$%&'*+.^`|~-]+): ([\x21-\x7e](?:[\x20-\x7e]*[\x21-\x7e])?)\r\n/y

/**
 * A request with one of these headers goes to `node:http`. These headers either change how a request is read,
 * or are parsed by Node into an array.
 */
const slowPathHeaders = new Set([
  'expect',
  'set-cookie',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
  'http2-settings',
  'proxy-connection',
  'keep-alive',
])

/**
 * Parses header lines. Returns undefined if any line is unusual, if a header occurs twice, or if there is no
 * `Host`.
 */
function readHeaderLines(text: string): HeaderLines | undefined {
  const fields: IncomingHttpHeaders = {}
  const seenNames = new Set<string>()
  let contentLength: number | undefined
  headerLinePattern.lastIndex = 0
  while (headerLinePattern.lastIndex < text.length) {
    const lineMatch = headerLinePattern.exec(text)
    if (lineMatch === null) return undefined
    const [, rawName = '', value = ''] = lineMatch
    const name = rawName.toLowerCase()
    if (slowPathHeaders.has(name) || seenNames.has(name)) return undefined
    seenNames.add(name)
    if (name === 'connection' && value.toLowerCase() !== 'keep-alive') return undefined
    if (name === 'content-length') {
      if (!/^(?:0|[1-9]\d{0,8})$/.test(value)) return undefined
      contentLength = Number(value)
    }
    fields[name] = value
  }
  return seenNames.has('host') ? { text, parsedHeaders: fields, contentLength } : undefined
}
