// Compares the fast command reader with msgpackr. Whenever the fast reader accepts an input, both must give
// the same fields.

import * as fc from 'fast-check'
import { Packr } from 'msgpackr'
import { expect, it } from 'vitest'
import { readFields as readWithin } from '../../../src/store/commands/command-fields.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import { bytes, inSession, set, underKey } from '../../support/state-fixtures.ts'

const packr = new Packr({ useRecords: false, moreTypes: false, int64AsType: 'number' })

function unpackWithMsgpackr(data: Buffer): unknown {
  try {
    return packr.unpack(data)
  } catch (error) {
    return error
  }
}

/**
 * Reads an array that is surrounded by bytes which would be valid fields, as in an entry, to catch reads
 * beyond its end.
 */
function readFields(data: Buffer): readonly unknown[] | undefined {
  const [typeByte = 0] = data
  const isLong = typeByte === 0xdc && data.length >= 3
  if (typeByte >> 4 !== 0x9 && !isLong) return undefined
  const entry = Buffer.concat([Buffer.of(1), data, Buffer.alloc(40, 1)])
  return readWithin(entry, isLong ? 4 : 2, 1 + data.length, isLong ? data.readUInt16BE(1) : typeByte & 15)
}

const simpleField = fc.letrec((tie) => ({
  field: fc.oneof(
    { depthSize: 'small' },
    fc.nat(2 ** 32 - 1),
    fc.string({ maxLength: 300, unit: 'binary-ascii' }),
    fc.uint8Array({ maxLength: 70_000, size: 'medium' }).map((data) => Buffer.from(data)),
    fc.constantFrom(null, true, false),
    fc.array(tie('field'), { maxLength: 20 }),
  ),
})).field

it('the fast decoder reads typical set commands itself, without falling back to the msgpackr library', () => {
  const commands = [
    set('key', Buffer.alloc(70_000)),
    set('key', Buffer.alloc(300), { conditions: [{ type: 'revision', revisions: [1, 70_000] }] }),
    set('key', 'value', inSession(1, 70_000, 3)),
    set('key', 'value', underKey('again')),
  ]
  for (const command of commands) {
    const data = Buffer.from(encodeCommand(command))
    expect(readFields(data)).toEqual(unpackWithMsgpackr(data))
    expect(readFields(data)).toBeDefined()
  }
})

it('the fast decoder either decodes random fields exactly as the msgpackr library does, or declines them', async () => {
  await fc.assert(
    fc.property(fc.array(simpleField, { maxLength: 20 }), (fields) => {
      const data = Buffer.from(packr.pack(fields))
      const read = readFields(data)
      if (read !== undefined) expect(read).toEqual(unpackWithMsgpackr(data))
    }),
  )
})

it('the fast decoder never disagrees with the msgpackr library on corrupt or random bytes', async () => {
  const corrupted = fc
    .tuple(fc.array(simpleField, { minLength: 1, maxLength: 8 }), fc.nat(), fc.integer({ min: 1, max: 255 }))
    .map(([fields, at, flip]) => {
      const data = Buffer.from(packr.pack(fields))
      data[at % data.length] = (data[at % data.length] ?? 0) ^ flip
      return data
    })
  const any = fc.uint8Array({ minLength: 1, maxLength: 40 }).map((data) => Buffer.from(data))
  await fc.assert(
    fc.property(fc.oneof(corrupted, any), (data) => {
      const read = readFields(data)
      if (read !== undefined) expect(read).toEqual(unpackWithMsgpackr(data))
    }),
    { numRuns: 1000 },
  )
})

it('the fast decoder leaves non-ASCII text, unusual numbers, maps and malformed input to the msgpackr library', () => {
  for (const fields of [['é'], [-1], [1.5], [2 ** 40], [{ a: 1 }], 'text', ['x'.repeat(300)]]) {
    expect(readFields(Buffer.from(packr.pack(fields)))).toBeUndefined()
  }
  expect(readFields(Buffer.from([0x92, 1]))).toBeUndefined()
  expect(readFields(Buffer.from([0x91, 1, 1]))).toBeUndefined()
  expect(readFields(bytes(''))).toBeUndefined()
})

it('the fast decoder does not confuse strings that collide in its cache of decoded strings', () => {
  const read = (text: string) => readFields(Buffer.from(packr.pack([text])))
  for (const text of ['aXcXd', 'aYcYd', 'aXcXd', 'aXcZd']) expect(read(text)).toEqual([text])
})
