// Creates the HTTP or HTTPS server with its limits and timeouts, and refuses malformed requests before they
// reach a route.

import type { IncomingMessage, RequestListener, Server, ServerOptions, ServerResponse } from 'node:http'
import https from 'node:https'
import type { ConnectionLimiter } from '../../budget/connection-limit.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { TlsPair } from '../../service/listening.ts'
import { invalid } from '../../service/refusals.ts'
import { recordExpectContinue, startBodyTimer } from './body.ts'
import { Connections } from './connections.ts'
import { DirectResponse } from './direct-response.ts'
import {
  FastConnection,
  type FastConnectionDependencies,
  isAuthenticationOverdue,
} from './fast-connection.ts'
import { http } from './node-http.ts'
import { changedInternalsError, requireKnownInternals } from './node-internals.ts'
import type { ResponseContext } from './response-context.ts'

/**
 * The most bytes of the request line and all headers together. That leaves space for the longest key, whose
 * 4,096 bytes take three times as many when they are percent-encoded.
 */
export const maxHeaderBytes = 64 * 1024

/** The timeouts that apply to a client, in milliseconds. */
export type ClientTimeouts = {
  /** The time to send the headers of a request, and the time to finish a TLS handshake. */
  readonly headersMs: number
  /**
   * The time within which a new connection must send a valid token. After this time, an unauthenticated
   * connection closes with its next response.
   */
  readonly authenticationMs: number
  /**
   * The time to send the body of a request. It does not apply to bodies that are processed while they arrive,
   * such as a restore.
   */
  readonly requestBodyMs: number
  /** The time that a connection may be idle between two requests. */
  readonly idleBetweenRequestsMs: number
  /** The time that a client may neither read nor send anything while a request is open. */
  readonly stalledRequestMs: number
}

/**
 * The interval at which Node checks for requests whose headers are late, in milliseconds. It is long, because
 * each check wakes an otherwise idle process.
 */
const lateHeadersCheckIntervalMs = 2000

export type Listener = {
  readonly server: Server
  readonly connections: Connections
}

/**
 * Creates the server, which passes each request to `handleRequest` once its head is complete. The server does
 * not listen yet. Throws with a message for the operator if this Node's `node:http` is not as expected.
 */
export function createListener(options: {
  readonly connectionLimiter: ConnectionLimiter
  readonly responseContext: ResponseContext
  readonly handleRequest: RequestListener
  /**
   * Handles a complete request on the fast path, and returns true. Returns false, without any effect, for a
   * request that must go through `node:http` to `handleRequest`.
   */
  readonly tryHandleFastRequest: FastConnectionDependencies['tryHandleRequest']
  readonly tls: TlsPair | undefined
  readonly clientTimeouts: ClientTimeouts
}): Listener {
  requireKnownInternals()
  const { responseContext, handleRequest, tryHandleFastRequest, tls, clientTimeouts } = options
  const connections = new Connections({
    maxHeaderBytes,
    formatRefusal: (error) => responseContext.formatRefusal(error),
  })
  const onRequest = (message: IncomingMessage, response: ServerResponse): void => {
    connections.addRequest(message, response)
    startBodyTimer(message, clientTimeouts.requestBodyMs, () =>
      connections.refuseTimedOutRequest(message.socket),
    )
    connections.afterEarlierRequests(message, () => routeRequest(message, response))
  }
  const routeRequest = (message: IncomingMessage, response: ServerResponse): void => {
    const client = connections.clientOf(message)
    if (client !== undefined && isAuthenticationOverdue(client, clientTimeouts))
      response.setHeader('Connection', 'close')
    const hostProblem = describeHostHeaderProblem(message)
    if (hostProblem === undefined) handleRequest(message, response)
    else refuseAndClose(invalid('host', hostProblem), message, response)
  }
  const refuseAndClose = (error: TrivetError, message: IncomingMessage, response: ServerResponse): void =>
    new DirectResponse(responseContext, {
      message,
      response,
      url: message.url ?? '',
      route: undefined,
    }).sendErrorAndClose(error, message, response)
  const serverOptions: ServerOptions = {
    maxHeaderSize: maxHeaderBytes,
    headersTimeout: clientTimeouts.headersMs,
    // Node's timeout for whole requests is off, because it would also end long uploads such as a restore.
    // `startBodyTimer` limits each body instead, and a route can lift that limit.
    requestTimeout: 0,
    keepAliveTimeout: clientTimeouts.idleBetweenRequestsMs,
    connectionsCheckingInterval: Math.min(lateHeadersCheckIntervalMs, clientTimeouts.headersMs),
    // With this option, a request without a body emits no stream events, which saves a tenth of a GET's time.
    // Code that waited for the `end` event of such a request would wait forever. So `body.ts` first checks
    // the headers to see whether there is a body.
    optimizeEmptyRequests: true,
    // Node's check of the `Host` header is off, because its error response has no body that explains the
    // error. `describeHostHeaderProblem` checks the header instead.
    requireHostHeader: false,
  }
  const server =
    tls === undefined
      ? http.createServer(serverOptions, onRequest)
      : https.createServer(
          { ...serverOptions, ...tls, minVersion: 'TLSv1.2', handshakeTimeout: clientTimeouts.headersMs },
          onRequest,
        )
  server.setTimeout(clientTimeouts.stalledRequestMs)
  // 0 means that the number of headers is unlimited. With a limit, Node would silently drop further headers,
  // and a write that lost its `If-Match` would become unconditional. The total size of the headers is still
  // limited.
  server.maxHeadersCount = 0
  const connectionEvent = tls === undefined ? 'connection' : 'secureConnection'
  const nodeHttpListeners = server.listeners(connectionEvent)
  if (nodeHttpListeners.length === 0) throw changedInternalsError(`there is no ${connectionEvent} listener`)
  server.removeAllListeners(connectionEvent)
  const deps: FastConnectionDependencies = {
    clientTimeouts,
    tryHandleRequest: tryHandleFastRequest,
    onRequestTimeout: (socket) => connections.refuseTimedOutRequest(socket),
    attachToNodeHttp: (socket) => {
      for (const nodeHttpListener of nodeHttpListeners) Reflect.apply(nodeHttpListener, server, [socket])
    },
    isNodeHttpResponding: (socket) => connections.isResponding(socket),
    onHeadMethod: (socket) => connections.recordHeadMethod(socket),
    hasWaitingRequest: (socket) => connections.hasWaitingRequest(socket),
  }
  // Node's own method is replaced, because Node does not know the requests on the fast path. It would take a
  // connection with such a request for idle, and close it.
  server.closeIdleConnections = () => connections.closeIdle()
  options.connectionLimiter.limitConnectionsOf(server, {
    onAccepted: (socket, client) => {
      const connection = new FastConnection(socket, client, deps)
      connections.addSocket(socket, client, () => connection.isBusy)
    },
    formatRefusal: (error) => responseContext.formatRefusal(error),
  })
  server.on('checkContinue', (message, response) => {
    recordExpectContinue(message, response)
    onRequest(message, response)
  })
  server.on('connect', (_message, socket) => {
    const error = new TrivetError(
      'invalid-request',
      'CONNECT is not supported, because this server is not a proxy',
    )
    socket.on('error', () => socket.destroy())
    socket.end(responseContext.formatRefusal(error), () => socket.destroy())
  })
  server.on('checkExpectation', (message, response) => {
    connections.addRequest(message, response)
    const error = invalid('expect', 'The header Expect must be 100-continue')
    connections.afterEarlierRequests(message, () => refuseAndClose(error, message, response))
  })
  return { server, connections }
}

/**
 * Says what is wrong with the `Host` header, or returns undefined. A request with several `Host` headers is
 * refused, because a proxy and this server might each use a different one (RFC 9112, 3.2).
 */
function describeHostHeaderProblem({
  headers,
  httpVersion,
  rawHeaders,
}: IncomingMessage): string | undefined {
  if (headers.host === undefined) {
    return httpVersion === '1.1' ? 'A request must have a Host header' : undefined
  }
  let hostHeaderCount = 0
  // `rawHeaders` has alternating names and values. It is needed because `headers.host` has only the first of
  // several headers.
  for (let index = 0; index < rawHeaders.length; index += 2) {
    const name = rawHeaders[index]
    if (name?.length === 4 && name.toLowerCase() === 'host') hostHeaderCount += 1
  }
  return hostHeaderCount > 1 ? 'A request must have only one Host header' : undefined
}
