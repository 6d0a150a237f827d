// Tests the packed runs of a transaction in the log: their bytes, and which malformed runs all members refuse.

import { Packr } from 'msgpackr'
import { expect, it } from 'vitest'
import {
  commandVersionOf,
  decodeCommand,
  deletesRange,
  encodeCommand,
  requestIdOf,
} from '../../../src/store/commands/commands.ts'
import { decodeValidated, encodeValidated } from '../../../src/store/commands/validation.ts'
import { maxTtlMs } from '../../../src/store/model/bounds.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { packWrites } from '../../support/packed-writes.ts'
import { bytes, inSession, set, underKey } from '../../support/state-fixtures.ts'

const packr = new Packr({ useRecords: false })
const store = 'default'
const write = { type: 'set', store, key: bytes('a'), value: bytes('1'), contentType: 'a/b', ttl: 5 } as const
const remove = { type: 'delete', store, key: bytes('b') } as const
const writes = packWrites([['a', '1'], ['b']])

const transaction = (then: readonly Operation[]) =>
  ({ type: 'transaction', token: 't', if: [], then, else: [] }) as const
const encodedWith = (element: unknown) => packr.pack([12, 7, 't', [], [element], [], null, null])

it('packs a run only when every member understands version 12 (rule 21)', () => {
  const command = transaction([write, remove])
  expect(encodeCommand(command, 12)).toEqual(encodedWith([9, store, writes, 'a/b', 5]))
  expect(commandVersionOf(encodeCommand(command, 11))).toBe(3)
  expect(commandVersionOf(encodeCommand(transaction([write]), 12))).toBe(3)
  const inVersion11 = packr.pack([11, 7, 't', [], [[9, store, writes, 'a/b', 5]], [], null])
  expect(decodeValidated(inVersion11)).toMatchObject({ code: 'invalid-request' })
})

it.each([
  ['a header that is cut off', [9, store, writes.subarray(0, -2), 'a/b', null]],
  ['a key that is cut off', [9, store, writes.subarray(0, -1), 'a/b', null]],
  ['a value that is cut off', [9, store, writes.subarray(0, 7), 'a/b', null]],
  ['writes that are no bytes', [9, store, 'writes', 'a/b', null]],
  ['no store', [9, null, writes, 'a/b', null]],
  ['no content type', [9, store, writes, null, null]],
  ['a negative ttl', [9, store, writes, 'a/b', -1]],
  ['too long a ttl', [9, store, writes, 'a/b', maxTtlMs + 1]],
  ['too few fields', [9, store, writes, 'a/b']],
  ['too many fields', [9, store, writes, 'a/b', null, null]],
])('refuses a run with %s', (_, element) => {
  expect(decodeValidated(encodedWith(element))).toMatchObject({ code: 'invalid-request' })
})

it.each([{ key: 'a' }, { value: '1' }, { contentType: 1 }, { ttl: 0.5 }, { store: 1 }])(
  'does not let packing hide a field of the wrong type: %o',
  (fields) => {
    const malformed = { ...write, ...fields } as unknown as Operation
    expect(encodeValidated(transaction([malformed, malformed]), 12)).toMatchObject({
      code: 'invalid-request',
    })
  },
)

it.each([0xffff, 0x10000])('keeps a key of %i bytes intact', (length) => {
  const command = transaction([write, { ...remove, key: Buffer.alloc(length, 'k') }, write])
  const decoded = decodeCommand(encodeCommand(command, 12))
  expect(
    JSON.stringify(decoded.type === 'transaction' && decoded.then) === JSON.stringify(command.then),
  ).toBe(true)
})

it('keeps the expiry of each set, whichever expiry the set before it has', () => {
  const ttls = [
    ...([5, 6, 'none', 'keep'] as const),
    ...[5, 6].map((time) => ({ until: asWallTime(time) })),
    ...['a', 'b'].map((digit) => ({ lease: digit.repeat(32) })),
  ]
  const command = transaction(
    ttls.flatMap((first) =>
      ttls.flatMap((ttl) => [
        { ...write, ttl: first },
        { ...write, ttl },
      ]),
    ),
  )
  expect(decodeCommand(encodeCommand(command, 12))).toEqual(command)
})

it('finds a deletePrefix behind a run', () => {
  const deletePrefix = { type: 'deletePrefix', store, prefix: bytes('a') } as const
  expect(deletesRange(encodeCommand(transaction([write, remove, deletePrefix]), 12))).toBe(true)
  expect(deletesRange(encodeCommand(transaction([write, remove]), 12))).toBe(false)
})

it.each([{}, inSession(1, 2), inSession(1, 2 ** 40, 2 ** 39), underKey('once')])(
  'finds the request id of an encoded command: %o',
  (id: { readonly requestId?: unknown }) => {
    const farFuture = { ...write, ttl: maxTtlMs }
    for (const command of [set('a', '1'), transaction([write, remove]), transaction([farFuture, farFuture])])
      for (const version of [11, 12])
        expect(requestIdOf(encodeCommand({ ...command, ...id } as Command, version))).toEqual(id.requestId)
  },
)
