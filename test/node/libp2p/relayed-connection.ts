// One TCP connection between two nodes, relayed so that a test can kill it or stall it. The relay never closes
// a dead connection later, because recovering is the nodes' job.

import type { Socket } from 'node:net'
import { type LinkShape, readShaped } from './shaped-port.ts'

const ends = ['dialler', 'acceptor'] as const
type End = (typeof ends)[number]

/**
 * How a connection dies. `drop` discards what these ends send, and tells neither end. `reset` and `fin` discard
 * everything, and tell only these ends.
 */
export type Death = { readonly type: 'drop' | 'reset' | 'fin'; readonly ends: readonly End[] }

/** A turn is a change of the traffic's direction. The handshake has five turns, and the greetings follow. */
export const turns = { handshake: [1, 2, 3, 4, 5], greeting: [6, 7, 8] } as const

export class RelayedConnection {
  readonly #sockets: Readonly<Record<End, Socket>>
  readonly #log: (event: string) => void
  readonly #droppedSenders = new Set<End>()
  #turn = 0
  #lastSender: End | undefined
  /** Called before the first bytes of each turn are passed on. */
  onTurn: (turn: number) => void = () => undefined

  constructor(sockets: Readonly<Record<End, Socket>>, shape: LinkShape, log: (event: string) => void) {
    this.#sockets = sockets
    this.#log = log
    this.#forward('dialler', sockets.acceptor, shape)
    this.#forward('acceptor', sockets.dialler, shape)
  }

  /** Whether at least one node still holds the connection. */
  get isHeld(): boolean {
    return ends.some((end) => !this.#sockets[end].destroyed)
  }

  get isHealthy(): boolean {
    return this.#droppedSenders.size === 0 && ends.every((end) => !this.#sockets[end].destroyed)
  }

  /** Whether a node has closed the connection after the handshake, although the test had not killed it. */
  get wasClosedWhileHealthy(): boolean {
    return this.#droppedSenders.size === 0 && !this.isHealthy && this.#turn > turns.handshake.length
  }

  kill(death: Death): void {
    this.#log(`dies in turn ${this.#turn}: ${describeDeath(death)}`)
    for (const end of death.type === 'drop' ? death.ends : ends) this.#droppedSenders.add(end)
    for (const socket of death.ends.map((end) => this.#sockets[end])) {
      if (death.type === 'fin') socket.end()
      if (death.type === 'reset') reset(socket)
    }
  }

  /** Holds back the bytes of both directions until `resume`. */
  stall(): void {
    for (const end of ends) this.#sockets[end].pause()
  }

  resume(): void {
    for (const end of ends) this.#sockets[end].resume()
  }

  #forward(sender: End, target: Socket, shape: LinkShape): void {
    const source = this.#sockets[sender]
    source.on('data', () => {
      if (sender === this.#lastSender) return
      this.#lastSender = sender
      this.#turn += 1
      this.onTurn(this.#turn)
    })
    source.once('close', () => this.#log(`is closed at the ${sender}`))
    readShaped(source, shape, (bytes) => {
      if (this.#droppedSenders.has(sender) || !target.writable) return
      if (bytes === undefined) target.end()
      else target.write(bytes)
    })
  }
}

export function describeDeath(death: Death): string {
  return `${death.type} at the ${death.ends.join(' and the ')}`
}

function reset(socket: Socket): void {
  // Node cannot reset a socket that is still connecting, or that has begun to close.
  if (socket.connecting || !socket.writable) socket.destroy()
  else socket.resetAndDestroy()
}
