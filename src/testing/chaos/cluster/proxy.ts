// A TCP proxy for the network between the nodes. Every connection from one node to another passes through the
// proxy, which can cut, delay, throttle and kill it.
//
// Each node has one address for all its peers, as in a real deployment. The proxy identifies the connecting
// node by the first line of the connection, which `node-preload.ts` sends. So each direction between two
// nodes can be controlled separately.

import { once } from 'node:events'
import { createServer, connect as dial, type Server, type Socket } from 'node:net'
import type { Random } from '../../simulator/random.ts'

/** The latency and bandwidth of one direction between two nodes. */
export type LinkQuality = {
  /**
   * The delay of every byte, in milliseconds. `jitterMs` adds a random delay of up to that many milliseconds.
   * Bytes keep their order.
   */
  readonly latencyMs: number
  readonly jitterMs: number
  /** The bandwidth. Infinity if the link is not throttled. */
  readonly bytesPerSecond: number
}

/**
 * The state of one direction between two nodes. A `held` link behaves as if all packets were lost: nothing
 * arrives, not even the close of a connection, until the link is open again. A `refused` link closes its
 * connections.
 */
type LinkState = 'open' | 'held' | 'refused'

export const perfectLink: LinkQuality = {
  latencyMs: 0,
  jitterMs: 0,
  bytesPerSecond: Number.POSITIVE_INFINITY,
}

export type ProxiedNode = {
  readonly id: string
  /** The proxy's port, which the other nodes dial. */
  readonly proxyPort: number
  /** The port on which the node itself listens. */
  readonly nodePort: number
}

/** A connection that the proxy has killed. */
export type DeadConnection = {
  /** The nodes that have not closed their end yet. */
  readonly holders: readonly string[]
}

/**
 * The proxy buffers at most this many bytes in each direction of a connection, like a TCP window. Then it
 * stops reading, so that the sender feels backpressure.
 */
const windowBytes = 256 * 1024
/** A throttled pipe sends bytes at this interval, in milliseconds. */
const sendIntervalMs = 20
const host = '127.0.0.1'

/** The proxies of all nodes, and the state of the links between them. */
export class ProxyMesh implements AsyncDisposable {
  readonly #nodes = new Map<string, ProxiedNode>()
  readonly #servers = new Map<string, Server>()
  readonly #links = new Map<string, Link>()
  readonly #connections = new Set<ProxiedConnection>()
  readonly #random: Random
  readonly #unidentifiedSockets = new Set<Socket>()
  #unknownCallerCount = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** The number of connections that were refused because they came from no known node. */
  get unknownCallerCount(): number {
    return this.#unknownCallerCount
  }

  /** The number of bytes that have arrived from one node at another. */
  deliveredBytes(from: string, to: string): number {
    return this.#link(from, to).deliveredBytes
  }

  async add(node: ProxiedNode): Promise<void> {
    const server = createServer({ allowHalfOpen: true }, (socket) => this.#identifyCaller(node, socket))
    server.listen({ host, port: node.proxyPort, exclusive: true })
    await once(server, 'listening')
    this.#nodes.set(node.id, node)
    this.#servers.set(node.id, server)
  }

  /**
   * Cuts the direction from `from` to `to`. With `held`, the link behaves as if packets were lost, and the
   * buffered bytes arrive after it is healed. With `refused`, all connections between the two nodes close,
   * and new ones are refused.
   */
  cut(from: string, to: string, mode: 'held' | 'refused'): void {
    this.#link(from, to).state = mode
    if (mode === 'held') return
    for (const connection of this.#connections) if (connection.connects(from, to)) connection.destroy()
  }

  /**
   * Kills the open connections between two nodes, as a firewall does that forgets them. Nothing arrives on them
   * any more, not even a close, and `heal` does not change that. Only the node `resetAt` gets a reset. New
   * connections work.
   */
  killConnections(between: readonly [string, string], resetAt?: string): readonly DeadConnection[] {
    const connections = [...this.#connections].filter((one) => one.connects(...between) && one.isAlive)
    for (const connection of connections) connection.kill(resetAt)
    return connections
  }

  setLinkQuality(from: string, to: string, quality: LinkQuality): void {
    this.#link(from, to).quality = quality
    this.#applyLinkStates()
  }

  /** Restores all links. The bytes that were buffered on cut links are delivered. */
  heal(): void {
    for (const link of this.#links.values()) {
      link.state = 'open'
      link.quality = perfectLink
    }
    this.#applyLinkStates()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#unidentifiedSockets) socket.destroy()
    for (const connection of [...this.#connections]) connection.destroy()
    await Promise.all(
      [...this.#servers.values()].map(async (server) => {
        server.close()
        await once(server, 'close')
      }),
    )
  }

  #applyLinkStates(): void {
    for (const connection of [...this.#connections]) connection.applyLinkStates()
  }

  #link(from: string, to: string): Link {
    const linkKey = `${from} ${to}`
    const existingLink = this.#links.get(linkKey)
    if (existingLink !== undefined) return existingLink
    const link = new Link(this.#random)
    this.#links.set(linkKey, link)
    return link
  }

  /**
   * Finds out which node has opened a connection. The node sends its id as the first line (see
   * `node-preload.ts`). That line is one short write on loopback, so it arrives in one chunk.
   */
  #identifyCaller(to: ProxiedNode, socket: Socket): void {
    this.#unidentifiedSockets.add(socket)
    socket.on('error', ignoreError).once('close', () => this.#unidentifiedSockets.delete(socket))
    socket.once('readable', () => {
      this.#unidentifiedSockets.delete(socket)
      const bytes: Buffer = socket.read() ?? Buffer.alloc(0)
      const newlineIndex = bytes.indexOf('\n')
      socket.unshift(bytes.subarray(newlineIndex + 1))
      this.#accept(this.#nodes.get(bytes.toString('latin1', 0, newlineIndex)), to, socket)
    })
  }

  #accept(from: ProxiedNode | undefined, to: ProxiedNode, socket: Socket): void {
    if (from === undefined || from.id === to.id) {
      this.#unknownCallerCount += 1
      socket.destroy()
      return
    }
    const links = { toTarget: this.#link(from.id, to.id), toCaller: this.#link(to.id, from.id) }
    if (links.toTarget.state === 'refused' || links.toCaller.state === 'refused') {
      socket.resetAndDestroy()
      return
    }
    const connection = new ProxiedConnection(
      { from: from.id, to: to.id, links, callerSocket: socket, targetPort: to.nodePort },
      () => {
        this.#connections.delete(connection)
      },
    )
    this.#connections.add(connection)
    connection.applyLinkStates()
  }
}

/** The state of one direction between two nodes. */
class Link {
  state: LinkState = 'open'
  quality: LinkQuality = perfectLink
  deliveredBytes = 0
  readonly #random: Random
  /**
   * The time until which a throttled link is busy with earlier bytes, on the clock of `performance.now()`.
   */
  #busyUntil = 0

  constructor(random: Random) {
    this.#random = random
  }

  drawArrivalTime(now: number): number {
    return now + this.quality.latencyMs + this.#random.next() * this.quality.jitterMs
  }

  /**
   * Returns how many of `bytes` the link may send now. All connections in this direction share its bandwidth.
   */
  takeBytes(bytes: number, now: number): number {
    const { bytesPerSecond } = this.quality
    if (bytesPerSecond === Number.POSITIVE_INFINITY) return bytes
    if (this.#busyUntil > now) return 0
    const byteCount = Math.min(bytes, Math.max(1, Math.ceil((bytesPerSecond * sendIntervalMs) / 1000)))
    this.#busyUntil = now + (byteCount / bytesPerSecond) * 1000
    return byteCount
  }

  /** The milliseconds until the throttled link can send again. */
  msUntilIdle(now: number): number {
    return Math.max(1, this.#busyUntil - now)
  }
}

/** One proxied connection. It has two sockets: one from the node that dialled, and one to the target node. */
class ProxiedConnection {
  readonly #nodeIds: readonly [string, string]
  readonly #links: { readonly toTarget: Link; readonly toCaller: Link }
  readonly #callerSocket: Socket
  readonly #targetPort: number
  readonly #onClosed: () => void
  #pipes: readonly OneWayPipe[] | undefined
  #targetSocket: Socket | undefined
  #isKilled = false

  constructor(
    endpoints: {
      readonly from: string
      readonly to: string
      readonly links: { readonly toTarget: Link; readonly toCaller: Link }
      readonly callerSocket: Socket
      readonly targetPort: number
    },
    onClosed: () => void,
  ) {
    this.#nodeIds = [endpoints.from, endpoints.to]
    this.#links = endpoints.links
    this.#callerSocket = endpoints.callerSocket
    this.#targetPort = endpoints.targetPort
    this.#onClosed = onClosed
    this.#callerSocket.setNoDelay(true)
    this.#callerSocket.once('close', () => {
      if (this.#targetSocket === undefined) this.#onClosed()
    })
  }

  connects(one: string, other: string): boolean {
    return this.#nodeIds.includes(one) && this.#nodeIds.includes(other)
  }

  /** Whether both nodes have this connection open, and it was not killed. */
  get isAlive(): boolean {
    return this.#pipes !== undefined && !this.#isKilled && this.holders.length === 2
  }

  get holders(): readonly string[] {
    return this.#nodeIds.filter((id) => this.#socketOf(id)?.readable === true)
  }

  kill(resetAt: string | undefined): void {
    this.#isKilled = true
    for (const pipe of this.#pipes ?? []) pipe.dropEverything()
    if (resetAt !== undefined) this.#socketOf(resetAt)?.resetAndDestroy()
  }

  /** Applies the current state of the links to this connection. Call it whenever a link has changed. */
  applyLinkStates(): void {
    // Connect to the target node only once both directions are open, as a TCP handshake would.
    const isOpen = this.#links.toTarget.state === 'open' && this.#links.toCaller.state === 'open'
    if (this.#targetSocket === undefined && isOpen && !this.#callerSocket.destroyed) this.#connect()
    for (const pipe of this.#pipes ?? []) pipe.sendDueBytes()
  }

  destroy(): void {
    this.#callerSocket.resetAndDestroy()
    this.#targetSocket?.resetAndDestroy()
    this.#onClosed()
  }

  #socketOf(id: string): Socket | undefined {
    return id === this.#nodeIds[0] ? this.#callerSocket : this.#targetSocket
  }

  #connect(): void {
    const callerSocket = this.#callerSocket
    const targetSocket = dial({ host, port: this.#targetPort, allowHalfOpen: true, noDelay: true })
    this.#targetSocket = targetSocket
    targetSocket.on('error', ignoreError)
    targetSocket.once('connect', () => {
      this.#pipes = [
        new OneWayPipe(callerSocket, targetSocket, this.#links.toTarget),
        new OneWayPipe(targetSocket, callerSocket, this.#links.toCaller),
      ]
    })
    targetSocket.once('close', () => {
      // The socket closed before it connected, so no node is listening on the port.
      if (this.#pipes === undefined) callerSocket.resetAndDestroy()
      if (callerSocket.destroyed) this.#onClosed()
    })
    callerSocket.once('close', () => {
      if (this.#pipes === undefined) targetSocket.destroy()
      if (targetSocket.destroyed) this.#onClosed()
    })
  }
}

type DelayedChunk = { readonly bytes: Buffer; readonly arrivalTime: number }

/**
 * Copies bytes from one socket to the other with the link's delay and bandwidth, and forwards a close or
 * reset.
 */
class OneWayPipe {
  readonly #sourceSocket: Socket
  readonly #destinationSocket: Socket
  readonly #link: Link
  readonly #queue: DelayedChunk[] = []
  #queuedBytes = 0
  #lastArrivalTime = 0
  #sourceEnd: 'none' | 'ended' | 'reset' = 'none'
  #timer: NodeJS.Timeout | undefined
  #isDone = false

  constructor(from: Socket, to: Socket, link: Link) {
    this.#sourceSocket = from
    this.#destinationSocket = to
    this.#link = link
    from.on('data', (bytes: Buffer) => {
      if (this.#isDone) return
      // Never let a chunk arrive before the previous chunk, because TCP keeps the bytes in order despite
      // jitter.
      this.#lastArrivalTime = Math.max(this.#lastArrivalTime, link.drawArrivalTime(performance.now()))
      this.#queue.push({ bytes, arrivalTime: this.#lastArrivalTime })
      this.#queuedBytes += bytes.length
      if (this.#queuedBytes >= windowBytes) from.pause()
      this.sendDueBytes()
    })
    if (from.readableEnded) this.#onSourceEnd('ended')
    from.once('end', () => this.#onSourceEnd('ended'))
    from.once('close', (failed) =>
      this.#onSourceEnd(failed || this.#sourceEnd === 'none' ? 'reset' : 'ended'),
    )
    to.on('drain', () => this.sendDueBytes())
  }

  /** Forwards nothing any more. The pipe keeps reading, because it would otherwise not notice the sender's close. */
  dropEverything(): void {
    this.#isDone = true
    this.#sourceSocket.resume()
  }

  /** Sends the bytes that are due now, and sets a timer for the rest. */
  sendDueBytes(): void {
    clearTimeout(this.#timer)
    if (this.#link.state === 'held' || this.#isDone) return
    const now = performance.now()
    for (let firstChunk = this.#queue[0]; firstChunk !== undefined; firstChunk = this.#queue[0]) {
      if (firstChunk.arrivalTime > now) {
        this.#scheduleNextSend(firstChunk.arrivalTime - now)
        return
      }
      if (this.#destinationSocket.writableNeedDrain && !this.#destinationSocket.destroyed) return
      const byteCount = this.#link.takeBytes(firstChunk.bytes.length, now)
      if (byteCount === 0) {
        this.#scheduleNextSend(this.#link.msUntilIdle(now))
        return
      }
      this.#forward(firstChunk, byteCount)
    }
    this.#forwardEndIfDue()
  }

  #forward(firstChunk: DelayedChunk, byteCount: number): void {
    // Bytes for a closed socket are dropped. The pipe in the other direction forwards the close.
    if (this.#destinationSocket.writable)
      this.#destinationSocket.write(firstChunk.bytes.subarray(0, byteCount))
    this.#link.deliveredBytes += byteCount
    this.#queuedBytes -= byteCount
    if (byteCount === firstChunk.bytes.length) this.#queue.shift()
    else this.#queue[0] = { bytes: firstChunk.bytes.subarray(byteCount), arrivalTime: firstChunk.arrivalTime }
    if (this.#queuedBytes < windowBytes) this.#sourceSocket.resume()
  }

  #onSourceEnd(mode: 'ended' | 'reset'): void {
    this.#sourceEnd = this.#sourceEnd === 'reset' ? 'reset' : mode
    this.#lastArrivalTime = Math.max(this.#lastArrivalTime, this.#link.drawArrivalTime(performance.now()))
    this.sendDueBytes()
  }

  #forwardEndIfDue(): void {
    if (this.#sourceEnd === 'none') return
    const remainingMs = this.#lastArrivalTime - performance.now()
    if (remainingMs > 0) {
      this.#scheduleNextSend(remainingMs)
      return
    }
    if (this.#sourceEnd === 'reset') {
      this.#isDone = true
      this.#destinationSocket.resetAndDestroy()
    } else if (this.#destinationSocket.writable) this.#destinationSocket.end()
  }

  #scheduleNextSend(ms: number): void {
    this.#timer = setTimeout(() => this.sendDueBytes(), Math.ceil(ms))
  }
}

/** Ignores a socket error, because the `close` event that follows every error is handled. */
function ignoreError(): void {}
