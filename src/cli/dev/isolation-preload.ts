// Runs inside each node of `trivet dev`, and in no other node. At the parent's request it closes and refuses
// the node's connections with its peers, as a `refused` link of a chaos run does.
//
// Chaos's proxies would slow every message and need other ports. This hook runs only when a connection opens.

import { subscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import { isMainThread } from 'node:worker_threads'

/** The open sockets, each with the port at the listening end of its connection. */
const portBySocket = new Map<Socket, number>()
let blockedPorts: readonly number[] = []

function track(socket: Socket, port: number): void {
  portBySocket.set(socket, port)
  socket.once('close', () => portBySocket.delete(socket))
  // Node goes on using the socket after it has announced it.
  if (blockedPorts.includes(port)) process.nextTick(cut, socket)
}

function cut(socket: Socket): void {
  // A dial learns of its failure only through an error.
  socket.destroy(socket.connecting ? new Error('this node is isolated') : undefined)
}

if (isMainThread) {
  subscribe('net.server.socket', (message) => {
    const { socket } = message as { socket: Socket }
    track(socket, socket.localPort ?? 0)
  })
  subscribe('net.client.socket', (message) => {
    const { socket } = message as { socket: Socket }
    socket.once('connectionAttempt', (_address, port) => track(socket, port))
  })
  process.on('message', (ports: readonly number[]) => {
    blockedPorts = ports
    for (const [socket, port] of portBySocket) if (ports.includes(port)) cut(socket)
  })
}
