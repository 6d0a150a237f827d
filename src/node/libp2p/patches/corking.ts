// What: corks each socket during writes, so that libp2p's small writes leave in one packet.
//
// Why: each frame otherwise has its own system call and packet, and a node often writes several in one turn
// of the event loop.
//
// Until: `@libp2p/tcp` combines the frames of one turn, and not only the parts of one frame.

import { Socket } from 'node:net'

/**
 * Corks sockets when they are written to. This node's messages are flushed at the end of the same turn of the
 * event loop (`flushSoon`). libp2p's own writes are flushed with them, or after two turns at the latest.
 */
export class SocketCorker {
  readonly #corkedSockets = new Set<Socket>()
  #isFlushScheduled = false

  /** Patches the socket underneath a connection of the TCP transport. */
  add(rawConnection: object): void {
    const socket: unknown = Reflect.get(rawConnection, 'socket')
    if (!(socket instanceof Socket)) throw new Error('libp2p has changed: a connection has no socket')
    const originalWrite = socket.write
    const corkedWrite = (...writeArguments: Parameters<Socket['write']>): boolean => {
      this.#cork(socket)
      const acceptsMoreWrites = originalWrite.apply(socket, writeArguments)
      // Uncork a full socket at once, because libp2p now waits for it to drain.
      if (!acceptsMoreWrites) this.#uncork(socket)
      return acceptsMoreWrites
    }
    Object.defineProperty(socket, 'write', { value: corkedWrite, configurable: true, writable: true })
  }

  /**
   * Uncorks all sockets once the current callback and its microtasks have run, because peer messages are
   * written in those microtasks. From an event-loop callback, `nextTick` alone would run before the
   * microtasks.
   */
  flushSoon(): void {
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    queueMicrotask(() => process.nextTick(() => this.#flush()))
  }

  #flush(): void {
    this.#isFlushScheduled = false
    for (const socket of this.#corkedSockets) this.#uncork(socket)
  }

  #cork(socket: Socket): void {
    if (this.#corkedSockets.has(socket)) return
    this.#corkedSockets.add(socket)
    socket.cork()
    // Skip this fallback if a flush is already scheduled, because it would cost every message two more turns
    // of the event loop.
    if (!this.#isFlushScheduled) setImmediate(() => setImmediate(() => this.#uncork(socket)))
  }

  #uncork(socket: Socket): void {
    if (this.#corkedSockets.delete(socket)) socket.uncork()
  }
}
