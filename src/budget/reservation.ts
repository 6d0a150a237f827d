// A reservation: the bytes or slots that one request or connection has taken from a pool.

import type { Socket } from 'node:net'
import type { WaitOptions } from '../node/node-api.ts'

/** The connection that a reservation belongs to. The pool disconnects it if the client stalls. */
export type ClientConnection = {
  /**
   * Returns the bytes that the client has sent or received so far, or undefined while the node is not waiting
   * for the client.
   */
  readonly transferredBytes: () => number | undefined
  readonly disconnect: () => void
}

/** The methods of `Pool` that a reservation uses. */
type ReservationPool = {
  readonly limits: { readonly free: number; readonly overdraft: number }
  overloadedError(): Error
  sizeOf(reservation: Reservation): number
  forceResize(reservation: Reservation, size: number): void
  tryResize(reservation: Reservation, size: number): boolean
  wait(reservation: Reservation, size: number, options: WaitOptions): Promise<void>
}

/**
 * An amount taken from a pool. Its methods take the new total size, not an increment. Only one caller at a
 * time may resize a reservation.
 */
export class Reservation {
  readonly shareBucket: number
  readonly connection: ClientConnection | undefined
  readonly #pool: ReservationPool
  #isClosed = false
  #isWaiting = false
  #pendingOperationCount = 0

  constructor(pool: ReservationPool, shareBucket: number, connection: ClientConnection | undefined) {
    this.#pool = pool
    this.shareBucket = shareBucket
    this.connection = connection
  }

  get size(): number {
    return this.#pool.sizeOf(this)
  }

  get isWaiting(): boolean {
    return this.#isWaiting
  }

  /**
   * Resizes the reservation without waiting. Returns false, and changes nothing, if it would have to wait or
   * is closed.
   */
  tryResize(size: number): boolean {
    const countedSize = this.#sizeToChargeToPool(size)
    return this.#isClosed ? countedSize === 0 : this.#pool.tryResize(this, countedSize)
  }

  /**
   * Resizes the reservation, and waits for memory if necessary. Rejects with `overloaded` at the deadline,
   * which may be infinite, or with the signal's reason.
   */
  async resize(size: number, options: WaitOptions): Promise<void> {
    if (this.tryResize(size)) return
    options.signal?.throwIfAborted()
    if (this.#isClosed) throw this.#pool.overloadedError()
    this.#isWaiting = true
    try {
      await this.keepReservedDuring(this.#pool.wait(this, this.#sizeToChargeToPool(size), options))
    } finally {
      this.#isWaiting = false
    }
  }

  /** Sets the size to the memory that is actually in use, even if that exceeds the pool's limits. */
  forceResize(size: number): void {
    if (!this.#isClosed) this.#pool.forceResize(this, this.#sizeToChargeToPool(size))
  }

  /**
   * Awaits `work`, and keeps the memory reserved until `work` has settled, even if `close` is called earlier.
   * That is needed because a read keeps allocating memory after its client has disconnected.
   */
  async keepReservedDuring<T>(work: Promise<T>): Promise<T> {
    this.#pendingOperationCount += 1
    try {
      return await work
    } finally {
      this.#pendingOperationCount -= 1
      if (this.#isClosed) this.close()
    }
  }

  /** Releases the reservation permanently. Further calls have no effect. */
  close(): void {
    this.#isClosed = true
    if (this.#pendingOperationCount === 0) this.#pool.forceResize(this, 0)
  }

  #sizeToChargeToPool(size: number): number {
    const { free, overdraft } = this.#pool.limits
    if (size <= free) return 0
    return Math.ceil(overdraft > 0 ? Math.min(size, overdraft) : size)
  }
}

type SocketHandle = {
  readonly _parent?: SocketHandle
  readonly bytesWritten?: number
  readonly writeQueueSize?: number
}

/**
 * Adapts a socket to `ClientConnection`. `isReceiving` says whether the node is waiting for bytes from the
 * client.
 */
export function clientConnectionOf(
  socket: Socket,
  isReceiving: () => boolean = () => false,
): ClientConnection {
  return {
    transferredBytes: () =>
      socket.writableLength > 0 || isReceiving() ? socket.bytesRead + sentBytes(socket) : undefined,
    disconnect: () => socket.destroy(),
  }
}

/**
 * Returns the bytes sent on a socket. Only Node's private TCP handle shows progress within one large write,
 * so the fallback counts completed writes.
 */
function sentBytes(socket: Socket): number {
  const handle: SocketHandle | null | undefined = Reflect.get(socket, '_handle')
  const { bytesWritten, writeQueueSize } = handle?._parent ?? handle ?? {}
  if (bytesWritten !== undefined && writeQueueSize !== undefined) return bytesWritten - writeQueueSize
  return socket.bytesWritten - socket.writableLength
}
