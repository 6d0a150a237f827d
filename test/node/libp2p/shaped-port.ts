// A loopback proxy that adds latency and limits bandwidth. Its buffer is unbounded, which is the worst case
// for heartbeats.

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'

/**
 * The latency and bandwidth of the link. Both may be changed while connections are open. The bandwidth
 * applies to each direction of each connection.
 */
export type LinkShape = { roundTripMs: number; bytesPerSecond?: number }

const host = '127.0.0.1'
const packetBytes = 1_460

export async function shapedPort(
  { port, target }: { readonly port: number; readonly target: number },
  shape: LinkShape,
): Promise<AsyncDisposable> {
  const sockets = new Set<Socket>()
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ host, port: target, noDelay: true })
    for (const socket of [near, far]) sockets.add(socket.once('close', () => sockets.delete(socket)))
    forward(near, far, shape)
    forward(far, near, shape)
  })
  await once(server.listen(port, host), 'listening')
  return {
    [Symbol.asyncDispose]: async () => {
      for (const socket of sockets) socket.destroy()
      await server[Symbol.asyncDispose]()
    },
  }
}

function forward(from: Socket, to: Socket, shape: LinkShape): void {
  readShaped(from, shape, (bytes) => (bytes === undefined ? to.end() : to.write(bytes)))
}

/**
 * Reads a socket, and calls `onArrival` when its bytes have crossed a link of this shape. The socket's close
 * arrives last, as undefined.
 */
export function readShaped(
  from: Socket,
  shape: LinkShape,
  onArrival: (bytes: Buffer | undefined) => void,
): void {
  const queue: { readonly arrivesAt: number; readonly bytes: Buffer | undefined }[] = []
  let busyUntil = 0
  const deliver = (): void => {
    for (let head = queue[0]; head !== undefined; head = queue[0]) {
      const left = head.arrivesAt - performance.now()
      if (left > 0.5) {
        setTimeout(deliver, left).unref()
        return
      }
      queue.shift()
      onArrival(head.bytes)
    }
  }
  const accept = (bytes?: Buffer): void => {
    const { roundTripMs, bytesPerSecond = Number.POSITIVE_INFINITY } = shape
    busyUntil = Math.max(busyUntil, performance.now()) + ((bytes?.length ?? 0) / bytesPerSecond) * 1000
    if (queue.push({ arrivesAt: busyUntil + roundTripMs / 2, bytes }) === 1) deliver()
  }
  from.on('data', (bytes: Buffer) => {
    const step = shape.bytesPerSecond === undefined ? bytes.length : packetBytes
    for (let at = 0; at < bytes.length; at += step) accept(bytes.subarray(at, at + step))
  })
  from.once('close', () => accept())
  from.on('error', () => 'the close that follows is passed on')
}
