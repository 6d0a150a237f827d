// Compares the fast reader of write sets with the general decoder. Both must accept the same bytes, and
// decode them to the same command.

import * as fc from 'fast-check'
import { Packr } from 'msgpackr'
import { expect, it } from 'vitest'
import { decodeCommand, decodeCommandFromLog, encodeCommand } from '../../../src/store/commands/commands.ts'
import { writeSetShape } from '../../../src/store/commands/script-shapes.ts'
import { readWriteSetFields } from '../../../src/store/commands/write-set-reader.ts'
import { maxExpiryTime, maxKeyBytes } from '../../../src/store/model/bounds.ts'
import {
  countOfType,
  EncodedWriteSetList,
  type Expectation,
  type ScriptWrite,
  type WriteSetCommand,
} from '../../../src/store/model/scripts.ts'
import { bytes } from '../../support/state-fixtures.ts'

const packr = new Packr({ useRecords: false, moreTypes: false, int64AsType: 'number' })

const data = fc.uint8Array({ maxLength: 4 }).map((array) => Buffer.from(array))
const count = fc.constantFrom(0, 127, 128, 70_000, 2 ** 32, Number.MAX_SAFE_INTEGER)
const expires = fc.constantFrom(undefined, 1, 300, 2 ** 40, maxExpiryTime)
const contentType = fc.constantFrom('', 'text/plain', 'x'.repeat(40))
const typed = <const Type>(type: Type) => ({ type: fc.constant(type), key: data })

const expectation: fc.Arbitrary<Expectation> = fc.oneof(
  fc.record({ ...typed('exists'), exists: fc.boolean() }),
  fc.record({ ...typed('revision'), revision: count, expires }),
  fc.record({ ...typed('content'), size: count, fingerprint: data, contentType, expires }),
  fc.record({ ...typed('listing'), digest: data }),
)
const scriptWrite: fc.Arbitrary<ScriptWrite> = fc.oneof(
  fc.record(typed('delete')),
  fc.record({ ...typed('set'), value: data, contentType, expires }),
)
const writeSet = fc
  .tuple(
    fc.array(expectation, { maxLength: 20, size: 'max' }),
    fc.array(fc.array(scriptWrite, { minLength: 1, maxLength: 20, size: 'max' }), { maxLength: 2 }),
  )
  .map(([expected, steps]) => writeSetOf(expected, steps))

function writeSetOf(expected: readonly Expectation[], steps: readonly ScriptWrite[][]): WriteSetCommand {
  return { type: 'writeSet', token: 'token', store: 'store', expected, steps, reply: bytes('reply') }
}

/**
 * Reads a command that is surrounded by bytes which would be valid fields, as in an entry, to catch reads
 * beyond its end.
 */
function fieldsOf(encoded: Uint8Array): readonly unknown[] | undefined {
  return readWriteSetFields(
    Buffer.concat([Buffer.of(1), encoded, Buffer.alloc(40, 1)]),
    4,
    1 + encoded.length,
  )
}

function decodeOrError(fields: readonly unknown[] | undefined): unknown {
  try {
    const { expected, steps, ...rest } = writeSetShape.unpack(fields ?? [], 6)
    const counts = [countOfType(expected, 'listing'), ...steps.map((step) => countOfType(step, 'set'))]
    return {
      type: 'writeSet',
      ...rest,
      counts,
      expected: [...expected],
      steps: steps.map((step) => [...step]),
    }
  } catch (error) {
    return String(error)
  }
}

it("the fast decoder for a script's writes decodes every randomly generated command that the encoder produces", async () => {
  await fc.assert(
    fc.property(writeSet, (command) => {
      expect(decodeOrError(fieldsOf(encodeCommand(command)))).toMatchObject(command)
    }),
    { numRuns: 40 },
  )
})

it("the fast decoder for a script's writes never disagrees with the general decoder about corrupt bytes", async () => {
  await fc.assert(
    fc.property(writeSet, fc.nat(), fc.integer({ min: 1, max: 255 }), (command, place, flip) => {
      const encoded = Buffer.from(encodeCommand(command))
      const at = 3 + (place % (encoded.length - 3))
      encoded[at] = (encoded[at] ?? 0) ^ flip
      const fields = fieldsOf(encoded)
      if (fields !== undefined)
        expect(decodeOrError(fields)).toEqual(decodeOrError(packr.unpack(encoded).slice(2)))
    }),
    { numRuns: 300 },
  )
})

const set = {
  type: 'set',
  key: bytes('key'),
  value: bytes('v'),
  contentType: '',
  expires: undefined,
} as const
const withLast = (last: ScriptWrite) =>
  encodeCommand(writeSetOf([], [[...Array<ScriptWrite>(1000).fill(set), last]]))

it('decoding a script with many writes keeps the writes as bytes instead of creating an object for each', () => {
  expect(decodeCommand(withLast(set))).toMatchObject({ steps: [expect.any(EncodedWriteSetList)] })
})

it.for([
  { key: Buffer.alloc(maxKeyBytes + 1) },
  { expires: 0 },
  { expires: maxExpiryTime + 1 },
  { expires: 1.5 },
])(
  'refuses all writes of a large script if one write has an oversized key or invalid expiry (rule 21): case %#',
  (field) => {
    expect(decodeCommandFromLog(withLast({ ...set, ...field }))).toMatchObject({
      type: 'openSession',
      token: '',
    })
  },
)

it("falls back to the general decoder if one of a script's writes has a non-ASCII content type", () => {
  const last = { ...set, contentType: 'é' }
  expect(decodeCommand(withLast(last))).toMatchObject({ steps: [expect.arrayContaining([last])] })
})
