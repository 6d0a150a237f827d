// Two unpatched libp2p nodes on loopback, as the baseline for the tests of patches.

import type {
  Connection,
  ConnectionEncrypter,
  Stream,
  StreamMuxer,
  StreamMuxerFactory,
} from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createLibp2p, type Libp2p } from 'libp2p'

const protocol = '/plain/1'

const plainMuxer = yamux({ streamOptions: { maxStreamWindowSize: 256 * 1_024 } })

type Parts = {
  readonly patch?: ((encrypter: ConnectionEncrypter) => ConnectionEncrypter) | undefined
  readonly muxer?: () => StreamMuxerFactory
}

export class PlainPair implements AsyncDisposable {
  readonly #nodes: readonly [Libp2p, Libp2p]
  readonly #connection: Connection

  private constructor(nodes: readonly [Libp2p, Libp2p], connection: Connection) {
    this.#nodes = nodes
    this.#connection = connection
  }

  /** Starts and connects both nodes. `onStream` is called with each stream that the second node accepts. */
  static async start(
    onStream: (stream: Stream) => void,
    { patch = (encrypter) => encrypter, muxer = plainMuxer }: Parts = {},
  ): Promise<PlainPair> {
    const make = () =>
      createLibp2p({
        addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
        transports: [tcp()],
        connectionEncrypters: [(components) => patch(noise()(components))],
        streamMuxers: [muxer],
        connectionMonitor: { enabled: false },
      })
    const [one, other] = await Promise.all([make(), make()])
    await other.handle(protocol, onStream)
    const taken = new Promise((resolve) => other.addEventListener('connection:open', resolve))
    const connection = await one.dial(other.getMultiaddrs())
    await taken
    return new PlainPair([one, other], connection)
  }

  open(): Promise<Stream> {
    return this.#connection.newStream(protocol)
  }

  /** Opens a stream without negotiating a protocol. `onStream` is called with the stream's other end. */
  async openUnnegotiated(onStream: (stream: Stream) => void): Promise<Stream> {
    const [there] = this.#nodes[1].getConnections()
    if (there === undefined) throw new Error('the other node has no connection')
    muxerOf(there).addEventListener('stream', ({ detail }) => onStream(detail))
    return muxerOf(this.#connection).createStream({})
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.stop()))
  }
}

function muxerOf(connection: Connection): StreamMuxer {
  return Reflect.get(connection, 'muxer') as StreamMuxer
}
