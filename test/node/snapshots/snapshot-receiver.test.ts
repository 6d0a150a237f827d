// Tests the snapshot receiver: what it verifies, when it retries, and when it gives up.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { PeerRequest } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { dump, memory, TestStates } from '../../support/state-fixtures.ts'
import { createReceiver, createSender, respondWith } from './transfer-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

describe('the snapshot receiver', () => {
  it('loads a snapshot into a separate directory, and offers it to Raft once it is complete', async () => {
    const { sender, level } = await createSender(testStates)
    const { run, seen } = await createReceiver(respondWith(sender))
    await run()
    expect(seen.offered).toHaveLength(1)
    const [loaded] = seen.offered
    expect(loaded).toMatchObject({ index: 20, term: 1, directory: 'state-1' })
    if (loaded !== undefined) expect(await dump(loaded.levelDb)).toEqual(await dump(level))
    expect(seen.discarded).toEqual([])
    expect(new Set(seen.asked)).toEqual(new Set(['b holdSnapshot', 'b sendChunk']))
  })

  it('requests only the lost or corrupted chunks of a snapshot again', async () => {
    const { sender } = await createSender(testStates)
    const ask = respondWith(sender)
    const asked: PeerRequest[] = []
    const { run, seen } = await createReceiver(async (peer, request) => {
      const answer = await ask(peer, request)
      if (answer.type !== 'chunk') return answer
      asked.push(request)
      if (asked.length === 2) throw new Error('the connection ended')
      if (asked.length === 4) return { ...answer, crc: answer.crc ^ 1 }
      return answer
    })
    await run()
    expect(seen.offered).toHaveLength(1)
    expect(seen.asked.filter((one) => one.endsWith('holdSnapshot'))).toHaveLength(1)
    const places = new Set(asked.map((request) => JSON.stringify(request)))
    expect(places.size).toBeGreaterThan(2)
    expect(asked).toHaveLength(places.size + 2)
    expect(seen.slept.filter((ms) => ms === 500)).toHaveLength(2)
  })

  it('gives up on a snapshot sender after five tries, discards the partial state, and asks the next member', async () => {
    const { sender } = await createSender(testStates)
    const ask = respondWith(sender)
    const { run, seen } = await createReceiver(async (peer, request) => {
      if (peer === 'b' && request.type === 'sendChunk') throw new Error('the connection ended')
      return ask(peer, request)
    })
    await run()
    expect(seen.asked.filter((one) => one === 'b sendChunk')).toHaveLength(5)
    expect(seen.discarded).toEqual(['state-1'])
    expect(seen.offered).toMatchObject([{ directory: 'state-2' }])
  })

  it('looks for a faster source until each has failed twice, and again in the next fetch', async () => {
    const ask = respondWith((await createSender(testStates)).sender)
    const wasLooking: boolean[] = []
    const { run, receiver } = await createReceiver(async (peer, request) => {
      if (request.type === 'holdSnapshot') wasLooking.push(receiver.mayFindFasterSource)
      return wasLooking.length < 5 ? { type: 'refused', reason: 'busy' } : ask(peer, request)
    })
    await run()
    expect(wasLooking).toEqual([true, true, true, true, false])
    expect(receiver.mayFindFasterSource).toBe(true)
  })

  it('does not look for a faster source if there is only one', async () => {
    const { receiver } = await createReceiver(() => expect.unreachable(), { sources: () => ['b'] })
    expect(receiver.mayFindFasterSource).toBe(false)
  })

  it('never offers a snapshot that does not match the announced digest (rule 6)', async () => {
    const { sender } = await createSender(testStates)
    const ask = respondWith(sender)
    const { run, seen } = await createReceiver(async (peer, request) => {
      const answer = await ask(peer, request)
      if (peer !== 'b' || answer.type !== 'snapshot') return answer
      const first = answer.digest.startsWith('0') ? '1' : '0'
      return { ...answer, digest: `${first}${answer.digest.slice(1)}` }
    })
    await run()
    expect(seen.discarded).toEqual(['state-1'])
    expect(seen.offered).toMatchObject([{ directory: 'state-2' }])
    expect(seen.asked).toContain('c holdSnapshot')
  })

  it('does not download a snapshot whose index is too low to help', async () => {
    const { sender } = await createSender(testStates)
    const { run, seen, receiver } = await createReceiver(respondWith(sender), {
      clock: { ...realClock, sleep: async () => void receiver.stop() },
    })
    seen.needed = 21
    await run()
    expect(seen.asked).toEqual(['b holdSnapshot', 'c holdSnapshot'])
    expect(seen.offered).toEqual([])
  })

  it('discards a snapshot that is no longer needed when it has arrived', async () => {
    const { sender } = await createSender(testStates)
    const { run, seen } = await createReceiver(respondWith(sender), {
      offerToRaft: async () => {
        seen.needed = undefined
        return false
      },
    })
    await run()
    expect(seen.discarded).toEqual(['state-1'])
  })

  it.each([
    ['is declined', () => Promise.resolve(false)],
    ['cannot be opened', () => Promise.reject(new Error('it does not open'))],
  ])('closes and removes a received snapshot exactly once if it %s', async (_, offer) => {
    const { sender } = await createSender(testStates)
    const level = await memory()
    const discarded: [string, boolean][] = []
    const { run, seen } = await createReceiver(respondWith(sender), {
      openLevel: async () => level,
      offerToRaft: () => {
        seen.needed = undefined
        return offer()
      },
      discard: async (directory, given) => void discarded.push([directory, given === level]),
    })
    await run()
    expect(discarded).toEqual([['state-1', true]])
  })

  it('stops a snapshot transfer before the next chunk when asked to, and starts no other transfer', async () => {
    const { sender } = await createSender(testStates)
    const { receiver, seen } = await createReceiver(async (peer, request) => {
      if (request.type === 'holdSnapshot') void receiver.stop()
      return respondWith(sender)(peer, request)
    })
    receiver.start()
    await receiver.stop()
    expect(seen.asked).toEqual(['b holdSnapshot'])
    expect(seen.discarded).toEqual(['state-1'])
    receiver.start()
    expect(receiver.isRunning).toBe(false)
  })

  it('prefetches only the next snapshot chunk, and requests no chunk twice (rule 25)', async () => {
    const { sender } = await createSender(testStates)
    const ask = respondWith(sender)
    const asked: string[] = []
    const blocked = Promise.withResolvers<void>()
    let level: MemoryState | undefined
    let release: (() => void) | undefined
    const { run, seen } = await createReceiver(
      async (peer, request) => {
        if (request.type === 'sendChunk') {
          asked.push(request.after ?? '')
          // The disk hangs, so the receiver must not request more than one further chunk.
          if (asked.length === 1) release = level?.hang()
          if (asked.length === 3) blocked.resolve()
        }
        return ask(peer, request)
      },
      {
        openLevel: async () => {
          level = await memory()
          return level
        },
      },
    )
    const running = run()
    await blocked.promise
    for (let n = 0; n < 20; n++) await new Promise(setImmediate)
    expect(asked).toHaveLength(3)
    expect(level?.writtenBatchCount).toBe(1)
    release?.()
    await running
    expect(seen.offered).toHaveLength(1)
    expect(new Set(asked).size).toBe(asked.length)
    expect(seen.slept).toEqual([])
  })

  it('waits for pending writes before a stopped receiver discards its partial state', async () => {
    const { sender } = await createSender(testStates)
    let level: MemoryState | undefined
    let release: (() => void) | undefined
    const closed: number[] = []
    const { receiver } = await createReceiver(
      async (peer, request) => {
        if (request.type === 'sendChunk' && release === undefined) release = level?.hang()
        else if (request.type === 'sendChunk') void receiver.stop()
        return respondWith(sender)(peer, request)
      },
      {
        openLevel: async () => {
          level = await memory()
          return level
        },
        discard: async () => {
          closed.push(level?.unsyncedBatchCount ?? -1)
        },
      },
    )
    receiver.start()
    await eventually(() => expect(level?.writtenBatchCount).toBe(1))
    for (let n = 0; n < 20; n++) await new Promise(setImmediate)
    expect(closed).toEqual([])
    release?.()
    await receiver.stop()
    expect(closed).toEqual([0])
  })
})
