// The budget reads a socket's private handle to see progress within one write. Without the handle, a slow
// reader of a large value would look stalled.

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import net, { type AddressInfo, type Socket } from 'node:net'
import tls from 'node:tls'
import { expect, it, onTestFinished } from 'vitest'
import { clientConnectionOf } from '../../src/budget/reservation.ts'
import { caOf, fileOf } from '../support/tls-node.ts'

it.each(['TCP', 'TLS'])(
  'the server can tell how many bytes a client has received while one large socket write is still pending: %s',
  async (protocol) => {
    const cert = await caOf('first')
    const key = await readFile(fileOf('first', 'key'))
    const accepted = Promise.withResolvers<Socket>()
    const server =
      protocol === 'TLS'
        ? tls.createServer({ cert, key }, accepted.resolve)
        : net.createServer(accepted.resolve)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const address = { host: '127.0.0.1', port: (server.address() as AddressInfo).port }
    const client = protocol === 'TLS' ? tls.connect({ ...address, ca: cert }) : net.connect(address)
    const socket = await accepted.promise
    onTestFinished(() => {
      for (const end of [socket, client]) end.destroy()
      server.close()
    })
    const MiB = 1024 * 1024
    // The write is far larger than the socket buffers of the operating system.
    socket.write(Buffer.alloc(96 * MiB))
    await new Promise((resolve) => {
      client.on('data', () => client.bytesRead > 4 * MiB && resolve(client.pause()))
    })
    expect(socket.writableLength).toBe(96 * MiB)
    expect(clientConnectionOf(socket).transferredBytes()).toBeGreaterThan(4 * MiB)
    expect(clientConnectionOf(socket).transferredBytes()).toBeLessThan(96 * MiB)
  },
)
