// A TCP port that can stop listening, so that it refuses connections like the port of a killed node. The port
// stays reserved meanwhile, so that a parallel test cannot take it.

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

export const host = '127.0.0.1'

export class ReservedPort {
  readonly #server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) =>
    this.#trackSocket(socket),
  )
  readonly #sockets = new Set<Socket>()
  #portNumber = 0
  #isListening = true

  get portNumber(): number {
    return this.#portNumber
  }

  async open(onConnection: (socket: Socket) => void, onError: (error: Error) => void): Promise<void> {
    await once(this.#server.listen({ host, port: 0 }), 'listening')
    this.#portNumber = (this.#server.address() as AddressInfo).port
    // An idle connection reserves the port, because the operating system does not assign a port that still
    // has a connection.
    const portReservingSocket = connect({ host, port: this.#portNumber })
    this.#trackSocket(portReservingSocket)
    await Promise.all([once(portReservingSocket, 'connect'), once(this.#server, 'connection')])
    this.#server.on('connection', onConnection).on('error', onError)
  }

  setListening(isListening: boolean): void {
    if (isListening === this.#isListening) return
    this.#isListening = isListening
    if (isListening) this.#server.listen({ host, port: this.#portNumber })
    else this.#server.close()
  }

  close(): void {
    this.setListening(false)
    for (const socket of this.#sockets) socket.destroy()
  }

  #trackSocket(socket: Socket): void {
    this.#sockets.add(socket)
    socket.on('error', () => socket.destroy()).once('close', () => this.#sockets.delete(socket))
  }
}
