// Trivet's own schema builder gives the same output as typebox.

import * as typebox from 'typebox'
import { expect, it } from 'vitest'
import * as Type from '../../src/protocol/json-schema.ts'

type Builder = typeof Type

function everyKind(type: Builder): readonly object[] {
  const text = type.String({ minLength: 1, description: 'A text' })
  const described = type.Object(
    { a: type.Optional(text), b: type.Integer() },
    { additionalProperties: false },
  )
  return [
    text,
    described,
    type.Object({ a: type.Optional(type.Boolean()) }),
    type.Object({}),
    type.Array(described, { maxItems: 3 }),
    type.Enum(['a', 'b'], { description: 'One of them' }),
    type.Union([type.Literal('a'), type.Literal(1), type.Literal(true)]),
    type.Object({ c: type.Number(), d: type.Null() }),
    type.Unknown({ description: 'Anything' }),
  ]
}

it("the project's own schema builder produces the same JSON Schemas as the typebox library", () => {
  expect(everyKind(Type).map((schema) => JSON.stringify(schema))).toEqual(
    everyKind(typebox as unknown as Builder).map((schema) => JSON.stringify(schema)),
  )
})
