// Tests a receiver whose link is cut, whose sender fails, or whose disk is too small. The announced files are
// filler: a download counts as complete when the receiver opens them.

import { crc32 } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import type { PeerResponse } from '../../../src/node/transport.ts'
import { RefusalError } from '../../../src/node/wire/wire.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { bootstrapRecord, memory, TestStates } from '../../support/state-fixtures.ts'
import { createReceiver, createSender, respondWith } from './transfer-fixtures.ts'

const MiB = 2 ** 20
const minutes = 60_000
const filler = Buffer.alloc(100)
const diskFull = Object.assign(new Error('no space left on device'), { code: 'ENOSPC' })

type Scene = {
  readonly fileBytes?: number
  readonly sources?: (now: number) => string[]
  /** Replaces a response of the member `b`. */
  readonly fault?: (now: number) => Error | PeerResponse | false
  readonly freeBytes?: (now: number) => number
  readonly writeError?: Error
}

/** Runs a receiver for up to an hour. A response has 100 bytes and takes a second. */
async function play({ fileBytes = 10_000, sources = () => ['b'], fault, freeBytes, writeError }: Scene) {
  let now = 0
  let mayFindFasterSource = false
  const result = { pins: [] as string[], alarms: new Set<string>(), isComplete: false }
  const { configuration } = bootstrapRecord
  const header = { type: 'snapshot', index: 9, term: 1, configuration, digest: '0'.repeat(32) } as const
  const sleep = async (ms: number) => {
    now += ms
    if (receiver.alarm !== undefined) result.alarms.add(receiver.alarm.text)
  }
  const { receiver, seen } = await createReceiver(
    async (peer, request) => {
      if (request.type === 'holdSnapshot') {
        result.pins.push(`${peer} ${request.files ? 'files' : 'rows'} at ${Math.floor(now / 1000)}`)
        return request.files ? { ...header, files: [{ name: '1.values', bytes: fileBytes }] } : header
      }
      mayFindFasterSource = receiver.mayFindFasterSource
      const response = peer === 'b' && fault?.(now)
      if (response instanceof Error) throw response
      if (!response) now += 1000
      return response || { type: 'chunk', bytes: filler, crc: crc32(filler) }
    },
    {
      sources: () => sources(now),
      freeBytes: async () => freeBytes?.(now) ?? 2 ** 40,
      minNeededIndex: () => (result.isComplete || now > 60 * minutes ? undefined : 5),
      clock: { ...realClock, monotonic: () => now, sleep },
      createFile: async () => ({
        size: async () => 0,
        read: async () => 0,
        readBlocking: () => 0,
        write: () => (writeError ? Promise.reject(writeError) : Promise.resolve()),
        sync: async () => {},
        close: async () => {},
      }),
      openLevel: () => {
        result.isComplete = true
        return memory()
      },
    },
  )
  receiver.start()
  await receiver.waitUntilEnded()
  expect(receiver.alarm).toBeUndefined()
  return {
    ...result,
    mayFindFasterSource,
    downloads: seen.discarded.length,
    receivedBytes: receiver.receivedBytes,
  }
}

describe('a snapshot whose sender falls silent', () => {
  const cut = (from: number, ms: number) => (now: number) =>
    now >= from && now < from + ms && new Error('cut')
  const resumed = { pins: ['b files at 0'], isComplete: true, receivedBytes: 10_000 }

  it('continues after a cut of five seconds, although another member could send', async () => {
    expect(await play({ sources: () => ['b', 'c'], fault: cut(1000, 5000) })).toMatchObject(resumed)
  })

  it('continues after nine minutes without links, even if another member reconnects first', async () => {
    const sources = (now: number) => (cut(5000, 9 * minutes - 3000)(now) ? [] : ['b', 'c'])
    expect(await play({ sources, fault: cut(5000, 9 * minutes) })).toMatchObject(resumed)
  })

  it('begins again after a cut of a quarter of an hour, and never asks for rows', async () => {
    const { pins, isComplete } = await play({ fault: cut(5000, 15 * minutes) })
    expect([pins[1], isComplete]).toEqual(['b files at 605', true])
    expect(pins.join()).not.toContain('rows')
  })

  it.each([
    [0, 2],
    [3, 13],
    [30, 60],
    [900, 960],
  ])('comes from another member if the sender dies at %i s, from %i s on', async (diesAt, leftAt) => {
    const scene = { fileBytes: 100_000, sources: () => ['b', 'c'], fault: cut(diesAt * 1000, Infinity) }
    expect((await play(scene)).pins).toEqual(['b files at 0', `c files at ${leftAt}`])
  })

  it.each([
    { type: 'refused', reason: 'no longer available' } as const,
    new RefusalError({ cause: 'stranger', reason: 'not a member' }),
  ])(
    'is given up after two seconds of refusals, and comes as rows only the second time (%#)',
    async (refusal) => {
      const { pins } = await play({ fault: (now) => now >= 5000 && refusal })
      expect(pins).toEqual(['b files at 0', 'b files at 7', 'b rows at 9'])
    },
  )
})

it.each(['holdSnapshot', 'sendChunk'])('asks the next member if a full one refuses %s', async (refused) => {
  await using testStates = new TestStates()
  const ask = respondWith((await createSender(testStates)).sender)
  const { run, seen } = await createReceiver(async (peer, request): Promise<PeerResponse> => {
    if (seen.slept.length > 20) seen.needed = undefined
    return peer === 'b' && request.type === refused
      ? { type: 'refused', reason: 'IO error: 000003.log: No space left on device' }
      : ask(peer, request)
  })
  await run()
  expect(seen.offered).toHaveLength(1)
})

describe('a member without room for a snapshot', () => {
  it('names both numbers, downloads nothing, and asks ever more seldom', async () => {
    const { alarms, downloads, pins } = await play({ fileBytes: 900 * MiB, freeBytes: () => 40 * MiB })
    expect([...alarms]).toEqual(['its disk has 40 MiB free, but a snapshot needs 900 MiB'])
    expect([downloads, pins.length]).toEqual([0, 16])
  })

  it('would still leave a slow sender after it has waited for room', async () => {
    const result = await play({ sources: () => ['b', 'c'], freeBytes: (now) => (now < minutes ? 0 : 10_000) })
    expect(result).toMatchObject({ isComplete: true, mayFindFasterSource: true })
  })

  it('continues as soon as the files fit', async () => {
    const { pins, isComplete } = await play({ freeBytes: (now) => (now < 15 * minutes ? 9999 : 10_000) })
    expect([pins.at(-1), isComplete]).toEqual(['b files at 900', true])
  })

  it('downloads only once if the files fit, but the disk fills up anyway', async () => {
    const scene = { fileBytes: 900 * MiB, freeBytes: () => 901 * MiB, writeError: diskFull }
    const alarms = new Set(['its disk has 901 MiB free, but a snapshot needs 990 MiB'])
    expect(await play(scene)).toMatchObject({ alarms, downloads: 1 })
  })

  it('tries ever more seldom under a quota that the free space does not show', async () => {
    const cause = new Error('IO error: state-1/000003.log: Disk quota exceeded')
    const { alarms, downloads } = await play({ writeError: new Error('not written', { cause }) })
    expect([downloads, ...alarms]).toEqual([16, expect.stringContaining('ran out of space')])
  })

  it.each([true, false])('tries the rows once, which may need far less room (they fit: %s)', async (fit) => {
    await using testStates = new TestStates()
    const ask = respondWith((await createSender(testStates)).sender)
    const { receiver, run, seen } = await createReceiver(
      async (peer, request) => {
        const response = await ask(peer, request)
        return 'files' in request
          ? { ...response, files: [{ name: '1.values', bytes: 900 * MiB }] }
          : response
      },
      {
        freeBytes: async (): Promise<number> => {
          if (seen.slept.length > 100) seen.needed = undefined
          return (!fit && receiver.report?.receivedBytes ? 63 : 300) * MiB
        },
      },
    )
    await run()
    expect([seen.offered.length, seen.discarded.length]).toEqual(fit ? [1, 0] : [0, 1])
  })
})
