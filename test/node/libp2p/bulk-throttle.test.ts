// Tests that the bulk streams of a connection share one send window, and that no stream can block the others
// for ever.

import { setImmediate as turn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import {
  acknowledgeProbes,
  BulkThrottle,
  type BulkTrafficKind,
} from '../../../src/node/libp2p/bulk-throttle.ts'
import { windowBytes } from '../../../src/node/libp2p/send-window.ts'
import type { ByteStream, ByteStreamEvents } from '../../../src/node/wire/lanes.ts'

const ignored = { bytes: () => undefined, drained: () => undefined, closed: () => undefined }

class RecordingStream implements ByteStream {
  readonly ready = true
  readonly chunks: Uint8Array[] = []
  events: ByteStreamEvents = ignored
  isEnded = false

  readonly attach = (events: ByteStreamEvents): ByteStream => {
    this.events = events
    return this
  }

  get bytes(): Buffer {
    return Buffer.concat(this.chunks)
  }

  write(bytes: Uint8Array | readonly Uint8Array[]): void {
    if (!this.isEnded) this.chunks.push(...(bytes instanceof Uint8Array ? [bytes] : bytes))
  }

  end(): void {
    this.isEnded = true
  }

  reset(): void {
    this.events.closed()
  }
}

function connection() {
  const probes = new RecordingStream()
  const acks = new RecordingStream()
  const aborts: string[] = []
  const throttle = new BulkThrottle({
    openProbeStream: async (events) => probes.attach(events),
    abort: ({ message }) => aborts.push(message),
  })
  acknowledgeProbes(acks.attach)
  const send = (kind: BulkTrafficKind, bytes: Buffer) => {
    const stream = new RecordingStream()
    const throttled = throttle.wrap(kind, stream.attach, ignored)
    throttled.write(bytes)
    throttled.end()
    return stream
  }
  const acknowledgeUntilEnd = async (stream: RecordingStream) => {
    for (let rounds = 0; rounds < 1_000 && !stream.isEnded; rounds++) {
      acks.events.bytes(Buffer.concat(probes.chunks.splice(0)))
      for (const byte of Buffer.concat(acks.chunks.splice(0))) probes.events.bytes(Uint8Array.of(byte))
      await turn()
    }
  }
  return { send, acknowledgeUntilEnd, probes, aborts }
}

const large = Buffer.alloc(2_000_000, 'seven b')

test('log entries and large responses to a peer share one limit on unacknowledged bytes, which a short response bypasses', async () => {
  const { send, acknowledgeUntilEnd } = connection()
  const streams = [send('response', large), send('lane', large), send('response', large)]
  await turn()
  const sizes = streams.map(({ bytes }) => bytes.length)
  expect(sizes.map((size) => size > 0)).toEqual([true, true, false])
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(windowBytes.initial + windowBytes.min)
  expect(String(send('response', Buffer.from('done')).bytes)).toBe('done')
  for (const stream of streams) {
    await acknowledgeUntilEnd(stream)
    expect([stream.isEnded, stream.bytes.equals(large)]).toEqual([true, true])
  }
})

test("finishes sending a large response after another response's stream and the stream that measures latency were reset", async () => {
  const { send, acknowledgeUntilEnd, probes, aborts } = connection()
  const first = send('response', large)
  const second = send('response', large)
  await turn()
  first.reset()
  probes.chunks.length = 0
  probes.reset()
  await acknowledgeUntilEnd(second)
  expect([first.bytes.length < large.length, second.bytes.equals(large), aborts]).toEqual([true, true, []])
})

test('closes the connection if the peer acknowledges a latency probe that was never sent', async () => {
  const { send, probes, aborts } = connection()
  send('lane', Buffer.from('hello'))
  await turn()
  probes.events.bytes(Buffer.alloc(8))
  expect(aborts).toEqual(['the peer sent an invalid acknowledgement'])
})
