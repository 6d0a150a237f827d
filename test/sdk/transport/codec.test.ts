// msgpackr must decode the SDK's MessagePack to the same data.

import { Packr } from 'msgpackr'
import { expect, it } from 'vitest'
import { op, withConditions } from '../../../src/sdk/model/operations.ts'
import { type BatchItem, pack, packBatch, unpack } from '../../../src/sdk/transport/codec.ts'

type Operations = readonly BatchItem[]

function expectRoundTrip(operations: Operations, seqs: readonly (number | undefined)[] = []): void {
  // Bytes are compared as text, because a deep comparison of large arrays is slow.
  const plain = (fields: object) =>
    Object.entries(fields).map(([name, field]) => [
      name,
      field instanceof Uint8Array ? [field.join()] : field,
    ])
  const items = operations.map((item, at) => ({ item, idField: 'seq', id: seqs[at] }))
  const { operations: read, ...rest } = unpack(
    packBatch(items, { isOrdered: false, isPacked: false, estimatedBytes: 0 }),
  ) as {
    operations: object[]
  }
  const numbered = operations.map((one, at) => (seqs[at] === undefined ? one : { seq: seqs[at], ...one }))
  expect(read.map(plain)).toEqual(numbered.map(plain))
  expect(rest).toEqual({})
}

/** The sizes on both sides of each boundary at which MessagePack changes its type byte. */
const edges = [0, 1, 15, 16, 31, 32, 127, 128, 255, 256, 65_535, 65_536]

it("a batch with every kind of operation and field round-trips through the SDK's MessagePack encoder", () => {
  const operations = [
    op.get('s', 'k'),
    op.exists('s', 'k'),
    withConditions(op.set('s', 'k', 'v', { ttl: '1h', contentType: 'a/b' }), { ifAbsent: true }),
    withConditions(op.delete('s', 'k'), { ifRevision: 7 }),
    op.increment('s', 'k', -(2n ** 63n), { expires: 2 ** 40 }),
    op.increment('s', 'k', 2n ** 63n - 1n),
    op.touch('s', 'k', { lease: 'lease' }),
  ]
  expectRoundTrip(operations, [undefined, undefined, 1, 2, 3, 4, 5])
})

it("keys of any length and with any characters round-trip through the SDK's MessagePack encoder", () => {
  for (const letter of ['a', '\x7f', '\x80', 'ä', 'Ā', '€', '😀'])
    for (const length of [...edges, 10, 11, 85, 86])
      expectRoundTrip([op.get('s', letter.repeat(length)), op.get('s', `${'a'.repeat(length)}${letter}`)])
})

it("values of any length round-trip through the SDK's MessagePack encoder", () => {
  const valueOfLength = (length: number) => Uint8Array.from({ length }, (_, at) => at + 1)
  expectRoundTrip(edges.map((length) => op.set('s', 'k', valueOfLength(length))))
})

it("integers up to 2^53 round-trip through the SDK's MessagePack encoder", () => {
  const numbers = [...edges.slice(1), 2 ** 31, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER]
  expectRoundTrip(
    numbers.map((ifRevision) => withConditions(op.delete('s', 'k'), { ifRevision })),
    numbers,
  )
})

it("batches of 1 to 1,000 operations round-trip through the SDK's MessagePack encoder", () => {
  for (const length of [1, 15, 16, 256, 1000])
    expectRoundTrip(Array.from({ length }, (_, at) => op.get('s', `${at}`)))
})

it("the SDK's MessagePack encoder produces the same bytes as the msgpackr library for nested data", () => {
  const packr = new Packr({ useRecords: false, variableMapSize: true })
  const mapOf = (length: number) => Object.fromEntries(Array.from({ length }, (_, at) => [`f${at}`, at % 50]))
  const lists = edges.map((length) => Array<boolean>(length).fill(length % 2 === 0))
  const data = {
    maps: [0, 15, 16, 300].map(mapOf),
    lists,
    rest: [null, 1.5, -5n, Buffer.from('ab'), new ArrayBuffer(3)],
  }
  expect(Buffer.from(pack(data)).equals(packr.pack(data))).toBe(true)
})

it('the MessagePack encoder omits undefined and inherited fields, and throws for functions, symbols and oversized bigints', () => {
  expect(
    Object.keys(unpack(pack({ __proto__: { inherited: 1 }, none: undefined, own: -1 })) as object),
  ).toEqual(['own'])
  for (const field of [() => 1, Symbol(), 2n ** 63n]) expect(() => pack({ field })).toThrow(TypeError)
})
