// Serves a `MemoryCluster` in real time on TCP ports. Each named client has its own ports, so that a fault
// can target one client.

import type { Socket } from 'node:net'
import { commandTable } from '../../redis/commands/table.ts'
import { RedisServer } from '../../redis/server.ts'
import { newSecret } from '../../service/tokens.ts'
import { MemoryCluster } from '../cluster/memory-cluster.ts'
import { type Protocol, restProtocol } from '../cluster/protocols.ts'
import { defaultClient, nodeNames } from '../options.ts'
import type { Addresses, ClusterOptions } from '../types.ts'
import type { ClusterMethod, StartedClusterInfo } from './messages.ts'
import { host, ReservedPort } from './port.ts'
import { RealTimeWorld } from './real-time-world.ts'

const redisProtocol: Protocol = {
  serve: (options) => RedisServer.create(options),
  createWriteDetector() {
    let isInMultiBlock = false
    return (bytes) => {
      let isWrite = false
      for (const [, commandName = ''] of bytes
        .toString('latin1')
        .matchAll(/^\*\d+\r\n\$\d+\r\n(\w+)\r\n/gm)) {
        const name = commandName.toUpperCase()
        if (['MULTI', 'EXEC', 'DISCARD', 'RESET'].includes(name)) isInMultiBlock = name === 'MULTI'
        isWrite ||= name === 'EXEC' || (!isInMultiBlock && commandTable.get(name)?.access === 'write')
      }
      return isWrite
    }
  },
}

export class ServedCluster {
  readonly #options: ClusterOptions
  readonly #world: RealTimeWorld
  readonly #token = newSecret()
  readonly #addressesByClient = new Map<string, Addresses>()
  /** The node to which each open port forwards its connections. Undefined means any running node. */
  readonly #nodeByPort = new Map<ReservedPort, string | undefined>()
  readonly #listeningNodes = new Set<string>()
  #cluster: MemoryCluster | undefined
  #failure: Error | undefined
  #roundRobinIndex = 0

  constructor(options: ClusterOptions) {
    this.#options = options
    this.#world = new RealTimeWorld(options.seed ?? 1)
  }

  /** Marks the cluster as failed. Every later call rejects with the first such error. */
  fail(error: Error): void {
    this.#failure ??= error
  }

  call(method: ClusterMethod, args: readonly unknown[]): Promise<unknown> {
    return this.#world.runWithOwnClocks(async () => {
      if (method === 'start') return this.#start()
      if (method === 'close') return this.#close()
      const cluster = this.#cluster
      if (this.#failure !== undefined || cluster === undefined) throw this.#failure
      if (method !== 'addresses') return Reflect.apply(cluster[method], cluster, args)
      const client = args[0] as string
      cluster.addClient(client)
      return this.#addressesByClient.get(client) ?? this.#openPorts(client)
    })
  }

  async #start(): Promise<StartedClusterInfo> {
    const addresses = await this.#openPorts(defaultClient)
    const cluster = new MemoryCluster(this.#options, {
      world: this.#world,
      token: this.#token,
      endpoints: addresses.endpoints,
      redisHosts: addresses.redisUrls.map((url) => new URL(url).host),
      protocols: [restProtocol, redisProtocol],
      hasLatency: false,
      onListening: (node, isListening) => {
        if (isListening) this.#listeningNodes.add(node)
        else this.#listeningNodes.delete(node)
        this.#updatePorts()
      },
      onError: (error) => this.fail(error),
    })
    this.#cluster = cluster
    await cluster.bootstrap()
    await this.#world.reachPresent()
    await cluster.prepareForTest()
    return {
      ...addresses,
      seed: this.#world.seed,
      nodes: cluster.nodes,
      token: this.#token,
      tokens: cluster.tokens,
    }
  }

  async #close(): Promise<void> {
    await this.#cluster?.close()
    for (const port of this.#nodeByPort.keys()) port.close()
    this.#world.stop()
    if (this.#failure !== undefined) throw this.#failure
  }

  async #openPorts(client: string): Promise<Addresses> {
    const listenPerNode = (protocol: Protocol) =>
      Promise.all(nodeNames(this.#options).map((node) => this.#listen(client, protocol, node)))
    const redisUrl = (port: number) => `redis://default:${this.#token}@${host}:${port}`
    const addresses = {
      endpoints: (await listenPerNode(restProtocol)).map((port) => `http://${host}:${port}`),
      redisUrls: (await listenPerNode(redisProtocol)).map(redisUrl),
      redisUrl: redisUrl(await this.#listen(client, redisProtocol)),
    }
    this.#updatePorts()
    this.#addressesByClient.set(client, addresses)
    return addresses
  }

  async #listen(client: string, protocol: Protocol, node?: string): Promise<number> {
    const onConnection = (socket: Socket) => {
      const runningNodes = this.#cluster?.runningNodeIds ?? []
      const targetNode = node ?? runningNodes[this.#roundRobinIndex++ % runningNodes.length]
      const memorySocket =
        targetNode === undefined ? undefined : this.#cluster?.connect(client, targetNode, protocol)
      if (memorySocket === undefined) {
        socket.resetAndDestroy()
        return
      }
      socket.once('close', () => memorySocket.destroy())
      memorySocket.on('error', () => socket.destroy()).once('close', () => socket.destroySoon())
      socket.pipe(memorySocket).pipe(socket)
    }
    const port = new ReservedPort()
    try {
      await port.open(
        (socket) => this.#world.runWithOwnClocks(() => onConnection(socket)),
        (error) => this.fail(error),
      )
    } finally {
      this.#nodeByPort.set(port, node)
    }
    return port.portNumber
  }

  #updatePorts(): void {
    for (const [port, node] of this.#nodeByPort)
      if (node !== undefined) port.setListening(this.#listeningNodes.has(node))
  }
}
