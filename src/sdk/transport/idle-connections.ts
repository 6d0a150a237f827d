// Ends the idle connections that Node's `fetch` keeps to an address. Its pool has no method for that, and belongs to the program. But
// its diagnostics channels name the socket of each request, whichever dispatcher or wrapper the program has set up.

import { unref } from '../runtime.ts'

// The parts of Node that are used here. Written out, because the SDK is also compiled without Node's types.
type Socket = { once(event: 'close', listener: () => void): unknown; destroy(): unknown }
type Messages = {
  'undici:client:connected': {
    readonly socket: Socket
    readonly connectParams: { readonly protocol: string; readonly host: string }
  }
  'undici:client:sendHeaders': { readonly socket: Socket; readonly request: { readonly origin: unknown } }
  'undici:request:trailers': { readonly request: object }
  'undici:request:error': { readonly request: object }
}
type Host = {
  readonly versions?: { readonly undici?: string }
  readonly getBuiltinModule?: (name: 'node:diagnostics_channel') => {
    subscribe<Name extends keyof Messages>(name: Name, listener: (message: Messages[Name]) => void): void
  }
}

/** `requests` are those in flight. With HTTP/2 there may be several. */
type Connection = { readonly origin: string; readonly requests: Set<object>; isUsed: boolean }

/** A new connection that has had no request for so long is spare. */
const spareMs = 100

const droppedOrigins = new Set<string>()
const connections = new Map<Socket, Connection>()
const connectionOfRequest = new Map<object, Connection>()
let isTracking = false

/** Must be called before the first request. Does nothing outside Node. */
export function trackConnections(): void {
  if (isTracking) return
  isTracking = true
  const { process } = globalThis as { readonly process?: Host }
  const channels = process?.versions?.undici && process.getBuiltinModule?.('node:diagnostics_channel')
  if (!channels) return
  channels.subscribe('undici:client:connected', ({ socket, connectParams: { protocol, host } }) => {
    const connection = add(socket, `${protocol}//${host}`)
    // After an abort `fetch` opens a connection that carries no request. It may arrive after the others were dropped.
    if (droppedOrigins.has(connection.origin))
      unref(setTimeout(() => connection.isUsed || socket.destroy(), spareMs))
  })
  channels.subscribe('undici:client:sendHeaders', ({ socket, request }) => {
    const connection = connections.get(socket) ?? add(socket, String(request.origin))
    connection.isUsed = true
    connection.requests.add(request)
    connectionOfRequest.set(request, connection)
  })
  channels.subscribe('undici:request:trailers', ({ request }) => end(request))
  channels.subscribe('undici:request:error', ({ request }) => end(request))
}

/** The next request to this endpoint then opens a new connection. Requests in flight go on, also those of the program itself. */
export function dropIdleConnections(endpoint: string): void {
  const origin = endpoint.split('/', 3).join('/')
  droppedOrigins.add(origin)
  for (const [socket, connection] of connections) {
    if (connection.requests.size > 0 || connection.origin !== origin) continue
    connections.delete(socket)
    socket.destroy()
  }
}

function add(socket: Socket, origin: string): Connection {
  const connection = { origin, requests: new Set<object>(), isUsed: false }
  connections.set(socket, connection)
  socket.once('close', () => {
    connections.delete(socket)
    for (const request of connection.requests) end(request)
  })
  return connection
}

function end(request: object): void {
  connectionOfRequest.get(request)?.requests.delete(request)
  connectionOfRequest.delete(request)
}
