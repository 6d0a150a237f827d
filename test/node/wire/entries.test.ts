// Tests entries between nodes: the leader encodes them once for all followers, and a follower copies them
// only if that frees memory.

import { describe, expect, test } from 'vitest'
import { decodePeerMessage, encodePeerMessage, PeerEncoder } from '../../../src/node/wire/wire.ts'
import type { Entry, Message } from '../../../src/raft/types.ts'

const link = { from: 'peer-1', to: 'peer-2' }

describe('entries in transit', () => {
  const appendOf = (entries: readonly Entry[]): Message => {
    return {
      ...link,
      type: 'append',
      isLogNamed: true,
      term: 9,
      prevIndex: 0,
      prevTerm: 0,
      commitIndex: 0,
      entries,
    }
  }
  const commands = (index: number, bytes: number): Entry => {
    return { type: 'commands', index, term: 9, data: Buffer.alloc(bytes, index) }
  }
  const all = [commands(1, 100_000), commands(2, 100), commands(3, 200)]
  const message = appendOf(all)

  test('encodes an append once for followers that get the same entries, and again for other followers', () => {
    const other = { from: link.from, to: 'another' }
    for (const [change, isSame] of [
      [{}, true],
      [{ isLogNamed: false }, false],
      [{ term: 10 }, false],
      [{ commitIndex: 1 }, false],
      [{ entries: all.slice(0, 2) }, false],
      [{ entries: all.slice(1), prevIndex: 1, prevTerm: 9 }, false],
      [{ entries: [] }, false],
    ] as const) {
      const encoder = new PeerEncoder()
      const first = encoder.encode({ type: 'raft', message }, link)
      const second = { type: 'raft', message: { ...message, ...change, to: other.to } as Message } as const
      const bytes = encoder.encode(second, other)
      expect(bytes === first).toBe(isSame)
      expect(bytes.equals(encodePeerMessage(second, other))).toBe(true)
    }
  })

  test("copies received entries out of their message's buffer, unless an entry fills most of that buffer", () => {
    const bytes = encodePeerMessage({ type: 'raft', message }, link)
    const read = decodePeerMessage(bytes, link)
    if (read.type !== 'raft' || read.message.type !== 'append') throw new Error('it is another message')
    const memory = read.message.entries.map(
      (entry) => entry.type === 'commands' && entry.data.buffer.byteLength,
    )
    expect(memory).toEqual([bytes.buffer.byteLength, 100, 200])
  })
})
