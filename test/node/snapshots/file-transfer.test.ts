// The chunks of a snapshot's files are requested in parallel, as many at once as the link can carry.

import { crc32 } from 'node:zlib'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { chunkBytes, transferFiles } from '../../../src/node/snapshots/file-transfer.ts'
import { realClock } from '../../../src/runtime/clock.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const content = Buffer.alloc(30_000_000, 'eleven byte')

/** Copies one large file. A request takes two round trips of 80 ms. */
async function transfer({ bytesPerMs = 1e9, responseBytes = chunkBytes, failAt = -1 }) {
  const copy = Buffer.alloc(content.length)
  const calls: string[] = []
  const startedAt = Date.now()
  let busyUntil = 0
  let slowestMs = 0
  const result = transferFiles({
    files: [{ name: '1.values', bytes: content.length }],
    clock: realClock,
    request: async (_name, offset) => {
      const bytes = content.subarray(offset, offset + responseBytes)
      busyUntil = Math.max(busyUntil, Date.now()) + bytes.length / bytesPerMs
      const ms = busyUntil - Date.now() + 160
      slowestMs = Math.max(slowestMs, ms)
      await new Promise((resolve) => setTimeout(resolve, ms))
      return offset === failAt
        ? { type: 'refused', reason: 'gone' }
        : { type: 'chunk', bytes, crc: crc32(bytes) }
    },
    create: async () => ({
      size: async () => copy.length,
      read: async (position, into) => copy.copy(into, 0, position),
      readBlocking: (position, into) => copy.copy(into, 0, position),
      write: async (position, bytes) => {
        calls.push('write')
        copy.set(bytes, position)
      },
      sync: async () => void calls.push('sync'),
      close: async () => void calls.push('close'),
    }),
    onBytesReceived: () => true,
    withRetries: (attempt) => attempt(),
  }).catch(String)
  // Advance the timers only until the transfer has ended, because other test files in this process may have
  // timers too.
  let isDone = false
  void result.then(() => {
    isDone = true
  })
  while (!isDone) await vi.advanceTimersToNextTimerAsync()
  const ms = Date.now() - startedAt
  return { result: await result, isEqual: copy.equals(content), last: calls.slice(-3), ms, slowestMs }
}

test('transfers a large snapshot file at more than 40 MB/s over a link with a round trip of 80 ms', async () => {
  expect((await transfer({})).ms).toBeLessThan(content.length / 40_000)
})

test('keeps every chunk request below 6 s on a link of 1 MB/s, so that none times out', async () => {
  expect((await transfer({ bytesPerMs: 1_000 })).slowestMs).toBeLessThan(6_000)
})

test.each([chunkBytes, 300_001, 1_500_000])(
  'assembles a snapshot file from responses of %i bytes, and syncs it after the last write',
  async (responseBytes) => {
    const last = ['write', 'sync', 'close']
    expect(await transfer({ responseBytes })).toMatchObject({ result: true, isEqual: true, last })
  },
)

test('closes a snapshot file only after all its writes have ended if a chunk fails', async () => {
  const last = ['write', 'write', 'close']
  expect(await transfer({ failAt: 5 * chunkBytes })).toMatchObject({
    result: 'Error: The sender refuses: gone',
    last,
  })
})
