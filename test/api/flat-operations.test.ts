// Compares the reader of usual batches with the general decoder: equal data, and equal errors.

import fc from 'fast-check'
import { Packr } from 'msgpackr'
import { expect, it } from 'vitest'
import { readFlatOperations } from '../../src/api/codec/flat-operations.ts'
import { decodeBody, decodePacked } from '../../src/api/codec/operation-bodies.ts'

const packrs = [true, false].map((variableMapSize) => new Packr({ useRecords: false, variableMapSize }))

const name = fc.constantFrom('op', 'store', 'key', 'value', 'seq', 'delta', 'ttl', '7', '', 'é', 'toString')
const scalar = fc.oneof(
  fc.constantFrom('set', 'sat', 'default', '', 'é', 'Ã©', '\ufffd', '\ufeffa', null, true, false),
  fc.string({ unit: 'binary' }),
  fc.string({ maxLength: 300, size: 'max' }),
  fc.uint8Array({ maxLength: 300, size: 'max' }).map((bytes) => Buffer.from(bytes)),
  fc.integer({ min: -200, max: 300 }),
  fc.maxSafeInteger(),
  fc.integer(),
  fc.double(),
  fc.bigInt(-(2n ** 63n), 2n ** 64n - 1n),
)

function bodies(operation: fc.Arbitrary<unknown>): fc.Arbitrary<Buffer> {
  return fc
    .tuple(fc.constantFrom(...packrs), fc.array(operation, { maxLength: 18 }))
    .map(([packr, operations]) => Buffer.from(packr.pack({ operations })))
}

const flat = fc.dictionary(name, scalar, { noNullPrototype: true })

/** The order of fields counts, because an error names the first unknown one. */
function described(decoded: Promise<unknown>): Promise<unknown> {
  const entries = (value: unknown): unknown =>
    typeof value === 'object' && value !== null && !(value instanceof Uint8Array)
      ? Object.entries(value).map(([field, part]) => [field, entries(part)])
      : value
  return decoded.then(entries, (error: Error) => error.message)
}

async function expectEqualResults(body: Buffer): Promise<void> {
  expect(await described(decodeBody('msgpack', body))).toEqual(await described(decodePacked(body)))
}

it('reads every batch of flat operations, as the general decoder does', async () => {
  const property = fc.asyncProperty(bodies(flat), async (body) => {
    expect(readFlatOperations(body, () => 0)).toBeDefined()
    await expectEqualResults(body)
  })
  await fc.assert(property, { numRuns: 200 })
})

it('leaves other shapes to the general decoder', async () => {
  const field = fc.constantFrom('json', '__proto__', 'key')
  const unusual = fc.tuple(field, fc.oneof(scalar, flat, fc.array(scalar))).map((one) => new Map([one]))
  await fc.assert(fc.asyncProperty(bodies(fc.oneof(flat, unusual, scalar)), expectEqualResults))
})

it('agrees with the general decoder about every cut and changed byte', async () => {
  const operation = { seq: 300, key: 'aé', value: Buffer.from('v'), delta: -200 }
  const body = Buffer.from(packrs[0]?.pack({ operations: [operation, operation] }) ?? [])
  const bytes = [0, 0x80, 0x8f, 0x91, 0xa1, 0xbf, 0xc1, 0xc6, 0xc7, 0xcb, 0xd4, 0xdb, 0xde, 0xe9, 0xff]
  for (let at = 0; at < body.length; at++) {
    await expectEqualResults(body.subarray(0, at))
    for (const byte of bytes) await expectEqualResults(Buffer.from(body).fill(byte, at, at + 1))
  }
  await expectEqualResults(Buffer.concat([body, Buffer.of(0)]))
})
