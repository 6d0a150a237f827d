// A load balancer that gives the whole cluster one Redis address, because most Redis clients take only one
// URL and any node may be killed.

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { pipeline } from 'node:stream'
import { host } from './local-nodes.ts'

/**
 * Forwards each connection, round robin, to the next of `ports` that accepts it. A connection closes when its
 * node exits.
 */
export async function startRedisBalancer(
  ports: () => readonly number[],
): Promise<AsyncDisposable & { readonly port: number }> {
  const clientSockets = new Set<Socket>()
  let nextIndex = 0
  const server = createServer({ noDelay: true, allowHalfOpen: true }, (client) => {
    clientSockets.add(client)
    client.on('error', () => client.destroy()).once('close', () => clientSockets.delete(client))
    const allPorts = ports()
    const firstIndex = nextIndex++ % allPorts.length
    forwardToFirstOpenPort(client, [...allPorts.slice(firstIndex), ...allPorts.slice(0, firstIndex)])
  })
  await once(server.listen({ host, port: 0 }), 'listening')
  return {
    port: (server.address() as AddressInfo).port,
    async [Symbol.asyncDispose]() {
      for (const client of clientSockets) client.destroy()
      await server[Symbol.asyncDispose]()
    },
  }
}

function forwardToFirstOpenPort(client: Socket, [port, ...remainingPorts]: readonly number[]): void {
  if (port === undefined || client.destroyed) {
    client.destroy()
    return
  }
  const tryNext = () => forwardToFirstOpenPort(client, remainingPorts)
  const nodeSocket = connect({ host, port, noDelay: true }).once('error', tryNext)
  nodeSocket.once('connect', () => {
    nodeSocket.off('error', tryNext)
    if (client.destroyed) nodeSocket.destroy()
    else pipeline(client, nodeSocket, client, () => nodeSocket.destroy())
  })
}
