// Tests that a stream of frames can be split anywhere, and that garbage is detected.

import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'

import {
  FrameReader,
  FramingError,
  frameHeaderBytes,
  frameMessage,
  keepAliveFrame,
  maxFrameBytes,
  maxPayloadBytes,
} from '../../../src/node/wire/framing.ts'
import { SendQueue } from '../../../src/node/wire/send-queue.ts'

const limit = 1_000_000

/** The frames of a message, in one buffer. */
function framed(message: Uint8Array): Buffer {
  return Buffer.concat(frameMessage(message))
}

/** All writes of a send queue, each as one buffer. */
function takeAll(outbox: SendQueue): Buffer[] {
  const writes: Buffer[] = []
  for (let write = outbox.take(); write !== undefined; write = outbox.take()) {
    writes.push(Buffer.concat(write instanceof Uint8Array ? [write] : write))
  }
  return writes
}

function readAll(chunks: readonly Uint8Array[], maxMessageBytes = limit) {
  const reader = new FrameReader({ maxMessageBytes })
  const messages: Buffer[] = []
  let parts = 0
  const sink = {
    message: (bytes: Buffer) => messages.push(bytes),
    onPartialMessage: () => {
      parts += 1
    },
  }
  for (const chunk of chunks) reader.push(chunk, sink)
  return { messages, parts }
}

/** Cuts `bytes` at these fractions of its length. */
function cutAt(bytes: Buffer, cuts: readonly number[]): Buffer[] {
  const places = [0, ...cuts.map((cut) => Math.floor(cut * bytes.length)).sort((a, b) => a - b), bytes.length]
  return places.slice(1).map((end, at) => bytes.subarray(places[at], end))
}

const message = fc.oneof(
  fc.uint8Array({ minLength: 1, maxLength: 300 }),
  fc
    .tuple(fc.integer({ min: 1, max: 200_000 }), fc.integer({ min: 0, max: 255 }))
    .map(([size, fill]) => new Uint8Array(size).fill(fill)),
  fc
    .constantFrom(maxPayloadBytes - 1, maxPayloadBytes, maxPayloadBytes + 1, 2 * maxPayloadBytes)
    .map((size) => new Uint8Array(size).fill(7)),
)

describe('frames', () => {
  test('frames decode to the original messages however the stream is split', async () => {
    await fc.assert(
      fc.property(
        fc.array(message, { maxLength: 6 }),
        fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { maxLength: 40 }),
        (sent, cuts) => {
          const stream = Buffer.concat(sent.map(framed))
          const frames = sent.map(({ length }) => Math.ceil(length / maxPayloadBytes))
          const bytes = sent.map(({ length }, at) => length + (frames[at] ?? 0) * frameHeaderBytes)
          expect(stream.length).toBe(bytes.reduce((sum, size) => sum + size, 0))
          const { messages } = readAll(cutAt(stream, cuts))
          expect(messages.length).toBe(sent.length)
          expect(messages.every((bytes, at) => bytes.equals(sent[at] ?? Buffer.alloc(0)))).toBe(true)
        },
      ),
      { numRuns: 150 },
    )
  })

  test('a send queue packs whole frames into writes of at most 64 KiB, without changing the frames', async () => {
    await fc.assert(
      fc.property(fc.array(message, { maxLength: 12 }), (sent) => {
        const outbox = new SendQueue({ maxBytes: 10_000_000 })
        for (const bytes of sent) expect(outbox.offer(Buffer.from(bytes))).toBe(true)
        const writes = takeAll(outbox)
        expect(outbox.bytes).toBe(0)
        expect(outbox.isEmpty).toBe(true)
        expect(writes.every(({ length }) => length <= maxFrameBytes)).toBe(true)
        expect(Buffer.concat(writes).equals(Buffer.concat(sent.map(framed)))).toBe(true)
      }),
      { numRuns: 150 },
    )
  })

  test('framing a message from several buffers gives the same bytes as framing it from one buffer', async () => {
    await fc.assert(
      fc.property(
        message,
        fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { maxLength: 4 }),
        (sent, cuts) => {
          const parts = cutAt(Buffer.from(sent), cuts)
          expect(Buffer.concat(frameMessage(...parts)).equals(framed(sent))).toBe(true)
        },
      ),
      { numRuns: 100 },
    )
  })

  test('reads a frame of the largest size that earlier versions send', () => {
    const frame = Buffer.alloc(frameHeaderBytes + 65_528, 7)
    frame.set([0xf8, 0xff, 0, 0, 0, 0, 0, 0])
    expect(readAll([frame]).messages.map(({ length }) => length)).toEqual([65_528])
  })

  test('reading arbitrary bytes as frames either succeeds or throws a FramingError', async () => {
    await fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 400 }), { maxLength: 20 }), (chunks) => {
        try {
          readAll(chunks, 1_000)
        } catch (error) {
          expect(error).toBeInstanceOf(FramingError)
        }
      }),
      { numRuns: 500 },
    )
  })

  test('reports progress for every frame of a long message except the last', () => {
    expect(readAll([framed(new Uint8Array(3 * maxPayloadBytes))]).parts).toBe(2)
    expect(readAll([framed(new Uint8Array(maxPayloadBytes))]).parts).toBe(0)
  })

  test('a keep-alive frame carries no message', () => {
    const stream = Buffer.concat([keepAliveFrame(), framed(Buffer.from('x')), keepAliveFrame()])
    expect(readAll([stream]).messages.map(String)).toEqual(['x'])
  })

  test.each([
    ['a length above the maximum', [0xff, 0xff, 0, 0, 0, 0, 0, 0], /65535 bytes/],
    ['an unknown flag', [1, 0, 2, 0, 0, 0, 0, 0], /flags/],
    ['a reserved byte that is set', [1, 0, 0, 1, 0, 0, 0, 0], /flags/],
    ['another Raft group', [1, 0, 0, 0, 1, 0, 0, 0], /group 1/],
    ['no payload and the continuation flag', [0, 0, 1, 0, 0, 0, 0, 0], /empty frame/],
  ])('rejects a frame header with %s', (_, header, expected) => {
    expect(header.length).toBe(frameHeaderBytes)
    expect(() => readAll([Uint8Array.from(header)])).toThrow(expected)
  })

  test('rejects an oversized message before all its frames have arrived', () => {
    const stream = framed(new Uint8Array(200_000))
    expect(readAll([stream], 200_000).messages.length).toBe(1)
    const upToThirdHeader = stream.subarray(0, 3 * maxFrameBytes + frameHeaderBytes)
    expect(() => readAll([upToThirdHeader], 199_999)).toThrow('more than 199999 bytes')
  })

  test('the frame reader returns each message in its own buffer', () => {
    const stream = framed(Buffer.from('hello'))
    const [read] = readAll([stream]).messages
    stream.fill(0)
    expect(String(read)).toBe('hello')
  })
})

describe('a send queue', () => {
  test('a send queue respects its limit, but accepts a single larger message (rule 25)', () => {
    const outbox = new SendQueue({ maxBytes: 100 })
    expect(outbox.offer(Buffer.alloc(500))).toBe(true)
    expect(outbox.offer(Buffer.alloc(1))).toBe(false)
    outbox.take()
    expect(outbox.offer(Buffer.alloc(60))).toBe(true)
    expect(outbox.offer(Buffer.alloc(41))).toBe(false)
    expect(outbox.offer(Buffer.alloc(40))).toBe(true)
    expect(outbox.bytes).toBe(100)
  })

  test('a send queue resends a message from the start if its stream ended midway', () => {
    const outbox = new SendQueue({ maxBytes: 1_000_000 })
    const long = Buffer.alloc(200_000, 'abc')
    outbox.offer(long)
    outbox.take()
    outbox.take()
    expect(outbox.bytes).toBe(200_000)
    outbox.rewind()
    expect(readAll(takeAll(outbox)).messages[0]?.equals(long)).toBe(true)
  })
})
