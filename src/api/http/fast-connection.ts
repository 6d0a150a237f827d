// Handles one client connection. Simple requests take the fast path, which bypasses `node:http`
// (`fast-request.ts`). All other requests on the same connection are passed to `node:http`.

import type { ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import type { AcceptedClient } from '../../budget/connection-limit.ts'
import { type FastRequest, type HeaderLines, readHead, toFastRequest } from './fast-request.ts'
import { formatResponseHead } from './head-text.ts'

export type FastConnectionDependencies = {
  /** The timeouts of a connection, in milliseconds (see `ClientTimeouts`). */
  readonly clientTimeouts: {
    readonly headersMs: number
    readonly authenticationMs: number
    readonly idleBetweenRequestsMs: number
    readonly stalledRequestMs: number
  }
  /**
   * Handles a request on the fast path. Returns false, without any effect, if the request must go through
   * `node:http`.
   */
  readonly tryHandleRequest: (request: FastRequest, response: FastResponse) => boolean
  /** Called when a new client has not sent a request in time. */
  readonly onRequestTimeout: (socket: Socket) => void
  /** Hands the socket to `node:http`, which adds its listeners. */
  readonly attachToNodeHttp: (socket: Socket) => void
  /** Called before `node:http` gets the first bytes of a request whose method is `HEAD`. */
  readonly onHeadMethod: (socket: Socket) => void
  /** Whether `node:http` is still responding to a request on the socket. */
  readonly isNodeHttpResponding: (socket: Socket) => boolean
  /**
   * Whether a pipelined request on the socket waits for the response to an earlier request. `Connections`
   * resumes the socket when no request waits any more.
   */
  readonly hasWaitingRequest: (socket: Socket) => boolean
}

/**
 * An idle connection stays open this many milliseconds longer than the `Keep-Alive` header announces.
 * Otherwise a request that a client sends at the last moment would find the connection closed. Node's own
 * server does the same.
 */
const keepAliveGraceMs = 1000

/**
 * Pipelined requests are passed to Node's parser in slices of about this many bytes, so that parsing can stop
 * after any slice. One chunk from the socket can contain very many small requests, and each parsed request
 * takes kilobytes of memory. Each slice ends at the end of a request head.
 */
const parserSliceBytes = 256

export class FastConnection {
  readonly #client: AcceptedClient
  readonly #socket: Socket
  readonly #deps: FastConnectionDependencies
  /** The fast path's response that is in progress, if any. */
  #response: FastResponse | undefined
  #lastHeaderLines: HeaderLines | undefined
  /**
   * The data listener through which `node:http` receives bytes; undefined until the first request is passed
   * to `node:http`.
   */
  #feedNodeHttpParser: ((chunk: Buffer) => void) | undefined
  /**
   * The number of bytes still to arrive for the request that `node:http` is reading. After those bytes, the
   * next request can take the fast path again. A negative number means that the end of the request is
   * unknown. All further bytes of the connection then go to `node:http`.
   */
  #remainingRequestBytes = 0
  /** The socket's current inactivity timeout, in milliseconds. */
  #inactivityTimeoutMs = 0

  constructor(socket: Socket, client: AcceptedClient, deps: FastConnectionDependencies) {
    this.#client = client
    this.#socket = socket
    this.#deps = deps
    socket
      .on('data', this.#onData)
      .on('end', this.#onEnd)
      .on('error', this.#onError)
      .on('timeout', this.#onTimeout)
    socket.push = this.#pushBypassingStream
    this.#setInactivityTimeout(deps.clientTimeouts.headersMs)
  }

  /** Whether the fast path is serving a request. */
  get isBusy(): boolean {
    return this.#response !== undefined
  }

  /**
   * Replaces `socket.push`, so that arriving bytes bypass Node's stream machinery. That saves a tenth of a
   * GET's time. Bytes that cannot be handled at once still go through the stream.
   */
  readonly #pushBypassingStream = (chunk: Buffer | null, encoding?: BufferEncoding): boolean => {
    const socket = this.#socket
    if (
      chunk === null ||
      this.#response !== undefined ||
      socket.readableLength > 0 ||
      socket.readableFlowing !== true
    ) {
      return Socket.prototype.push.call(socket, chunk, encoding)
    }
    this.#onData(chunk)
    return true
  }

  readonly #onData = (chunk: Buffer): void => {
    const socket = this.#socket
    // The server has already ended this connection, so it ignores these bytes. That happens when a request
    // arrives just after a timeout. The client then reads the timeout's 408 as the response to its request.
    if (socket.writableEnded) return
    if (this.#mustDeferInput) {
      this.#pauseAndUnshift(chunk)
      return
    }
    if (this.#remainingRequestBytes !== 0) {
      this.#passToNodeHttp(chunk, this.#remainingRequestBytes - chunk.length)
      return
    }
    const head = readHead(chunk, this.#lastHeaderLines)
    const request = head && toFastRequest(chunk, head, socket)
    if (head !== undefined) this.#lastHeaderLines = head.headers
    if (request === undefined || !this.#tryHandle(request)) {
      if (chunk.toString('latin1', 0, 5) === 'HEAD ') this.#deps.onHeadMethod(socket)
      this.#passToNodeHttp(chunk, head === undefined ? -1 : head.requestBytes - chunk.length)
    }
  }

  /**
   * Whether arriving bytes must wait. There are two reasons:
   *
   * - A response is in progress. A pipelining client may have only one response in memory at a time.
   * - `node:http` has set the socket's `_paused`. Its parser fails an assertion if it gets data then.
   *
   * Pausing the socket once is not enough, because `node:http` may resume it at any time. So every chunk is
   * checked.
   */
  get #mustDeferInput(): boolean {
    if (this.#response !== undefined) return true
    const socket = this.#socket
    return (
      this.#feedNodeHttpParser !== undefined &&
      (this.#deps.hasWaitingRequest(socket) || Reflect.get(socket, '_paused') === true)
    )
  }

  #pauseAndUnshift(chunk: Buffer): void {
    this.#socket.pause().unshift(chunk)
    this.#client.reserveInputMemory(this.#socket.bytesRead)
  }

  #tryHandle(request: FastRequest): boolean {
    const socket = this.#socket
    const { clientTimeouts, tryHandleRequest, isNodeHttpResponding } = this.#deps
    if (isAuthenticationOverdue(this.#client, clientTimeouts)) return false
    // If `node:http` is still responding to an earlier request, this request goes to `node:http` too, because
    // HTTP requires responses in the order of their requests.
    if (this.#feedNodeHttpParser !== undefined && isNodeHttpResponding(socket)) return false
    // A socket has one inactivity timeout: `idleBetweenRequestsMs` between requests, and `stalledRequestMs`
    // during a response. Changing the timeout for every request is slow. So the idle timeout usually stays
    // set, and `#onTimeout` extends it if it fires during a response. That trick fails if the stall timeout
    // is the shorter one, or if `node:http` now handles the socket's timeouts. In these cases the stall
    // timeout is set here.
    if (clientTimeouts.stalledRequestMs < this.#inactivityTimeoutMs || this.#feedNodeHttpParser !== undefined)
      this.#setInactivityTimeout(clientTimeouts.stalledRequestMs)
    this.#response = new FastResponse(socket, clientTimeouts.idleBetweenRequestsMs, this.#onResponded)
    const isHandled = tryHandleRequest(request, this.#response)
    if (!isHandled) this.#response = undefined
    return isHandled
  }

  readonly #onResponded = (): void => {
    const socket = this.#socket
    this.#response = undefined
    if (socket.destroyed) return
    this.#setInactivityTimeout(this.#deps.clientTimeouts.idleBetweenRequestsMs + keepAliveGraceMs)
    if (socket.isPaused()) socket.resume()
  }

  /**
   * Sets the socket's inactivity timeout. The call to Node is skipped if the timeout is unchanged, which
   * saves a fortieth of a GET's time. Once `node:http` is attached, the call is always made, because
   * `node:http` may have changed the timeout in the meantime.
   */
  #setInactivityTimeout(timeoutMs: number): void {
    if (timeoutMs === this.#inactivityTimeoutMs && this.#feedNodeHttpParser === undefined) return
    this.#inactivityTimeoutMs = timeoutMs
    this.#socket.setTimeout(timeoutMs)
  }

  /**
   * Passes bytes to `node:http`. `remainingRequestBytes` is the number of bytes of this request that will
   * follow, or negative if the start of the next request is unknown.
   */
  #passToNodeHttp(chunk: Buffer, remainingRequestBytes: number): void {
    const socket = this.#socket
    this.#remainingRequestBytes = remainingRequestBytes
    this.#feedNodeHttpParser ??= this.#attachNodeHttp()
    this.#setInactivityTimeout(this.#deps.clientTimeouts.stalledRequestMs)
    if (remainingRequestBytes >= 0) {
      this.#feedNodeHttpParser(chunk)
      return
    }
    this.#client.reserveInputMemory(socket.bytesRead)
    // The loop stops when the socket is no longer writable, as after a refused request or a `CONNECT`. Node
    // may then have freed the socket's parser.
    for (let offset = 0; offset < chunk.length && socket.writable;) {
      if (this.#mustDeferInput) {
        this.#pauseAndUnshift(chunk.subarray(offset))
        return
      }
      const headEnd = chunk.indexOf('\r\n\r\n', offset + parserSliceBytes)
      const end = headEnd === -1 ? chunk.length : headEnd + 4
      this.#feedNodeHttpParser(chunk.subarray(offset, end))
      offset = end
    }
  }

  /**
   * Hands the socket to `node:http`, and then replaces the data listener of `node:http` by this class's
   * listener. So this class still sees all bytes first. Returns the replaced listener, through which this
   * class passes bytes to Node's parser.
   */
  #attachNodeHttp(): (chunk: Buffer) => void {
    const socket = this.#socket
    socket
      .off('data', this.#onData)
      .off('end', this.#onEnd)
      .off('error', this.#onError)
      .off('timeout', this.#onTimeout)
    this.#deps.attachToNodeHttp(socket)
    const [feedParser] = socket.listeners('data') as ((chunk: Buffer) => void)[]
    if (feedParser === undefined) throw new Error('node:http does not listen to a socket that it was given')
    // `node:http` normally reads from the socket's native handle, bypassing all listeners. Adding a data
    // listener makes `node:http` stop that, so all bytes arrive at `#onData`.
    socket.off('data', feedParser).on('data', this.#onData)
    return feedParser
  }

  /**
   * Closes the server's side of the connection when the client has closed its side. Such a client is assumed
   * to wait for no response, as `node:http` assumes too.
   */
  readonly #onEnd = (): void => {
    this.#socket.end()
  }

  readonly #onError = (): void => {
    this.#socket.destroy()
  }

  readonly #onTimeout = (): void => {
    const { clientTimeouts, onRequestTimeout } = this.#deps
    if (this.#lastHeaderLines === undefined) onRequestTimeout(this.#socket)
    // The timeout for idle connections has fired, but a response is in progress. So the connection stays
    // open, with the longer timeout for stalled clients.
    else if (this.#response !== undefined && this.#inactivityTimeoutMs < clientTimeouts.stalledRequestMs)
      this.#setInactivityTimeout(clientTimeouts.stalledRequestMs)
    else this.#socket.destroy()
  }
}

/**
 * Whether the connection must close after its next response, because the client has shown no valid token in
 * time.
 */
export function isAuthenticationOverdue(
  client: AcceptedClient,
  clientTimeouts: FastConnectionDependencies['clientTimeouts'],
): boolean {
  return !client.isAuthenticated && performance.now() - client.acceptedAt > clientTimeouts.authenticationMs
}

/**
 * The response to a request on the fast path. It has the part of Node's `ServerResponse` that handlers use,
 * and writes the same bytes.
 */
export class FastResponse {
  readonly socket: Socket
  readonly #idleMs: number
  readonly #onFinish: () => void
  readonly #closeListeners: (() => void)[] = []
  #unsentHead = ''
  /** The terminator of a chunked body; empty for other bodies. */
  #bodyTerminator = ''
  #closesConnection = false
  statusCode = 200
  headersSent = false
  writableEnded = false
  /** Whether the operating system has accepted the whole response. */
  writableFinished = false

  constructor(socket: Socket, idleMs: number, onFinish: () => void) {
    this.socket = socket
    this.#idleMs = idleMs
    this.#onFinish = onFinish
  }

  /**
   * Prepares the response head. `headerList` has alternating names and values. If the list has
   * `Connection: close`, that header must come last, because this method checks only the last header.
   */
  writeHead(status: number, headerList: readonly string[]): this {
    this.statusCode = status
    this.#closesConnection = headerList.at(-2) === 'Connection'
    const keepAliveHeaders = this.#closesConnection
      ? ''
      : `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(this.#idleMs / 1000)}\r\n`
    this.#unsentHead = `${formatResponseHead(status, headerList)}${keepAliveHeaders}\r\n`
    this.headersSent = true
    return this
  }

  /**
   * Sends one chunk of a body of unknown length. `done` is called when the socket has accepted the chunk, or
   * has failed.
   */
  write(chunk: Uint8Array, done: (error?: Error | null) => void): void {
    const { socket } = this
    socket.cork()
    socket.write(`${this.#unsentHead}${chunk.length.toString(16)}\r\n`, 'latin1')
    socket.write(chunk)
    socket.write('\r\n', 'latin1', done)
    socket.uncork()
    this.#unsentHead = ''
    this.#bodyTerminator = '0\r\n\r\n'
  }

  /** Sends the response, or ends a chunked body. A string must be ASCII, or bytes decoded as `latin1`. */
  end(body: string | Uint8Array = ''): this {
    const { socket } = this
    this.writableEnded = true
    if (!socket.writable) {
      this.#finish()
      return this
    }
    if (typeof body === 'string') {
      this.#write(this.#unsentHead + body + this.#bodyTerminator)
    } else {
      socket.cork()
      socket.write(this.#unsentHead, 'latin1')
      socket.write(body, this.#finish)
      socket.uncork()
    }
    if (this.#closesConnection) socket.destroySoon()
    return this
  }

  #write(text: string): void {
    const { socket } = this
    if ('encrypted' in socket) {
      socket.write(text, 'latin1', this.#finish)
      return
    }
    // Write without a callback, because a callback would cost another turn of the event loop. Most responses
    // fit into the operating system's buffer, and so are finished at once. For the others, an empty write
    // reports when the socket has sent everything.
    socket.write(text, 'latin1')
    if (socket.writableLength === 0) this.#finish()
    else socket.write('', this.#finish)
  }

  /** Destroys the connection, for a response that no client will read. */
  destroy(): void {
    this.socket.destroy()
  }

  /** Calls `listener` when the response was sent, or when its client has disconnected. */
  once(_event: 'close', listener: () => void): this {
    if (this.writableFinished) listener()
    else this.#closeListeners.push(listener)
    return this
  }

  readonly #finish = (): void => {
    this.writableFinished = true
    this.#onFinish()
    for (const listener of this.#closeListeners) listener()
  }
}

/** A response as handlers get it, from the fast path or from `node:http`. */
export type AnyResponse = ServerResponse | FastResponse
