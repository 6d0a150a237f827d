// What: sockets are held back while they are written to, so that the pieces that libp2p writes leave together.
// Why: noise writes the length and the bytes of a frame separately, each in a system call and a packet of its own.
// Until: `@libp2p/noise` writes a frame in one call. Then at most `flushSoon` is still needed.

import { Socket } from 'node:net'

/**
 * Holds sockets back while they are written to. What this node sends leaves at the end of the same turn (`flushSoon`). What libp2p writes
 * by itself waits for that, or for the turn after next, whichever comes first.
 */
export class Corks {
  readonly #corked = new Set<Socket>()
  #flushing = false

  /** Changes the socket below a connection of the TCP transport. */
  add(raw: object): void {
    const socket: unknown = Reflect.get(raw, 'socket')
    if (!(socket instanceof Socket)) throw new Error('libp2p has changed: a connection has no socket')
    const write = socket.write
    const corking = (...given: Parameters<Socket['write']>): boolean => {
      this.#cork(socket)
      const takesMore = write.apply(socket, given)
      // libp2p then waits until all of it has left.
      if (!takesMore) this.#uncork(socket)
      return takesMore
    }
    Object.defineProperty(socket, 'write', { value: corking, configurable: true, writable: true })
  }

  /**
   * Releases all sockets after the present callback and the microtasks after it, in which lanes write. `nextTick` alone would run before
   * these microtasks if it is called from a callback of the event loop.
   */
  flushSoon(): void {
    if (this.#flushing) return
    this.#flushing = true
    queueMicrotask(() => process.nextTick(() => this.#flush()))
  }

  #flush(): void {
    this.#flushing = false
    for (const socket of this.#corked) this.#uncork(socket)
  }

  #cork(socket: Socket): void {
    if (this.#corked.has(socket)) return
    this.#corked.add(socket)
    socket.cork()
    // Not while a flush is due anyway, because that would cost every message two more turns of the event loop.
    if (!this.#flushing) setImmediate(() => setImmediate(() => this.#uncork(socket)))
  }

  #uncork(socket: Socket): void {
    if (this.#corked.delete(socket)) socket.uncork()
  }
}
