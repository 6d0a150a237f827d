// Relays between the nodes, which count their bytes and can be cut. They pass backpressure on, so that a
// snapshot never piles up in this process.

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import type { RelayPorts } from '../systems/engine.ts'

const host = '127.0.0.1'

export class Links {
  /** What has passed, in all directions together. */
  bytes = 0
  readonly #sockets = new Set<Socket>()
  #isCut = false

  readonly startRelay = async ({ port, target }: RelayPorts): Promise<void> => {
    const server = createServer({ noDelay: true }, (near) => {
      if (this.#isCut) return void near.destroy()
      const far = connect({ host, port: target, noDelay: true })
      this.#forward(near, far)
      this.#forward(far, near)
    })
    await once(server.listen(port, host).unref(), 'listening')
  }

  /** Ends all connections, and refuses new ones until it resolves. */
  async cut(ms: number): Promise<void> {
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
    await delay(ms)
    this.#isCut = false
  }

  #forward(from: Socket, to: Socket): void {
    this.#sockets.add(from)
    from.on('data', ({ length }) => {
      this.bytes += length
    })
    from.on('error', () => 'the close that follows is passed on')
    from.once('close', () => {
      this.#sockets.delete(from)
      to.destroySoon()
    })
    from.pipe(to)
  }
}
