// Tests on a modelled link, in virtual time, that the send window fills the link and keeps the queue ahead of
// a heartbeat short.

import { expect, test } from 'vitest'
import { SendWindow, windowBytes } from '../../../src/node/libp2p/send-window.ts'

class ModelLink {
  roundTripMs: number
  /** The bandwidth in kB/s, which equals bytes per millisecond. */
  rate: number
  /** How long acknowledgements wait behind the peer's own traffic, in milliseconds. */
  reverseQueueMs = 0
  now = 0
  #busyUntil = 0
  readonly #acks: { readonly peerTime: number; readonly at: number }[] = []
  readonly window = new SendWindow(() => {
    const arrival = Math.max(this.now, this.#busyUntil) + this.roundTripMs / 2
    this.#acks.push({ peerTime: arrival - 1e9, at: arrival + this.roundTripMs / 2 + this.reverseQueueMs })
  })

  constructor({ roundTripMs, rate }: { readonly roundTripMs: number; readonly rate: number }) {
    this.roundTripMs = roundTripMs
    this.rate = rate
  }

  /** Sends as much as the window allows for `ms` milliseconds, but at most `maxBytes`. */
  run(ms: number, maxBytes = Number.POSITIVE_INFINITY) {
    let bytes = 0
    let maxQueueMs = 0
    const end = this.now + ms
    while (this.now < end) {
      const size =
        bytes < maxBytes ? Math.min(this.window.availableBytes(this.now), 65_000, maxBytes - bytes) : 0
      if (size > 0) {
        bytes += size
        this.#busyUntil = Math.max(this.#busyUntil, this.now) + size / this.rate
        maxQueueMs = Math.max(maxQueueMs, this.#busyUntil - this.now)
        this.window.recordSent(size, this.now)
        continue
      }
      const ack = (this.#acks[0]?.at ?? end) < end ? this.#acks.shift() : undefined
      this.now = Math.max(this.now, ack?.at ?? end)
      if (ack !== undefined) this.window.onAcknowledgement({ peerTime: ack.peerTime, now: this.now })
    }
    return { bytes, maxQueueMs, utilization: bytes / ms / this.rate }
  }
}

test.each([
  { roundTripMs: 1, rate: 125 },
  { roundTripMs: 80, rate: 125 },
  { roundTripMs: 10, rate: 1_250 },
  { roundTripMs: 80, rate: 12_500 },
  { roundTripMs: 80, rate: 125_000 },
  { roundTripMs: 300, rate: 12_500 },
])(
  "the send window uses over 85 percent of a link's bandwidth with little queueing delay: $roundTripMs ms, $rate kB/s",
  (shape) => {
    const link = new ModelLink(shape)
    link.run(5_000)
    const { utilization, maxQueueMs } = link.run(60_000)
    expect(utilization).toBeGreaterThan(0.85)
    expect(maxQueueMs).toBeLessThan(shape.roundTripMs + 200)
  },
)

test('the send window grows quickly enough to send 4 MiB in four round trips on a new 80 ms link', () => {
  const link = new ModelLink({ roundTripMs: 80, rate: 1e6 })
  expect(link.run(4 * 80, 2 ** 22).bytes).toBe(2 ** 22)
  link.run(1_000, 2 ** 22)
  expect(link.run(1, 2 ** 22).bytes).toBe(2 ** 22)
})

test('the send window stays small on a link within a data centre', () => {
  const { utilization, maxQueueMs } = new ModelLink({ roundTripMs: 0.3, rate: 125_000 }).run(10_000)
  expect(utilization).toBeGreaterThan(0.95)
  expect(maxQueueMs).toBeLessThan(3)
})

test('the send window adapts when the latency rises, and when the bandwidth then drops', () => {
  const link = new ModelLink({ roundTripMs: 1, rate: 50_000 })
  link.run(2_000)
  link.roundTripMs = 100
  link.run(7_000)
  expect(link.run(10_000).utilization).toBeGreaterThan(0.85)
  link.rate = 5_000
  link.run(5_000)
  expect(link.run(10_000).maxQueueMs).toBeLessThan(300)
})

test('queueing delay in the reverse direction does not shrink the send window', () => {
  const link = new ModelLink({ roundTripMs: 80, rate: 12_500 })
  link.run(1_000)
  link.reverseQueueMs = 200
  link.run(1_000)
  expect(link.run(3_000).utilization).toBeGreaterThan(0.9)
})

test('light traffic does not grow the send window, and an unused window shrinks', () => {
  const link = new ModelLink({ roundTripMs: 80, rate: 1e6 })
  for (let count = 0; count < 1_000; count++) link.run(100, 10_000)
  expect(link.run(1).bytes).toBeLessThanOrEqual(windowBytes.initial)
  link.run(2_000)
  link.run(1_000, 0)
  expect(link.run(1).bytes).toBeLessThanOrEqual(windowBytes.max)
  link.run(61_000, 0)
  expect(link.run(1).bytes).toBeLessThanOrEqual(windowBytes.local)
})
