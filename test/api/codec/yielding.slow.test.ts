// Tests that large request and response bodies do not block the event loop.

import { Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { pack } from 'msgpackr'
import { expect, test } from 'vitest'
import { decodeBody, encodeResponse } from '../../../src/api/codec/operation-bodies.ts'
import { parseQuery, queryValues } from '../../../src/api/codec/url.ts'
import { bodySliceBytes } from '../../../src/runtime/yielding.ts'

/** Returns how many turns of the event loop other code got while `work` ran. */
async function turnsDuring(work: Promise<unknown>): Promise<number> {
  let isDone = false
  const end = work.finally(() => {
    isDone = true
  })
  let turns = 0
  for (; !isDone; turns++) await nextTurn()
  await end
  return turns
}

/** Returns a body with one operation that stores a JSON object of this many bytes, made of small fields. */
function fields(bytes: number): Buffer {
  const map = Array.from({ length: bytes / 10 }, (_, n) => `"${String(n).padStart(6, '0')}":1`)
  return Buffer.from(`{"operations":[{"json":{${map.join()}}}]}`)
}

test('a large JSON body is decoded in slices, each in its own event loop turn', async () => {
  const slices = 4
  const body = fields(slices * bodySliceBytes)
  expect(await turnsDuring(decodeBody('json', body))).toBeGreaterThanOrEqual(slices)
  const three = Promise.all([1, 2, 3].map(() => decodeBody('json', body)))
  expect(await turnsDuring(three)).toBeGreaterThanOrEqual(3 * slices)
})

test('decoding a large MessagePack body yields to the event loop several times', async () => {
  const slices = 4
  const value = Array.from({ length: (slices * bodySliceBytes) / 5 }, () => 1_000_000)
  const small = Array.from({ length: 4 }, () => ({ json: 'x'.repeat(bodySliceBytes - 100) }))
  const bodies = [[{ json: value }], small].map((operations) => pack({ operations }))
  for (const body of bodies) {
    expect(await turnsDuring(decodeBody('msgpack', body))).toBeGreaterThanOrEqual(slices - 1)
  }
})

test('a large response is encoded in slices, with event loop turns between them', async () => {
  const results = Array.from({ length: 8 }, () => ({ value: Buffer.alloc(bodySliceBytes) }))
  expect(
    await turnsDuring(Readable.from(encodeResponse('json', {}, results)).toArray()),
  ).toBeGreaterThanOrEqual(7)
})

test("the query parser handles a parameter that is repeated a million times, within the test's timeout", () => {
  const query = parseQuery('a=1&'.repeat(1_000_000))
  expect(queryValues(query, 'a')).toHaveLength(1_000_000)
})
