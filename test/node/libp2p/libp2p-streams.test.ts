import type { Stream } from '@libp2p/interface'
import { expect, it } from 'vitest'
import { adaptStream } from '../../../src/node/libp2p/libp2p-streams.ts'
import { createMuxer, windowBytes } from '../../../src/node/libp2p/muxers.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { PlainPair } from './patches/plain-pair.ts'

it('a stream keeps its window if half of it is used within a few round trips', async () => {
  const traffic = { sentBytes: 0, receivedBytes: 0 }
  const events = { bytes: () => {}, drained: () => {}, closed: () => {} }
  const accepted = Promise.withResolvers<Stream>()
  const onStream = (stream: Stream) => {
    // Stands in for a link that is fast and long.
    Reflect.set(stream, 'getRTT', () => 60_000)
    adaptStream(stream, events, traffic)
    accepted.resolve(stream)
  }
  await using pair = await PlainPair.start(onStream, { muxer: createMuxer })
  const stream = await pair.open()
  const piece = new Uint8Array(2 ** 19)
  for (let sent = piece.length; sent <= 0.6 * windowBytes; sent += piece.length) {
    stream.send(piece)
    await eventually(() => expect(traffic.receivedBytes).toBe(sent), { pauseMs: 1 })
  }
  // Nodes of earlier releases assume this size.
  expect(await accepted.promise).toMatchObject({ recvWindow: 32 * 2 ** 20 })
})
