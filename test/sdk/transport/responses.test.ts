// Reads responses by their schemas.

import { expect, it } from 'vitest'
import * as Type from '../../../src/protocol/json-schema.ts'
import { readBySchema, readDate } from '../../../src/sdk/model/fields.ts'

const Row = Type.Object({ kind: Type.Enum(['a', 'b']), time: Type.Optional(Type.String()) })

const Page = Type.Object({
  name: Type.String({ pattern: '^x$' }),
  count: Type.Integer({ minimum: 5 }),
  rate: Type.Number(),
  isDone: Type.Boolean(),
  names: Type.Array(Type.String()),
  rows: Type.Array(Row),
  last: Type.Optional(Row),
})

const page = { name: 'one', count: 1, rate: 0.5, isDone: false, names: ['n1'], rows: [{ kind: 'a' }] }

it("the response parser accepts values outside the schema's ranges and patterns, as a newer server may send them", () => {
  expect(readBySchema(Page, page)).toStrictEqual(page)
})

it('the response parser drops unknown fields at any depth, and optional fields that are null', () => {
  const later = { ...page, added: 1, rows: [{ kind: 'a', added: 2, time: null }], last: null }
  expect(readBySchema(Page, later)).toStrictEqual(page)
})

it('the response parser applies a converter, such as text to Date, to every field of a given name at any depth', () => {
  const row = { kind: 'b', time: '2027-01-31T12:00:00.000Z' }
  const converted = { kind: 'b', time: new Date(row.time) }
  expect(readBySchema(Page, { ...page, rows: [row], last: row }, { time: readDate })).toStrictEqual({
    ...page,
    rows: [converted],
    last: converted,
  })
})

it.each([
  [{ name: undefined }, 'name must be a string'],
  [{ name: null }, 'name must be a string'],
  [{ count: 1.5 }, 'count must be an integer'],
  [{ rate: '1' }, 'rate must be a number'],
  [{ isDone: 0 }, 'isDone must be true or false'],
  [{ names: [1] }, 'names must be a list of strings'],
  [{ rows: {} }, 'rows must be a list'],
  [{ rows: [{ kind: 'c' }] }, 'kind must be one of a, b'],
  [{ last: 'a' }, 'an object was expected'],
])(
  'the response parser rejects a missing or wrongly typed field, and says what it expected: %o, "%s"',
  (change, message) => {
    expect(() => readBySchema(Page, { ...page, ...change })).toThrow(new Error(message))
  },
)
