// Reads a stream that a peer has opened: first the peer's hello, then its messages. Each message is validated
// before it is passed on.

import type { Hello, PeerMessage } from '../transport.ts'
import { FrameReader, FramingError, frameMessage } from './framing.ts'
import { type ByteStream, type ByteStreamEvents, type Lane, laneBounds } from './lanes.ts'
import {
  decodeGreeting,
  decodePeerMessage,
  encodeGreeting,
  type PeerRefusal,
  type SenderAndReceiver,
  WireError,
} from './wire.ts'

/** A peer that opens a stream must send its hello within this many milliseconds. */
const helloTimeoutMs = 5_000

export type IncomingDependencies = {
  readonly hello: () => Hello
  /** Whether this node is ready for clients (see `TransportHandlers.serves`). */
  readonly serves?: () => boolean
  /** Called when any bytes arrive. */
  readonly onBytes: () => void
  readonly onHello: (hello: Hello) => void
  readonly message: (message: PeerMessage, hello: Hello) => void
  /** Called when a part of a longer message arrives. */
  readonly onPartialMessage: () => void
  /** Called after this node has refused the peer and sent it the reason. */
  readonly refused: (refusal: PeerRefusal) => void
  /** Called when the stream was reset because it carried invalid data, or no hello. */
  readonly onInvalidStream: (error: Error) => void
}

export class IncomingLane implements ByteStreamEvents {
  readonly #senderAndReceiver: SenderAndReceiver
  readonly #deps: IncomingDependencies
  readonly #reader: FrameReader
  readonly #helloTimer: NodeJS.Timeout
  #stream: ByteStream | undefined
  #peerHello: Hello | undefined
  #hasEnded = false

  constructor(lane: Lane, senderAndReceiver: SenderAndReceiver, deps: IncomingDependencies) {
    this.#senderAndReceiver = senderAndReceiver
    this.#deps = deps
    this.#reader = new FrameReader({ maxMessageBytes: laneBounds[lane].messageBytes })
    this.#helloTimer = setTimeout(() => this.#fail(new WireError('no hello arrived')), helloTimeoutMs)
  }

  /** Attaches the stream that the peer has opened. Call this before the stream's first event. */
  start(stream: ByteStream): void {
    this.#stream = stream
  }

  readonly bytes = (chunk: Uint8Array): void => {
    if (this.#hasEnded) return
    this.#deps.onBytes()
    try {
      this.#reader.push(chunk, { message: this.#onMessage, onPartialMessage: this.#deps.onPartialMessage })
    } catch (error) {
      // Any other error is a bug in the code that handled the message, not a fault of the peer.
      if (!(error instanceof FramingError || error instanceof WireError)) throw error
      this.#fail(error)
    }
  }

  readonly drained = (): void => undefined

  readonly closed = (): void => {
    clearTimeout(this.#helloTimer)
    this.#hasEnded = true
  }

  readonly #onMessage = (bytes: Buffer): void => {
    // A chunk may contain more frames after the one that ended the stream.
    if (this.#hasEnded) return
    if (this.#peerHello === undefined) this.#handleGreeting(bytes)
    else this.#deps.message(decodePeerMessage(bytes, this.#senderAndReceiver), this.#peerHello)
  }

  #handleGreeting(bytes: Buffer): void {
    const greeting = decodeGreeting(bytes)
    if (greeting.type === 'refusal') throw new WireError('a refusal instead of a hello')
    clearTimeout(this.#helloTimer)
    const ownHello = this.#deps.hello()
    const refusal = checkHello(ownHello, greeting.hello)
    if (refusal !== undefined) {
      this.#hasEnded = true
      const sentRefusal = { ...refusal, ...(this.#deps.serves?.() === true && { serves: true as const }) }
      this.#stream?.write(frameMessage(encodeGreeting({ type: 'refusal', refusal: sentRefusal })))
      this.#stream?.end()
      this.#deps.refused(refusal)
      return
    }
    this.#peerHello = greeting.hello
    this.#stream?.write(frameMessage(encodeGreeting({ type: 'hello', hello: ownHello })))
    this.#deps.onHello(greeting.hello)
  }

  #fail(error: Error): void {
    this.closed()
    this.#stream?.reset(error)
    this.#deps.onInvalidStream(error)
  }
}

/**
 * Returns a refusal unless both nodes belong to the same cluster, because only then may they exchange Raft
 * messages.
 */
function checkHello(ownHello: Hello, peerHello: Hello): PeerRefusal | undefined {
  if (ownHello.clusterId === undefined) {
    return { cause: 'empty', reason: `${ownHello.id} is empty: it belongs to no cluster yet.` }
  }
  if (peerHello.clusterId === undefined) {
    return { cause: 'empty', reason: `${peerHello.id} is empty: it belongs to no cluster yet.` }
  }
  if (peerHello.clusterId === ownHello.clusterId) return undefined
  return {
    cause: 'other-cluster',
    reason: `${peerHello.id} belongs to cluster ${peerHello.clusterId}, ${ownHello.id} to ${ownHello.clusterId}.`,
  }
}
