import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { difference } from '../../src/dashboard/difference.ts'
import { keyLabel } from '../../src/dashboard/key-label.ts'
import { draftOf } from '../../src/dashboard/keys/draft.ts'
import { packJson, spreadJson } from '../../src/dashboard/keys/json-layout.ts'
import { matcher } from '../../src/dashboard/pattern.ts'

it('marks the words that differ in one line, and the lines in several', () => {
  expect(difference('{"items":3,"owner":"ann"}', '{"items":14,"owner":"ann"}')).toEqual([
    { type: 'same', text: '{"items":' },
    { type: 'removed', text: '3' },
    { type: 'added', text: '14' },
    { type: 'same', text: ',"owner":"ann"}' },
  ])
  expect(difference('a\nb\nc', 'a\nc')).toEqual([
    { type: 'same', text: 'a\n' },
    { type: 'removed', text: 'b\n' },
    { type: 'same', text: 'c' },
  ])
})

it('loses nothing of either text', async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', ' ', '\n', '"', '7'), maxLength: 40 })
  await fc.assert(
    fc.property(text, text, (before, after) => {
      const without = (type: 'removed' | 'added') =>
        difference(before, after)
          .filter((piece) => piece.type !== type)
          .map((piece) => piece.text)
          .join('')
      expect(without('added')).toBe(before)
      expect(without('removed')).toBe(after)
    }),
  )
})

it('formats JSON without changing a value, and keeps every digit', async () => {
  const packed = '{"a":12345678901234567890.10,"b":[],"c":{},"d":["x: {\\"y\\"}",null]}'
  const spread = spreadJson(packed)
  expect(spread).toBe(
    '{\n  "a": 12345678901234567890.10,\n  "b": [],\n  "c": {},\n  "d": [\n    "x: {\\"y\\"}",\n    null\n  ]\n}',
  )
  expect(packJson(spread)).toBe(packed)
  await fc.assert(
    fc.property(fc.jsonValue(), (value) => {
      const text = JSON.stringify(value)
      expect(spreadJson(text)).toBe(JSON.stringify(JSON.parse(text), null, 2))
      expect(packJson(spreadJson(text))).toBe(text)
    }),
  )
  expect(() => spreadJson('{"a":')).toThrow(SyntaxError)
})

it('shows too many differences as one replacement', () => {
  const text = (word: string) =>
    `first\n${Array.from({ length: 2000 }, (_, at) => `${word}\n${at}\n`).join('')}`
  expect(difference(text('a'), text('b')).map(({ type }) => type)).toEqual([
    'same',
    'removed',
    'added',
    'same',
  ])
})

it.each([
  ['a\r\nb', 'a\nnew\nb1', 'a\r\nnew\r\nb1', 'text/plain'],
  ['a\r\nb\nc\rd\n', 'a1\nb\nc1\nd\n', 'a1\r\nb\nc1\rd\n', 'text/plain'],
  ['a\r\nb\nc\rd', 'a\nc\nnew\nd', 'a\r\nc\rnew\rd', 'text/plain'],
  ['{"a":1}', '{"a":1}\n{"a": 2}', '{"a":1}\n{"a": 2}', 'application/x-ndjson'],
  ['{"a":1.0}', '{\n  "a": 2.0\n}', '{"a":2.0}', 'application/ld+json; charset=utf-8'],
  ['{ "a":1}\r\n', '{ "a":2}\n', '{ "a":2}\r\n', 'application/json'],
  ['\ufeff[1] // note', '\ufeff[2] // note', '\ufeff[2] // note', 'application/json'],
])('stores %j, edited to %j, as %j', (stored, edited, expected, type) => {
  expect(draftOf(stored, type).toStored(edited)).toBe(expected)
})

it('stores an unedited text exactly, and an edited one as it was shown', async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', '\r', '\n') })
  await fc.assert(
    fc.property(text, text, (stored, other) => {
      const draft = draftOf(stored, 'text/plain')
      const edited = other.replaceAll('\r', '\n')
      expect(draft.toStored(draft.text)).toBe(stored)
      expect(draftOf(draft.toStored(edited), 'text/plain').text).toBe(edited)
    }),
    { seed: 26, numRuns: 1000 },
  )
})

it('knows valid JSON under any content type, and stores broken JSON as it was typed', () => {
  expect(['[1]', 'true', '[1'].map((text) => draftOf(text, 'text/plain').isJson)).toEqual([true, true, false])
  expect(draftOf('[1]', 'application/json').toStored('[\n  1')).toBe('[\n  1')
})

it('does not indent JSON that is nested too deeply', () => {
  const nested = '['.repeat(3000) + ']'.repeat(3000)
  expect(spreadJson(nested).length).toBe(nested.length)
})

it('matches a text anywhere in any case, and a pattern with * against the whole name', async () => {
  expect(['my/Cart/7', 'car/t'].map(matcher('cart'))).toEqual([true, false])
  const text = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength: 5 })
  await fc.assert(
    fc.property(text('a', 'b', '*'), text('a', 'b'), (pattern, name) => {
      fc.pre(pattern.includes('*'))
      expect(matcher(pattern)(name)).toBe(new RegExp(`^${pattern.replaceAll('*', '.*')}$`).test(name))
    }),
    { seed: 40, numRuns: 2000 },
  )
})

it('labels keys differently that would look alike', () => {
  const keys = [
    '',
    ' ',
    'a b',
    'a  b',
    'a b ',
    'a␣b ',
    'a\nb',
    '"a\\nb"',
    'a\u00a0b',
    'a\u200b b',
    'a b\ufe0f',
    'a b\u3164',
    '\u202eb a',
    'é',
    'e\u0301',
  ]
  const labels = keys.map(keyLabel)
  expect(new Set(labels).size).toBe(keys.length)
  for (const label of labels) expect(label).toMatch(/^([!-~␣é]+|a b)$/)
  expect(keyLabel('Köln/東京 😀')).toBe('Köln/東京 😀')
})
