// Tests streams that a dialling peer opens at once, often before the dialled node has finished its side of
// the connection.

import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createLibp2p } from 'libp2p'
import { expect, it } from 'vitest'
import { withStreamNegotiationCheck } from '../../../../src/node/libp2p/patches/negotiation.ts'

it('accepts a stream opened before the local side of the connection is ready', async () => {
  const complete = Promise.withResolvers<boolean>()
  const make = (denyInboundUpgradedConnection: () => Promise<boolean>) =>
    createLibp2p({
      addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
      transports: [tcp()],
      connectionEncrypters: [noise()],
      streamMuxers: [withStreamNegotiationCheck(yamux(), ['/early/1'])],
      connectionMonitor: { enabled: false },
      connectionGater: { denyInboundUpgradedConnection },
    })
  const dialler = await make(async () => false)
  const dialled = await make(() => complete.promise)
  try {
    const taken = new Promise<string>((resolve) =>
      dialled.handle('/early/1', (stream) => resolve(stream.protocol)),
    )
    const connection = await dialler.dial(dialled.getMultiaddrs())
    const signal = AbortSignal.timeout(30_000)
    const opened = connection.newStream('/early/1', { signal })
    // The other end responds to a muxer ping only after it has read the earlier frames, which open the
    // stream.
    await Reflect.get(connection, 'muxer').ping()
    complete.resolve(false)
    await opened
    expect(await taken).toBe('/early/1')
  } finally {
    await Promise.all([dialler.stop(), dialled.stop()])
  }
})
