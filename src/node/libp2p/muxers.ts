// The two configurations of the yamux stream multiplexer. The connection handshake picks the first that both
// nodes support.
//
// yamux can grow its windows automatically, but it does so per stream, never shrinks them, and starts the
// stream of each snapshot chunk at 256 KiB. Both ends must assume the same initial window, so a larger window
// needs its own protocol name.

import type { StreamMuxerFactory } from '@libp2p/interface'
import { yamux } from '@libp2p/yamux'

/**
 * The protocol name of the stream multiplexer for nodes that throttle their own bulk traffic
 * (`bulk-throttle.ts`). Its yamux window is so large that it never fills.
 */
export const throttledMuxer = '/trivet/1/yamux'

/**
 * The muxer for connections to nodes of earlier versions, which do not throttle their bulk traffic. Its
 * window is as small as possible, because nothing else limits the bytes that are queued ahead of a heartbeat.
 */
const plainMuxer = '/yamux/1.0.0'

export const muxerNames = [throttledMuxer, plainMuxer] as const

export function createMuxer(protocol: (typeof muxerNames)[number]): StreamMuxerFactory {
  // Both ends must assume the same yamux window, so these sizes must not change. 32 MiB is twice the most
  // bytes that the sender keeps in flight, because the receiver reopens the window only after half of it is
  // used.
  const windowBytes = protocol === throttledMuxer ? 32 * 2 ** 20 : 256 * 1_024
  const factory = yamux({
    maxInboundStreams: 64,
    maxOutboundStreams: 64,
    streamOptions: {
      initialStreamWindowSize: windowBytes,
      maxStreamWindowSize: windowBytes,
      maxWriteBufferLength: 2 ** 20,
    },
  })()
  return {
    protocol,
    createStreamMuxer: (connection) => {
      const muxer = factory.createStreamMuxer(connection)
      muxer.protocol = protocol
      return muxer
    },
  }
}
