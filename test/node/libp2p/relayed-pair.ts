// Two real transports that reach each other only through relays. Both send probes on both lanes, so that a test
// can tell whether the link works.

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { Libp2pTransport } from '../../../src/node/libp2p/libp2p.ts'
import type { PeerKey } from '../../../src/node/libp2p/peer-key.ts'
import type { PeerRequest } from '../../../src/node/transport.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { freePorts } from '../../support/ports.ts'
import { cluster } from '../cluster-ids.ts'
import { commandsEntry, RecordingNode } from '../transport-contract.ts'
import { RelayedConnection } from './relayed-connection.ts'
import type { LinkShape } from './shaped-port.ts'

/** The nodes are named after the order of their peer ids, because both prefer a connection that `low` dialled. */
export const sides = ['low', 'high'] as const
export type Side = (typeof sides)[number]

const otherSide = { low: 'high', high: 'low' } as const
const host = '127.0.0.1'
const probeIntervalMs = 500
const largeBytes = 2 ** 20
const largeChunk = { type: 'chunk', bytes: Buffer.alloc(largeBytes), crc: 0 } as const

/** The deadline of each wait for a pair. It only guards against hangs. */
export const hangSeconds = 60

export class RelayedPair implements AsyncDisposable {
  readonly shape: LinkShape = { roundTripMs: 0 }
  /** All connections that were ever dialled. */
  readonly connections: RelayedConnection[] = []
  /** What has happened, for the message of a failure. */
  readonly events: string[] = []
  onDial: (connection: RelayedConnection, dialler: Side) => void = () => undefined
  readonly #nodes: Readonly<Record<Side, RecordingNode>>
  readonly #firstPort: number
  readonly #resources = new AsyncDisposableStack()
  readonly #createdAt = performance.now()
  #lastEventAt = 0
  #refusedDialler: Side | undefined

  static async create(): Promise<RelayedPair> {
    const [one, other] = [await generatePeerKey(), await generatePeerKey()]
    const keys = one.peer < other.peer ? { low: one, high: other } : { low: other, high: one }
    return new RelayedPair(keys, await freePorts(4))
  }

  private constructor(keys: Readonly<Record<Side, PeerKey>>, firstPort: number) {
    this.#firstPort = firstPort
    this.#nodes = { low: this.#createNode('low', keys.low), high: this.#createNode('high', keys.high) }
  }

  /** Starts both nodes, and resolves when they use a connection that `dialler` has dialled. */
  async connect(dialler: Side): Promise<void> {
    this.#refusedDialler = otherSide[dialler]
    for (const side of sides) await this.#startRelayTo(side)
    // The dialler starts last, so that its first dial succeeds.
    for (const side of [otherSide[dialler], dialler]) {
      this.#resources.defer(() => this.#nodes[side].transport.close())
      await this.#nodes[side].start([this.#nodes[otherSide[side]]])
    }
    const probeTimer = setInterval(() => this.#sendProbes(), probeIntervalMs)
    this.#resources.defer(() => clearInterval(probeTimer))
    const isConnected = (side: Side) =>
      this.#nodes[side].transport.isConnected(this.#nodes[otherSide[side]].id)
    await eventually('the first connection', () => sides.every(isConnected), hangSeconds)
    this.#refusedDialler = undefined
  }

  get healthyConnections(): readonly RelayedConnection[] {
    return this.connections.filter(({ isHealthy }) => isHealthy)
  }

  /** How long after the last event both lanes still carried a probe in both directions. Negative if one did not. */
  get workedForMs(): number {
    const newestProbes = sides.flatMap((side) =>
      (['heartbeat', 'append'] as const).map((type) => newestProbe(this.#nodes[side], type)),
    )
    return Math.min(...newestProbes) - this.#lastEventAt
  }

  log(event: string): void {
    this.#lastEventAt = performance.now()
    this.events.push(`${((this.#lastEventAt - this.#createdAt) / 1000).toFixed(2)} s: ${event}`)
  }

  /** Sends a request in each direction, and rejects if one fails. */
  async exchangeRequests(request: PeerRequest = { type: 'drain' }): Promise<void> {
    const signal = AbortSignal.timeout(hangSeconds * 1000)
    await Promise.all(
      sides.map((side) =>
        this.#nodes[side].transport.request(this.#nodes[otherSide[side]].id, request, { signal }),
      ),
    )
  }

  /** Sends an entry and a response of 1 MiB in each direction. Resolves when the responses have arrived. */
  exchangeLargeMessages(): Promise<void> {
    for (const side of sides) this.#sendAppend(side, { bytes: largeBytes, commitIndex: 0 })
    return this.exchangeRequests({ type: 'whoAreYou' })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  #portsOf(side: Side): { readonly node: number; readonly relay: number } {
    const node = this.#firstPort + 2 * sides.indexOf(side)
    return { node, relay: node + 1 }
  }

  #createNode(side: Side, key: PeerKey): RecordingNode {
    const ports = this.#portsOf(side)
    const hello = { clusterId: cluster, id: side, incarnation: 1 }
    const node = new RecordingNode({
      transport: new Libp2pTransport({ key, hello, listen: `/ip4/${host}/tcp/${ports.node}` }),
      peer: { peer: key.peer, id: side, addresses: [`/ip4/${host}/tcp/${ports.relay}`] },
    })
    node.answer = async ({ type }) => (type === 'whoAreYou' ? largeChunk : { type: 'done' })
    node.onEvent = () => this.log(`${side} reports: ${node.events.at(-1)?.replace(/ \w+/, '')}`)
    return node
  }

  async #startRelayTo(side: Side): Promise<void> {
    const ports = this.#portsOf(side)
    const diallingSide = otherSide[side]
    const sockets: Socket[] = []
    const server = createServer({ noDelay: true }, (dialler) => {
      if (diallingSide === this.#refusedDialler) {
        dialler.destroy()
        return
      }
      const acceptor = connect({ host, port: ports.node, noDelay: true })
      sockets.push(dialler, acceptor)
      const name = `connection ${this.connections.length + 1}`
      const log = (event: string) => this.log(`${name} ${event}`)
      const connection = new RelayedConnection({ dialler, acceptor }, this.shape, log)
      log(`is dialled by ${diallingSide}`)
      this.connections.push(connection)
      this.onDial(connection, diallingSide)
    })
    await once(server.listen(ports.relay, host), 'listening')
    this.#resources.defer(async () => {
      for (const socket of sockets) socket.destroy()
      await server[Symbol.asyncDispose]()
    })
  }

  /** A probe carries the time at which it was sent, as its commit index. */
  #sendProbes(): void {
    const commitIndex = Math.floor(performance.now())
    for (const side of sides) {
      const [from, to] = [this.#nodes[side], this.#nodes[otherSide[side]]]
      from.transport.send(
        to.id,
        from.raft(to, { type: 'heartbeat', term: 1, isLogNamed: false, round: 1, commitIndex }),
      )
      this.#sendAppend(side, { bytes: 8, commitIndex })
    }
  }

  #sendAppend(
    side: Side,
    { bytes, commitIndex }: { readonly bytes: number; readonly commitIndex: number },
  ): void {
    const [from, to] = [this.#nodes[side], this.#nodes[otherSide[side]]]
    const position = { term: 1, isLogNamed: false, prevIndex: 0, prevTerm: 0, commitIndex }
    from.transport.send(
      to.id,
      from.raft(to, { type: 'append', ...position, entries: [commandsEntry(1, bytes)] }),
    )
  }
}

/** When the newest probe of this type that the node has received was sent; 0 if none has arrived. */
function newestProbe(node: RecordingNode, type: 'heartbeat' | 'append'): number {
  const sendTimes = node.messages.map(({ message }) =>
    message.type === 'raft' && message.message.type === type ? message.message.commitIndex : 0,
  )
  return Math.max(0, ...sendTimes)
}
