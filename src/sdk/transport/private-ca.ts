// Sends requests to servers whose certificates are signed by a private CA. Only Node, Bun and Deno let an
// application choose its CAs. In a browser the user chooses them. The requests go through `node:https`, where
// applications install proxies and mocks.

import { TrivetError } from '../../protocol/errors.ts'
import { decodedResponse, decodedStream } from './content-coding.ts'
import {
  concatChunks,
  createFetchExchange,
  type ExchangeRequest,
  type Fetch,
  type HttpExchangeFunction,
} from './exchange.ts'
import { defaultExchange } from './global-exchange.ts'
import { dropIdleConnections } from './idle-connections.ts'
import type { Transport } from './sender.ts'

// The parts of Node's modules that this file uses. They are declared here, because the SDK is also compiled
// without Node's types.
type ErrorEmitter = { once(event: 'error', listener: (error: Error) => void): unknown }
type IncomingResponse = ErrorEmitter & {
  readonly statusCode?: number
  readonly rawHeaders: readonly string[]
  on(event: 'data', listener: (chunk: Uint8Array) => void): unknown
  once(event: 'end', listener: () => void): unknown
  resume(): unknown
}
type OutgoingRequest = ErrorEmitter & {
  once(event: 'response', listener: (response: IncomingResponse) => void): unknown
  end(body?: string | Uint8Array): unknown
}
/** The keys of `freeSockets` begin with `host:port:`. */
type Agent = { readonly freeSockets: Readonly<Record<string, readonly { destroy(): unknown }[] | undefined>> }
type NodeModules = {
  'node:crypto': { readonly X509Certificate: new (pem: string) => object }
  'node:https': {
    readonly Agent: new (options: { readonly ca: string; readonly keepAlive: boolean }) => Agent
    readonly request: (url: string, options: object) => OutgoingRequest
  }
  'node:stream': {
    readonly Readable: { toWeb(stream: IncomingResponse): ReadableStream<Uint8Array<ArrayBuffer>> }
  }
}
type NodeProcess = { readonly getBuiltinModule?: <K extends keyof NodeModules>(name: K) => NodeModules[K] }

/** `Response` refuses a body for these statuses. */
const statusesWithoutBody: ReadonlySet<number> = new Set([204, 205, 304])

/**
 * Returns a transport that trusts only the CAs in this PEM text. Throws `invalid-request` if the platform
 * does not permit that, or if the text is not a certificate.
 */
export function transportWithCa(ca: string): Required<Transport> & { readonly fetch: Fetch } {
  // Node's modules are loaded at run time, because bundlers for browsers fail on an import of them.
  const { process } = globalThis as { readonly process?: NodeProcess }
  const loadModule = process?.getBuiltinModule
  if (loadModule === undefined) {
    throw new TrivetError(
      'invalid-request',
      'ca works only in Node, Bun and Deno; a browser or worker must trust the CA itself',
      { field: 'ca' },
    )
  }
  const { X509Certificate } = loadModule('node:crypto')
  try {
    new X509Certificate(ca)
  } catch (cause) {
    throw new TrivetError('invalid-request', 'ca must be the text of a CA certificate in PEM, not its path', {
      field: 'ca',
      cause,
    })
  }
  const { Agent, request: httpsRequest } = loadModule('node:https')
  const { Readable } = loadModule('node:stream')
  const agent = new Agent({ ca, keepAlive: true })

  const sendHttpsRequest = (
    url: string,
    {
      method,
      headers,
      body,
      signal,
    }: Omit<ExchangeRequest, 'onHeaders' | 'cancellation'> & { readonly signal: AbortSignal | undefined },
  ): Promise<IncomingResponse> =>
    new Promise((resolve, reject) => {
      const request = httpsRequest(url, { agent, method, headers, signal })
      request.once('error', reject)
      request.once('response', resolve)
      request.end(body)
    })
  const fetchWithCa: Fetch = async (url, { method = 'GET', headers, body, signal }) => {
    const headerFields = Object.fromEntries(new Headers(headers))
    const request = {
      method,
      headers: headerFields,
      body: await bufferRequestBody(body),
      signal: signal ?? undefined,
    }
    const response = await sendHttpsRequest(url, request)
    const { statusCode: status = 0, rawHeaders } = response
    const init = { status, headers: headersOf(rawHeaders) }
    if (!statusesWithoutBody.has(status))
      return new Response(decodedStream(Readable.toWeb(response), init.headers), init)
    response.resume()
    return new Response(null, init)
  }
  const openStream = createFetchExchange(fetchWithCa)
  const exchangeWithCa: HttpExchangeFunction = async (url, request) => {
    if (request.streamsResponse) return openStream(url, request)
    const response = await sendHttpsRequest(url, { ...request, signal: request.cancellation.signal })
    request.onHeaders()
    const chunks: Uint8Array[] = []
    await new Promise<void>((resolve, reject) => {
      response.on('data', (chunk) => chunks.push(chunk))
      response.once('end', resolve)
      response.once('error', reject)
    })
    const { statusCode: status = 0, rawHeaders } = response
    return decodedResponse({ status, headers: headersOf(rawHeaders), body: concatChunks(chunks) })
  }
  const isHttps = (url: string) => url.startsWith('https:')
  return {
    fetch: (url, init) => (isHttps(url) ? fetchWithCa(url, init) : globalThis.fetch(url, init)),
    exchange: (url, request) => (isHttps(url) ? exchangeWithCa(url, request) : defaultExchange(url, request)),
    dropIdleConnectionsTo: (endpoint) =>
      isHttps(endpoint) ? dropFreeSockets(agent, endpoint) : dropIdleConnections(endpoint),
  }
}

function dropFreeSockets({ freeSockets }: Agent, endpoint: string): void {
  const { hostname, port } = new URL(endpoint)
  const socketNamePrefix = `${hostname.replace(/^\[|\]$/g, '')}:${port || 443}:`
  for (const [name, sockets = []] of Object.entries(freeSockets))
    if (name.startsWith(socketNamePrefix)) for (const socket of sockets) socket.destroy()
}

function headersOf(rawHeaders: readonly string[]): Headers {
  const headers = new Headers()
  for (let index = 0; index + 1 < rawHeaders.length; index += 2)
    headers.append(rawHeaders[index] ?? '', rawHeaders[index + 1] ?? '')
  return headers
}

async function bufferRequestBody(
  body: RequestInit['body'],
): Promise<string | Uint8Array<ArrayBuffer> | undefined> {
  if (body === undefined || body === null) return undefined
  if (typeof body === 'string') return body
  return new Uint8Array(await new Response(body).arrayBuffer())
}
