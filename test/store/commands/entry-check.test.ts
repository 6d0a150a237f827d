// Tests the check of a log entry against every flipped bit, every format byte and a wrong position (rule 2).

import { crc32 } from 'node:zlib'
import { expect, it } from 'vitest'
import type { Entry } from '../../../src/raft/types.ts'
import { isEntryIntact } from '../../../src/store/commands/entry-check.ts'
import { decodeEntryData, encodeEntryData } from '../../../src/store/commands/entry-data.ts'

const position = { index: 2 ** 40 + 7, term: 3 }
const content = {
  time: 1_800_000_000_000,
  batches: [{ peer: 'n1', incarnation: 7, acked: 9, commands: [{ number: 10, bytes: Buffer.from('abc') }] }],
}
const plain = encodeEntryData(content)
const checked = encodeEntryData(content, { format: 2, position, offsets: { offset: 5, maxOffset: 9 } })

const entryOf = (data: Uint8Array): Entry => ({ type: 'commands', ...position, data })
const passes = (data: Uint8Array) => isEntryIntact(entryOf(data))
const upTo = (length: number) => Array.from({ length }, (_, at) => at)

it('an entry fails its check after any flipped bit, and if it is cut short (rule 2)', () => {
  const flipped = (bit: number) =>
    checked.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte))
  expect(passes(checked)).toBe(true)
  expect(upTo(checked.length * 8).filter((bit) => passes(flipped(bit)))).toEqual([])
  expect(upTo(checked.length).filter((length) => passes(checked.subarray(0, length)))).toEqual([])
})

it('an entry passes its check only with its own format byte (rule 2)', () => {
  const passingFormats = (data: Uint8Array) =>
    upTo(256).filter((format) => passes(Uint8Array.from(data).with(0, format)))
  expect([plain, checked].map(passingFormats)).toEqual([[1], [2]])
})

it('an entry fails its check at another index or in another term (rule 2)', () => {
  const { index, term } = position
  const others = [{ index: index + 1 }, { index: 7 }, { term: term + 1 }, { index: term, term: index }]
  expect(others.filter((other) => isEntryIntact({ ...entryOf(checked), ...other }))).toEqual([])
})

it('an intact entry of a later format passes the check, and its reader asks for a later version', () => {
  const positionBytes = Buffer.alloc(16)
  positionBytes.writeDoubleBE(position.index, 0)
  positionBytes.writeDoubleBE(position.term, 8)
  const data = Buffer.from('\u0003a layout of the future....')
  data.writeUInt32BE(crc32(Buffer.concat([positionBytes, data.subarray(0, -4)])), data.length - 4)
  expect(passes(data)).toBe(true)
  expect(() => decodeEntryData(data)).toThrow('needs a later version')
})
