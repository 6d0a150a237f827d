// Tests the snapshot sender: which snapshots it pins, what it verifies before sending, and when it throttles.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { SnapshotSender } from '../../../src/node/snapshots/snapshot-sender.ts'
import type { PeerResponse } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { decodeChunk, encodeCursor, peekNextCursor } from '../../../src/store/snapshots/chunk.ts'
import { batch, bytes, entry, iterators, set, TestStates } from '../../support/state-fixtures.ts'
import { createReceiver, createSender, respondWith } from './transfer-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

async function pinSnapshot(
  sender: SnapshotSender,
  member = 'a',
): Promise<Extract<PeerResponse, { type: 'snapshot' }>> {
  const answer = await sender.respond(member, { type: 'holdSnapshot' })
  if (answer.type !== 'snapshot') throw new Error(`the answer was ${JSON.stringify(answer)}`)
  return answer
}

describe('the snapshot sender', () => {
  it('shares one snapshot among requests within 30 seconds, and takes a new one for later requests', async () => {
    const { sender, clock, state, taken } = await createSender(testStates)
    const [one, other] = await Promise.all([pinSnapshot(sender), pinSnapshot(sender)])
    expect([one.index, other.index]).toEqual([20, 20])
    expect(taken()).toBe(1)
    await state.apply([entry(21, [batch([[1, set('more', '1')]], { peer: 'peer-3' })])])
    clock.now += 29_999
    expect((await pinSnapshot(sender)).index).toBe(20)
    clock.now += 2
    expect((await pinSnapshot(sender)).index).toBe(21)
    // A receiver of the older snapshot still needs the log entries after it.
    expect(sender.lowestPinnedIndex).toBe(20)
  })

  it('releases a pinned snapshot after ten minutes without a read, and not before (rule 26)', async () => {
    const { sender, clock } = await createSender(testStates)
    await pinSnapshot(sender)
    await sender.respond('a', { type: 'sendChunk', index: 20 })
    clock.now += 599_000
    sender.tick()
    expect(await sender.respond('a', { type: 'sendChunk', index: 20 })).toMatchObject({ type: 'chunk' })
    clock.now += 599_000
    sender.tick()
    expect(sender.lowestPinnedIndex).toBe(20)
    clock.now += 1001
    sender.tick()
    expect(sender.lowestPinnedIndex).toBeUndefined()
    expect(await sender.respond('a', { type: 'sendChunk', index: 20 })).toMatchObject({ type: 'refused' })
  })

  it.each([
    ['no member has begun to read it', false],
    ['the disk is nearly full', true],
  ])('releases a pinned snapshot after an idle minute if %s', async (_, isLowOnSpace) => {
    const { sender, clock } = await createSender(testStates)
    await pinSnapshot(sender)
    if (isLowOnSpace) await sender.respond('a', { type: 'sendChunk', index: 20 })
    clock.now += 59_000
    sender.tick({ isLowOnSpace })
    expect(sender.lowestPinnedIndex).toBe(20)
    clock.now += 1000
    sender.tick({ isLowOnSpace })
    expect(sender.lowestPinnedIndex).toBeUndefined()
  })

  it('releases a snapshot once all its readers have asked for a newer one', async () => {
    const { sender, clock, state } = await createSender(testStates)
    for (const member of ['a', 'b']) await pinSnapshot(sender, member)
    await state.apply([entry(21, [batch([[1, set('more', '1')]], { peer: 'peer-3' })])])
    clock.now += 31_000
    await pinSnapshot(sender, 'a')
    sender.tick()
    expect(await sender.respond('b', { type: 'sendChunk', index: 20 })).toMatchObject({ type: 'chunk' })
    await pinSnapshot(sender, 'b')
    sender.tick()
    expect(sender.lowestPinnedIndex).toBe(21)
  })

  it('refuses a chunk request for a snapshot that the sender no longer keeps open (rule 26)', async () => {
    const { sender } = await createSender(testStates)
    await pinSnapshot(sender)
    expect(await sender.respond('a', { type: 'sendChunk', index: 19 })).toMatchObject({
      type: 'refused',
      reason: expect.stringContaining('19'),
    })
  })

  it('refuses snapshot requests and releases its open snapshots while the node has no intact database', async () => {
    const fixture = await createSender(testStates)
    await pinSnapshot(fixture.sender)
    fixture.machine = undefined
    fixture.sender.tick()
    expect(fixture.sender.lowestPinnedIndex).toBeUndefined()
    expect(await fixture.sender.respond('a', { type: 'holdSnapshot' })).toMatchObject({
      type: 'refused',
      reason: expect.stringContaining('no intact state'),
    })
  })

  it('detects a missing row in its own database and refuses the last chunk, even if the earlier chunks were never requested', async () => {
    const intact = await createSender(testStates)
    const lacking = await intact.level.restartWithRow(recordKey(1, bytes('shared')), undefined)
    await lacking.open()
    const { sender, state } = await createSender(testStates, lacking)
    await pinSnapshot(sender)
    const after = Buffer.from(encodeCursor({ key: Buffer.from([0xff]), sentBytes: undefined })).toString(
      'base64',
    )
    const request = { type: 'sendChunk', index: 20, after } as const
    expect(await sender.respond('a', request)).toMatchObject({
      type: 'refused',
      reason: expect.stringContaining('corrupt'),
    })
    expect(state.failure?.type).toBe('corrupt')
  })

  it('reads exactly one snapshot chunk ahead of the receiver', async () => {
    const { sender, level } = await createSender(testStates)
    const opened = iterators(level)
    await pinSnapshot(sender)
    const before = opened()
    const reads = () => opened() - before
    const first = await sender.respond('a', { type: 'sendChunk', index: 20 })
    if (first.type !== 'chunk') throw new Error(`the answer was ${first.type}`)
    for (let n = 0; n < 20; n++) await new Promise(setImmediate)
    expect(reads()).toBe(2)
    const after = Buffer.from(peekNextCursor(first) ?? []).toString('base64')
    const second = await sender.respond('a', { type: 'sendChunk', index: 20, after })
    if (second.type !== 'chunk') throw new Error(`the answer was ${second.type}`)
    expect(decodeChunk(second).after).toEqual(peekNextCursor(first))
    expect(reads()).toBe(3)
    // A receiver that has lost the first chunk gets it again.
    expect(await sender.respond('a', { type: 'sendChunk', index: 20 })).toEqual(first)
  })

  it('pauses between snapshot chunks while clients read, so that the node is idle a third of the time', async () => {
    const { sender, clock, work, slept } = await createSender(testStates)
    await pinSnapshot(sender)
    const request = { type: 'sendChunk', index: 20 } as const
    await sender.respond('a', request)
    slept.length = 0
    for (const [passed, worked] of [
      [60, 60],
      [60, 50],
      [60, 40],
      [1000, 100],
      [1000, 1000],
    ] as const) {
      clock.now += passed
      work.ms += worked
      work.keysRead += 1
      await sender.respond('a', request)
    }
    // The idle time is short by 30 ms and by 15 ms, is sufficient twice, and is then short by more than the
    // longest pause.
    expect(slept).toEqual([30, 15, 100])
  })

  it('pauses between snapshot chunks only if a client has read or written since the last chunk', async () => {
    const { sender, clock, work, slept, state } = await createSender(testStates)
    await pinSnapshot(sender)
    const send = async () => {
      clock.now += 10
      work.ms += 10
      await sender.respond('a', { type: 'sendChunk', index: 20 })
      return slept.splice(0)
    }
    await send()
    expect([await send(), await send()]).toEqual([[], []])
    work.keysRead += 1
    expect([await send(), await send()]).toEqual([[5], []])
    await state.apply([entry(21, [batch([[1, set('more', '1')]], { peer: 'peer-3' })])])
    expect([await send(), await send()]).toEqual([[5], []])
  })

  it('never completes a snapshot of a state with a missing row', async () => {
    const intact = await createSender(testStates)
    const lacking = await intact.level.restartWithRow(recordKey(1, bytes('shared')), undefined)
    await lacking.open()
    const { sender, state } = await createSender(testStates, lacking)
    const refusals: string[] = []
    const { run, receiver, seen } = await createReceiver(
      async (peer, request) => {
        const answer = await respondWith(sender)(peer, request)
        if (answer.type === 'refused') refusals.push(answer.reason)
        return answer
      },
      {
        sources: () => ['b'],
        clock: { ...realClock, sleep: async (ms) => (ms === 0 ? undefined : void receiver.stop()) },
      },
    )
    await run()
    expect(new Set(refusals)).toEqual(new Set([expect.stringContaining('corrupt')]))
    expect(seen.discarded).toEqual(['state-1'])
    expect(seen.offered).toEqual([])
    expect(state.failure?.type).toBe('corrupt')
  })
})
