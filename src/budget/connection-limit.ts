// Accepts REST and Redis connections, and keeps their number below the file descriptor limit, because the
// storage needs descriptors too.
//
// At the limit, a new connection evicts the oldest connection that has no valid token, or whose token is over
// its share. If this thread has no such connection, the new connection is refused.

import { existsSync, readFileSync } from 'node:fs'
import type { Server, Socket } from 'node:net'
import { Server as TlsServer } from 'node:tls'
import type { TrivetError } from '../protocol/errors.ts'
import type { Pool } from './pool.ts'
import type { Reservation } from './reservation.ts'

/**
 * The most connections that a node accepts, however many file descriptors it has. The number leaves room for
 * the maximum number of watch streams. More connections would take too much memory even while idle.
 */
export const absoluteMaxConnections = 24_000
/**
 * The descriptors set aside for LevelDB and its checkpoints, value files, the log and peers. At most half of
 * the process's limit is set aside.
 */
export const reservedDescriptors = 4096
/**
 * The most bytes that one connection buffers: the head of an HTTP request, and what its socket reads before
 * it pauses.
 */
const maxBufferedBytesPerConnection = 192 * 1024

export function maxConnections(descriptors = descriptorLimit()): number {
  return Math.min(
    absoluteMaxConnections,
    Math.max(descriptors - reservedDescriptors, Math.floor(descriptors / 2)),
  )
}

type ProcessReport = { readonly userLimits?: { readonly open_files?: { readonly soft?: number | string } } }

/** Returns the process's limit of open files, or infinity if there is no limit. */
function descriptorLimit(): number {
  const path = '/proc/self/limits'
  // `process.report` is only the fallback, because creating a report interrupts every thread.
  const limit = existsSync(path)
    ? /^Max open files +(\d+)/m.exec(readFileSync(path, 'latin1'))?.[1]
    : processReport().userLimits?.open_files?.soft
  return Number(limit) || Number.POSITIVE_INFINITY
}

let cachedReport: ProcessReport | undefined

function processReport(): ProcessReport {
  const report: NodeJS.ProcessReport & { excludeNetwork?: boolean } = process.report
  const { excludeNetwork = false } = report
  // Otherwise the report blocks on a reverse DNS lookup for each open socket of the program.
  report.excludeNetwork = true
  try {
    cachedReport ??= report.getReport() as ProcessReport
    return cachedReport
  } finally {
    report.excludeNetwork = excludeNetwork
  }
}

type ConnectionPools = {
  readonly all: Pool
  readonly authenticated: Pool
  readonly unauthenticatedInput: Pool
}

type ListenerCallbacks = {
  /** Called for each accepted connection. With TLS it is called after the handshake. */
  readonly onAccepted: (socket: Socket, client: AcceptedClient) => void
  /** Formats the error for a refused connection in the listener's protocol. */
  readonly formatRefusal: (error: TrivetError) => string
}

export class ConnectionLimiter {
  readonly #pools: ConnectionPools
  /** The connections that a new connection may evict, oldest first. */
  readonly #evictableClients = new Set<AcceptedClient>()

  constructor(pools: ConnectionPools) {
    this.#pools = pools
  }

  /** Applies the limit to a server's connections. A TLS connection counts from before its handshake. */
  limitConnectionsOf(server: Server, { onAccepted, formatRefusal }: ListenerCallbacks): void {
    if (server instanceof TlsServer) {
      this.#guardTls(server, onAccepted)
      return
    }
    server.on('connection', (socket) => {
      const client = this.#accept(socket)
      if (client !== undefined) return onAccepted(socket, client)
      // The connection limit is reached. Send the error and close the socket at once, because waiting for the
      // client to close it would keep a file descriptor in use.
      socket.on('error', () => socket.destroy()).write(formatRefusal(this.#pools.all.overloadedError()))
      socket.destroy()
    })
  }

  #guardTls(server: TlsServer, onAccepted: ListenerCallbacks['onAccepted']): void {
    // Clients are looked up by address, because Node has no public way from a TLS socket to its TCP socket.
    const clients = new Map<string, AcceptedClient>()
    const addressKeyOf = (socket: Socket) =>
      `${socket.localAddress} ${socket.remoteAddress} ${socket.remotePort}`
    server.on('connection', (socket: Socket) => {
      const addressKey = addressKeyOf(socket)
      const client = this.#accept(socket)
      if (client === undefined) {
        socket.destroy()
        return
      }
      clients.set(addressKey, client)
      socket.once('close', () => {
        if (clients.get(addressKey) === client) clients.delete(addressKey)
      })
    })
    server.on('secureConnection', (socket) => {
      const client = clients.get(addressKeyOf(socket))
      if (client === undefined) socket.destroy()
      else onAccepted(socket, client)
    })
    // Node reports a handshake that has timed out, but does not close its socket.
    server.on('tlsClientError', (_error, socket) => socket.destroy())
  }

  #accept(socket: Socket): AcceptedClient | undefined {
    const connectionSlot = this.#pools.all.reservation('')
    while (!connectionSlot.tryResize(1)) {
      const [oldestClient] = this.#evictableClients
      if (oldestClient === undefined) return undefined
      oldestClient.disconnect()
    }
    return new AcceptedClient(socket, connectionSlot, this.#pools, this.#evictableClients)
  }
}

/** One accepted connection, with its slots in the connection pools. */
export class AcceptedClient {
  /** The time at which the connection was accepted, on the clock of `performance.now()`. */
  readonly acceptedAt = performance.now()
  readonly #socket: Socket
  readonly #connectionSlot: Reservation
  readonly #pools: ConnectionPools
  readonly #evictableClients: Set<AcceptedClient>
  readonly #inputReservation: Reservation
  /**
   * The connection's reservation in the pool of authenticated connections. Undefined until the client has
   * presented a valid token.
   */
  #authenticatedSlot: Reservation | undefined

  constructor(
    socket: Socket,
    connectionSlot: Reservation,
    pools: ConnectionPools,
    evictable: Set<AcceptedClient>,
  ) {
    this.#socket = socket
    this.#connectionSlot = connectionSlot
    this.#pools = pools
    this.#evictableClients = evictable.add(this)
    this.#inputReservation = pools.unauthenticatedInput.reservation('')
    socket.once('close', () => this.disconnect())
  }

  get isAuthenticated(): boolean {
    return this.#authenticatedSlot !== undefined
  }

  /**
   * Records that the client has presented a valid token. The connection counts against that token's limit of
   * connections, even if the client uses another token later.
   */
  markAuthenticated(tokenHash: string): void {
    if (this.#authenticatedSlot !== undefined || this.#socket.destroyed) return
    this.#inputReservation.close()
    this.#authenticatedSlot = this.#pools.authenticated.reservation(tokenHash)
    if (this.#authenticatedSlot.tryResize(1)) this.#evictableClients.delete(this)
  }

  /**
   * Reserves memory for the input that is buffered before authentication. If the pool is full, disconnects
   * the oldest unauthenticated clients, which may include this client.
   */
  reserveInputMemory(bytes: number): void {
    if (this.#authenticatedSlot !== undefined || this.#socket.destroyed) return
    const sizeToReserve = Math.min(bytes, maxBufferedBytesPerConnection)
    if (this.#inputReservation.tryResize(sizeToReserve)) return
    for (const olderClient of this.#evictableClients) {
      if (olderClient === this) break
      if (olderClient.#inputReservation.size === 0) continue
      olderClient.disconnect()
      if (this.#inputReservation.tryResize(sizeToReserve)) return
    }
    this.disconnect()
  }

  disconnect(): void {
    this.#socket.destroy()
    this.#evictableClients.delete(this)
    this.#connectionSlot.close()
    this.#inputReservation.close()
    this.#authenticatedSlot?.close()
  }
}
