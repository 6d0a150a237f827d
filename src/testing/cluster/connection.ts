// An in-memory connection between a client and a node. Like TCP, it keeps the bytes in order, and it buffers
// them while the link is cut.

import { Duplex } from 'node:stream'
import type { World } from '../simulator/world.ts'

export type LinkConditions = {
  readonly world: World
  readonly delayMs: () => number
  readonly isCut: () => boolean
  readonly isPaused: () => boolean
  /**
   * Called with each chunk of bytes that reaches the node. If it returns true, the connection closes instead
   * of delivering the next response.
   */
  readonly shouldLoseResponse: (request: Buffer) => boolean
}

type Segment = Buffer | 'end' | 'close'

/** A sender blocks while this many bytes are in flight, as with a full TCP window. */
const windowBytes = 4 * 1024 * 1024

export class Connection {
  readonly clientSocket: MemorySocket
  readonly serverSocket: MemorySocket
  readonly #requestChannel: OneWayChannel
  readonly #responseChannel: OneWayChannel

  /**
   * Calls `onClose` when the node has closed the connection and all remaining bytes have reached the client.
   */
  constructor(link: LinkConditions, onClose: () => void) {
    let losesResponse = false
    this.#requestChannel = new OneWayChannel(link, (segment) => {
      if (segment === 'close') this.serverSocket.destroy()
      else if (segment !== 'end')
        losesResponse ||= !this.serverSocket.destroyed && link.shouldLoseResponse(segment)
      return this.serverSocket.receive(segment)
    })
    this.#responseChannel = new OneWayChannel(link, (segment) => {
      if (segment === 'close') onClose()
      return this.clientSocket.receive(segment)
    })
    this.clientSocket = new MemorySocket(this.#responseChannel, (segment, done) => {
      // Drop the undelivered request if the client closes its socket while the link is cut, because real TCP
      // stops retransmitting then.
      if (typeof segment === 'string' && link.isCut()) this.#requestChannel.discardQueued()
      this.#requestChannel.send(segment, done)
    })
    this.serverSocket = new MemorySocket(this.#requestChannel, (segment, done) => {
      if (!losesResponse || typeof segment === 'string' || isHttp100Continue(segment))
        return this.#responseChannel.send(segment, done)
      this.serverSocket.destroy()
      done()
    })
  }

  /** Resumes delivery in both directions. Call it whenever the active faults have changed. */
  scheduleDelivery(): void {
    this.#requestChannel.scheduleDelivery()
    this.#responseChannel.scheduleDelivery()
  }
}

/**
 * Whether the response is `100 Continue`. The fault `loseResponse` must let this response pass. The client
 * sends its body only afterwards, so the write whose response is to be lost has not happened yet.
 */
function isHttp100Continue(response: Buffer): boolean {
  return response.toString('latin1', 0, 12) === 'HTTP/1.1 100'
}

class OneWayChannel {
  readonly #link: LinkConditions
  /** Passes a segment to the receiver. Returns false if the receiver's buffer is full. */
  readonly #deliver: (segment: Segment) => boolean
  #queue: { readonly segment: Segment; readonly dueAt: number }[] = []
  #queuedBytes = 0
  #isScheduled = false
  #isReceiverFull = false
  #unblockSender: (() => void) | undefined

  constructor(link: LinkConditions, deliver: (segment: Segment) => boolean) {
    this.#link = link
    this.#deliver = deliver
  }

  send(segment: Segment, done: () => void): void {
    this.#queue.push({ segment, dueAt: this.#link.world.now + this.#link.delayMs() })
    this.#queuedBytes += segment.length
    this.scheduleDelivery()
    if (typeof segment === 'string' || this.#queuedBytes < windowBytes) done()
    else this.#unblockSender = done
  }

  discardQueued(): void {
    this.#queue = []
    this.#queuedBytes = 0
  }

  /** Resumes delivery after the receiver has drained its buffer. */
  resume(): void {
    this.#isReceiverFull = false
    this.scheduleDelivery()
  }

  scheduleDelivery(): void {
    const [firstQueued] = this.#queue
    if (firstQueued === undefined || this.#isScheduled) return
    this.#isScheduled = true
    const { world } = this.#link
    world.after(firstQueued.dueAt - world.now, () => this.#deliverNext())
  }

  #deliverNext(): void {
    this.#isScheduled = false
    const segment = this.#queue[0]?.segment
    if (segment === undefined || this.#link.isCut() || this.#link.isPaused()) return
    if (this.#isReceiverFull && typeof segment !== 'string') return
    this.#queue.shift()
    this.#queuedBytes -= segment.length
    // Mark the receiver as full before the delivery, and clear the mark if it has room. The receiver may call
    // `resume` during the delivery, which clears the mark. Setting the mark afterwards would undo that call.
    this.#isReceiverFull = true
    if (this.#deliver(segment)) this.#isReceiverFull = false
    if (this.#queuedBytes < windowBytes) {
      const unblock = this.#unblockSender
      this.#unblockSender = undefined
      unblock?.()
    }
    this.scheduleDelivery()
  }
}

/** Implements the parts of `net.Socket` that the servers and `node:http` use. It has no idle timeout. */
class MemorySocket extends Duplex {
  readonly remoteAddress = '127.0.0.1'
  readonly localAddress = '127.0.0.1'
  readonly remotePort = 0
  readonly localPort = 0
  bytesRead = 0
  readonly #incoming: OneWayChannel
  readonly #send: OneWayChannel['send']

  constructor(incoming: OneWayChannel, send: OneWayChannel['send']) {
    super({ allowHalfOpen: false })
    this.#incoming = incoming
    this.#send = send
  }

  receive(segment: Segment): boolean {
    if (this.destroyed) return true
    if (typeof segment === 'string') return this.push(null)
    this.bytesRead += segment.length
    return this.push(segment)
  }

  override _read(): void {
    this.#incoming.resume()
  }

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    const bytes = Buffer.concat(chunks.map(({ chunk }) => chunk))
    if (bytes.length === 0) done()
    else this.#send(bytes, done)
  }

  override _final(done: () => void): void {
    this.#send('end', done)
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#incoming.resume()
    this.#send('close', () => done(error))
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  setTimeout(): this {
    return this
  }

  setNoDelay(): this {
    return this
  }

  setKeepAlive(): this {
    return this
  }
}
