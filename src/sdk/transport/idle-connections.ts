// Closes the SDK's idle connections to an address in the pool of Node's `fetch`. The pool belongs to the
// application, and has no method for that. But undici's diagnostics channels name the socket of each request,
// whichever dispatcher or wrapper the application has set up.
//
// The SDK never closes a connection that has carried a request of the application, because that connection
// may still be in use, as for a WebSocket or a tunnel.

import { unref } from '../support/runtime.ts'
import { userAgent } from './exchange.ts'

// The parts of Node that this file uses. They are declared here, because the SDK is also compiled without
// Node's types.
type Socket = {
  readonly alpnProtocol?: unknown
  once(event: 'close', listener: () => void): unknown
  destroy(): unknown
}
/** `headers` alternates names and values. */
type SentRequest = { readonly origin: unknown; readonly headers?: readonly unknown[] }
type DiagnosticsMessages = {
  'undici:client:connected': {
    readonly socket: Socket
    readonly connectParams: { readonly protocol: string; readonly host: string }
  }
  'undici:client:sendHeaders': { readonly socket: Socket; readonly request: SentRequest }
  'undici:request:trailers': { readonly request: object }
  'undici:request:error': { readonly request: SentRequest }
}
type NodeProcess = {
  readonly versions?: { readonly undici?: string }
  readonly getBuiltinModule?: (name: 'node:diagnostics_channel') => {
    subscribe<Name extends keyof DiagnosticsMessages>(
      name: Name,
      listener: (message: DiagnosticsMessages[Name]) => void,
    ): void
  }
}

type Connection = {
  readonly origin: string
  /** The requests in flight. With HTTP/2 there may be several. */
  readonly requests: Set<object>
  usedBy: 'nobody' | 'sdk' | 'application'
}

/** A new connection counts as unused if it has carried no request after this many milliseconds. */
const unusedConnectionAfterMs = 100

const originsWithDroppedConnections = new Set<string>()
/** The origins where a request of the SDK has failed or was aborted. */
const failedOrigins = new Set<string>()
const connectionBySocket = new Map<Socket, Connection>()
const connectionOfRequest = new Map<object, Connection>()
let isTracking = false

/**
 * Starts tracking the connections of Node's `fetch`. Must be called before the first request. Does nothing
 * outside Node.
 */
export function trackConnections(): void {
  if (isTracking) return
  isTracking = true
  const { process } = globalThis as { readonly process?: NodeProcess }
  const diagnosticsChannel =
    process?.versions?.undici && process.getBuiltinModule?.('node:diagnostics_channel')
  if (!diagnosticsChannel) return
  diagnosticsChannel.subscribe('undici:client:connected', ({ socket, connectParams: { protocol, host } }) => {
    const connection = trackConnection(socket, `${protocol}//${host}`)
    // When a request is aborted, Node's `fetch` opens a replacement connection that carries no request. It
    // may open only after `dropIdleConnections` has run, and may lead to the failed node again. So a new
    // connection to such an origin is closed if it stays unused.
    if (originsWithDroppedConnections.has(connection.origin))
      unref(
        setTimeout(() => {
          if (isLeftOverFromAbort(socket, connection)) socket.destroy()
        }, unusedConnectionAfterMs),
      )
  })
  diagnosticsChannel.subscribe('undici:client:sendHeaders', ({ socket, request }) => {
    const connection = connectionBySocket.get(socket) ?? trackConnection(socket, String(request.origin))
    if (!isSdkRequest(request)) connection.usedBy = 'application'
    if (connection.usedBy === 'application') return
    connection.usedBy = 'sdk'
    connection.requests.add(request)
    connectionOfRequest.set(request, connection)
  })
  diagnosticsChannel.subscribe('undici:request:trailers', ({ request }) => endRequest(request))
  diagnosticsChannel.subscribe('undici:request:error', ({ request }) => {
    if (isSdkRequest(request)) failedOrigins.add(String(request.origin))
    endRequest(request)
  })
}

/** Closes the SDK's idle connections to an endpoint. Requests in flight continue. */
export function dropIdleConnections(endpoint: string): void {
  const origin = endpoint.split('/', 3).join('/')
  originsWithDroppedConnections.add(origin)
  for (const [socket, connection] of connectionBySocket) {
    if (connection.requests.size > 0 || connection.origin !== origin) continue
    if (connection.usedBy !== 'sdk' && !isLeftOverFromAbort(socket, connection)) continue
    connectionBySocket.delete(socket)
    socket.destroy()
  }
}

function isSdkRequest({ headers }: SentRequest): boolean {
  return headers?.includes(userAgent) === true
}

/**
 * Whether this is probably an unused connection that `fetch` opened after the SDK aborted a request. An
 * HTTP/2 connection never counts. Some versions of Node do not report its requests, so it may only seem
 * unused.
 */
function isLeftOverFromAbort(socket: Socket, { origin, usedBy }: Connection): boolean {
  return usedBy === 'nobody' && failedOrigins.has(origin) && socket.alpnProtocol !== 'h2'
}

function trackConnection(socket: Socket, origin: string): Connection {
  const connection: Connection = { origin, requests: new Set(), usedBy: 'nobody' }
  connectionBySocket.set(socket, connection)
  socket.once('close', () => {
    connectionBySocket.delete(socket)
    for (const request of connection.requests) endRequest(request)
  })
  return connection
}

function endRequest(request: object): void {
  connectionOfRequest.get(request)?.requests.delete(request)
  connectionOfRequest.delete(request)
}
