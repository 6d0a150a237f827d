// Tests that a lane writes as its stream drains, and restarts a message if its stream was lost in the middle
// of it.

import { expect, test } from 'vitest'

import { FrameReader } from '../../../src/node/wire/framing.ts'
import { type ByteStream, OutgoingLane } from '../../../src/node/wire/lanes.ts'

/** A fake stream that is full after `capacity` writes. */
class NarrowStream implements ByteStream {
  readonly written: Buffer[] = []
  isEnded = false
  capacity: number

  constructor(capacity: number) {
    this.capacity = capacity
  }

  get ready(): boolean {
    return this.capacity > this.written.length
  }

  write(bytes: Uint8Array | readonly Uint8Array[]): void {
    expect(this.ready).toBe(true)
    this.written.push(Buffer.concat(bytes instanceof Uint8Array ? [bytes] : bytes))
  }

  end(): void {
    this.isEnded = true
  }

  reset(): void {
    this.isEnded = true
  }

  /** The messages that the other end reads. */
  messages(): Buffer[] {
    const messages: Buffer[] = []
    const reader = new FrameReader({ maxMessageBytes: 1_000_000 })
    for (const write of this.written) reader.push(write, { message: (bytes) => messages.push(bytes) })
    return messages
  }
}

test('sends all messages of one turn of the event loop to a peer in one write', async () => {
  const lane = new OutgoingLane('control')
  const stream = new NarrowStream(10)
  lane.attach(stream)
  for (const text of ['a', 'b', 'c']) expect(lane.offer(Buffer.from(text))).toBe(true)
  expect(stream.written.length).toBe(0)
  await Promise.resolve()
  expect(stream.written.length).toBe(1)
  expect(stream.messages().map(String)).toEqual(['a', 'b', 'c'])
})

test('queues messages until a full stream drains', async () => {
  const lane = new OutgoingLane('bulk')
  const stream = new NarrowStream(2)
  lane.attach(stream)
  const long = Buffer.alloc(300_000, 'x')
  lane.offer(long)
  await Promise.resolve()
  expect(stream.written.length).toBe(2)
  expect(lane.isEmpty).toBe(false)
  stream.capacity = 100
  lane.writeQueued()
  expect(lane.isEmpty).toBe(true)
  expect(stream.messages()[0]?.equals(long)).toBe(true)
})

test('resends an interrupted message in full on the next stream', async () => {
  const lane = new OutgoingLane('bulk')
  const first = new NarrowStream(2)
  lane.attach(first)
  const long = Buffer.alloc(300_000, 'x')
  lane.offer(long)
  lane.offer(Buffer.from('after'))
  await Promise.resolve()
  lane.detach()
  expect(first.isEnded).toBe(true)
  const second = new NarrowStream(100)
  lane.attach(second)
  expect(second.messages().map(({ length }) => length)).toEqual([300_000, 5])
})

test('drops a message that is too long for any peer to accept, without blocking other messages', () => {
  const lane = new OutgoingLane('control')
  expect(lane.offer(Buffer.alloc(2 ** 20 + 1))).toBe(false)
  expect(lane.offer(Buffer.alloc(2 ** 20))).toBe(true)
})
