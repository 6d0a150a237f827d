// The dashboard's editor keeps the line endings and the layout of a stored value.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { draftOf } from '../../../src/dashboard/keys/draft.ts'

it.each([
  ['a\r\nb', 'a\nnew\nb1', 'a\r\nnew\r\nb1', 'text/plain'],
  ['a\r\nb\nc\rd\n', 'a1\nb\nc1\nd\n', 'a1\r\nb\nc1\rd\n', 'text/plain'],
  ['a\r\nb\nc\rd', 'a\nc\nnew\nd', 'a\r\nc\rnew\rd', 'text/plain'],
  ['{"a":1}', '{"a":1}\n{"a": 2}', '{"a":1}\n{"a": 2}', 'application/x-ndjson'],
  ['{"a":1.0}', '{\n  "a": 2.0\n}', '{"a":2.0}', 'application/ld+json; charset=utf-8'],
  ['{ "a":1}\r\n', '{ "a":2}\n', '{ "a":2}\r\n', 'application/json'],
  ['\ufeff[1] // note', '\ufeff[2] // note', '\ufeff[2] // note', 'application/json'],
])(
  "the dashboard's editor keeps a value's line endings and compact JSON layout when it saves an edit: %j, %j, %j",
  (stored, edited, expected, type) => {
    expect(draftOf(stored, type).toStoredText(edited)).toBe(expected)
  },
)

it("the dashboard's editor saves an unedited value byte for byte, and reopens an edited value exactly as it was typed", async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', '\r', '\n') })
  await fc.assert(
    fc.property(text, text, (stored, other) => {
      const draft = draftOf(stored, 'text/plain')
      const edited = other.replaceAll('\r', '\n')
      expect(draft.toStoredText(draft.text)).toBe(stored)
      expect(draftOf(draft.toStoredText(edited), 'text/plain').text).toBe(edited)
    }),
    { seed: 26, numRuns: 1000 },
  )
})

it('the editor detects valid JSON under any content type, and saves invalid JSON as it was typed', () => {
  expect(['[1]', 'true', '[1'].map((text) => draftOf(text, 'text/plain').isJson)).toEqual([true, true, false])
  expect(draftOf('[1]', 'application/json').toStoredText('[\n  1')).toBe('[\n  1')
})
