// Tests the diff that the dashboard shows between two values.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { diffTexts } from '../../src/dashboard/difference.ts'

it('the diff compares single-line texts by word, and multi-line texts by line', () => {
  expect(diffTexts('{"items":3,"owner":"ann"}', '{"items":14,"owner":"ann"}')).toEqual([
    { type: 'same', text: '{"items":' },
    { type: 'removed', text: '3' },
    { type: 'added', text: '14' },
    { type: 'same', text: ',"owner":"ann"}' },
  ])
  expect(diffTexts('a\nb\nc', 'a\nc')).toEqual([
    { type: 'same', text: 'a\n' },
    { type: 'removed', text: 'b\n' },
    { type: 'same', text: 'c' },
  ])
})

it('both original texts can be rebuilt from their diff', async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', ' ', '\n', '"', '7'), maxLength: 40 })
  await fc.assert(
    fc.property(text, text, (before, after) => {
      const without = (type: 'removed' | 'added') =>
        diffTexts(before, after)
          .filter((part) => part.type !== type)
          .map((part) => part.text)
          .join('')
      expect(without('added')).toBe(before)
      expect(without('removed')).toBe(after)
    }),
  )
})

it('a diff with too many edits is shown as one replacement', () => {
  const text = (word: string) =>
    `first\n${Array.from({ length: 2000 }, (_, at) => `${word}\n${at}\n`).join('')}`
  expect(diffTexts(text('a'), text('b')).map(({ type }) => type)).toEqual([
    'same',
    'removed',
    'added',
    'same',
  ])
})
