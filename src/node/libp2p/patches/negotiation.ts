// What: validates incoming bytes during a protocol negotiation, before libp2p reads them. This applies to
// connections, before and after encryption, and to streams.
//
// Why: both ends send protocol names, each preceded by its length in one or two bytes. libp2p answers any
// number of unknown names without a pause. 200 kB of them block a node for most of a second, and an
// unauthenticated peer can send them.
//
// Until: libp2p limits the number of names in a negotiation.

import type { ConnectionEncrypter, Stream, StreamMuxerFactory } from '@libp2p/interface'

/** The longest protocol name that libp2p accepts, in bytes. */
const maxNameBytes = 1024
const maxLengthBytes = 2
/** The names that may precede the accepted one. A node sends only a header and a few alternatives. */
const maxOtherNames = 16

/**
 * Parses the bytes of one end of a negotiation, until that end has named a protocol which the other end
 * accepts.
 */
export class Negotiation {
  readonly #acceptedProtocols: ReadonlySet<string>
  #otherNameCount = 0
  #nameLength = 0
  #lengthBytesRead = 0
  /** The part of the current protocol name that has arrived. Undefined while a length is being read. */
  #partialName: string | undefined

  constructor(acceptedProtocols: Iterable<string>) {
    this.#acceptedProtocols = new Set(acceptedProtocols)
  }

  /**
   * Parses more bytes. Returns `broken` if they are not length-prefixed names, or too many. After `agreed`,
   * the protocol's own data follows, possibly within the same chunk.
   */
  parse(bytes: Iterable<number>): 'open' | 'agreed' | 'broken' {
    for (const byte of bytes) {
      if (this.#partialName === undefined) {
        this.#nameLength |= (byte & 0x7f) << (7 * this.#lengthBytesRead)
        this.#lengthBytesRead += 1
        if (byte > 0x7f && this.#lengthBytesRead < maxLengthBytes) continue
        if (byte > 0x7f || this.#nameLength > maxNameBytes) return 'broken'
        this.#partialName = ''
      } else {
        this.#partialName += String.fromCharCode(byte)
      }
      if (this.#partialName.length < this.#nameLength) continue
      // Each name ends with a line feed.
      if (this.#acceptedProtocols.has(this.#partialName.slice(0, -1))) return 'agreed'
      this.#otherNameCount += 1
      if (this.#otherNameCount > maxOtherNames) return 'broken'
      this.#nameLength = 0
      this.#lengthBytesRead = 0
      this.#partialName = undefined
    }
    return 'open'
  }
}

/**
 * Aborts a libp2p connection or stream if its incoming bytes are not a valid negotiation. The check ends once
 * one of the accepted protocols is named.
 */
export function guardNegotiation(source: object, acceptedProtocols: Iterable<string>): void {
  const onData: unknown = Reflect.get(source, 'onData')
  const abort: unknown = Reflect.get(source, 'abort')
  if (typeof onData !== 'function' || typeof abort !== 'function') {
    throw new Error('libp2p has changed: incoming bytes cannot be inspected before they are read')
  }
  const negotiation = new Negotiation(acceptedProtocols)
  const guardedOnData = (data: Iterable<number> | Iterable<Uint8Array>): void => {
    const negotiationState = negotiation.parse(bytesOf(data))
    if (negotiationState === 'broken') {
      Reflect.apply(abort, source, [new Error('the incoming bytes are not a protocol negotiation')])
      return
    }
    // Restore the original method by assignment, because deleting the property would make V8 slow at
    // accessing the object's other properties.
    if (negotiationState === 'agreed') Reflect.set(source, 'onData', onData)
    Reflect.apply(onData, source, [data])
  }
  Object.defineProperty(source, 'onData', { value: guardedOnData, configurable: true, writable: true })
}

/** Iterates over the bytes of one chunk, or of a list of chunks. */
function* bytesOf(data: Iterable<number | Uint8Array>): Generator<number, void> {
  for (const chunk of data) {
    if (typeof chunk === 'number') yield chunk
    else yield* chunk
  }
}

/**
 * Wraps a connection encrypter. If a peer does not name its muxer during the handshake, the wrapper validates
 * the muxer negotiation that follows.
 */
export function withMuxerNegotiationCheck<C>(
  createComponent: (components: C) => ConnectionEncrypter,
  muxers: readonly string[],
): (components: C) => ConnectionEncrypter {
  return (components) => {
    const encrypter = createComponent(components)
    const originalSecureInbound = encrypter.secureInbound.bind(encrypter)
    encrypter.secureInbound = async (connection, options) => {
      const handshakeResult = await originalSecureInbound(connection, options)
      if (handshakeResult.streamMuxer === undefined) guardNegotiation(handshakeResult.connection, muxers)
      return handshakeResult
    }
    return encrypter
  }
}

/** Wraps a muxer, so that the protocol negotiation of every stream that the peer opens is validated. */
export function withStreamNegotiationCheck<C>(
  createComponent: (components: C) => StreamMuxerFactory,
  acceptedProtocols: readonly string[],
): (components: C) => StreamMuxerFactory {
  return (components) => {
    const factory = createComponent(components)
    const originalCreateMuxer = factory.createStreamMuxer.bind(factory)
    factory.createStreamMuxer = (connection) => {
      const muxer = originalCreateMuxer(connection)
      const onRemoteStream: unknown = Reflect.get(muxer, 'onRemoteStream')
      if (typeof onRemoteStream !== 'function') {
        throw new Error('libp2p has changed: streams cannot be inspected before they are read')
      }
      // Patch the method instead of listening for the event `stream`. The muxer buffers early streams for
      // libp2p only while it has no listener, so a listener here would lose those streams.
      const guardedOnRemoteStream = (stream: Stream): void => {
        guardNegotiation(stream, acceptedProtocols)
        Reflect.apply(onRemoteStream, muxer, [stream])
      }
      Object.defineProperty(muxer, 'onRemoteStream', {
        value: guardedOnRemoteStream,
        configurable: true,
        writable: true,
      })
      return muxer
    }
    return factory
  }
}
